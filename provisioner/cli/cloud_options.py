"""Options of `provision cluster` that select the location and type of cloud machines."""

from collections.abc import Mapping
from typing import Any

from cluster.cli_support.options import CLOUD_OPTIONS, combined
from provisioner.machines.cloud.options import CloudOptions

cloud_options = combined(CLOUD_OPTIONS)
"""Adds the cloud options to a command. `read_cloud_options` parses their values."""


def read_cloud_options(given: Mapping[str, Any]) -> CloudOptions:
    return CloudOptions(
        zones=tuple(filter(None, (zone.strip() for zone in given["zones"].split(",")))),
        instance_types=tuple(filter(None, (kind.strip() for kind in given["instance_type"].split(",")))),
        spot_workers=given["spot_workers"],
        image=given["image"],
        profile=given["aws_profile"],
        network=given["network"],
        private=given["private"] or "",
        dns_name=given["dns_name"].lower().removesuffix("."),
        subnets=tuple(filter(None, (subnet.strip() for subnet in given["subnets"].split(",")))),
        admin_cidrs=tuple(given["admin_cidrs"]),
        ssh_via=given["ssh_via"] or "",
        control_role=given["control_role"],
    )
