"""The fields of the inventory's `hardening` section."""

from collections.abc import Mapping
from typing import Any, Final

from inventory.field import Field
from inventory.hardening_model import HardeningSettings, Profile

HARDENING: Final = Field(
    kind="section",
    shorthand="profile",
    description="Security settings. `hardening: cis` is short for `hardening: {profile: cis}`.",
    section={
        "profile": Field(
            kind="string",
            choices=tuple(profile.value for profile in Profile),
            description="The set of security settings. New clusters default to standard, and older ones to none.",
        ),
        "deny_external_ips": Field(
            kind="boolean",
            description="Reject Services that add `externalIPs`. On by default, unless the profile is none.",
        ),
        "reserve_ingress_hosts": Field(
            kind="boolean",
            description="Reserve an Ingress host for the namespace that used it first. On by default, unless "
            "the profile "
            "is none.",
        ),
    },
)


def hardening_settings(fields: Mapping[str, Any]) -> HardeningSettings:
    return HardeningSettings(
        profile=Profile(fields["profile"]) if "profile" in fields else None,
        deny_external_ips=fields.get("deny_external_ips"),
        reserve_ingress_hosts=fields.get("reserve_ingress_hosts"),
    )
