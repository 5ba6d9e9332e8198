"""The inventory's `hardening` section."""

from dataclasses import dataclass
from enum import StrEnum


class Profile(StrEnum):
    NONE = "none"
    STANDARD = "standard"
    """Separate users, systemd confinement, resource limits, strict file modes and protections between tenants."""
    CIS = "cis"
    """Also the settings of the CIS Kubernetes Benchmark that can affect workloads."""


@dataclass(frozen=True, kw_only=True, slots=True)
class HardeningSettings:
    """None means that the inventory does not say; see `inventory.hardening.policy`."""

    profile: Profile | None = None
    deny_external_ips: bool | None = None
    reserve_ingress_hosts: bool | None = None
