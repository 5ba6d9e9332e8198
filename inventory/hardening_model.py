"""The inventory's `hardening` section."""

from dataclasses import dataclass
from enum import StrEnum
from typing import Annotated

from inventory.field import setting


class Profile(StrEnum):
    NONE = "none"
    STANDARD = "standard"
    """Separate users, systemd confinement, resource limits, strict file modes and protections between tenants."""
    CIS = "cis"
    """Also the settings of the CIS Kubernetes Benchmark that can affect workloads."""


@dataclass(frozen=True, kw_only=True, slots=True)
class HardeningSettings:
    """None means that the inventory does not say; see `inventory.hardening.policy`."""

    profile: Annotated[
        Profile | None,
        setting("The set of security settings. Defaults to standard."),
    ] = None
    deny_external_ips: Annotated[
        bool | None, setting("Reject Services that add `externalIPs`. On by default, unless the profile is none.")
    ] = None
    reserve_ingress_hosts: Annotated[
        bool | None,
        setting(
            "Reserve an Ingress host for the namespace that used it first. On by default, unless the profile is none."
        ),
    ] = None
