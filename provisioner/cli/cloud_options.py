"""Options of `provision cluster` that select the location and type of cloud machines."""

from collections.abc import Callable, Mapping
from typing import Any

import click

from provisioner.actions.describe_cloud import DEFAULT_NETWORK
from provisioner.machines.aws.choose import DEFAULT_TYPES
from provisioner.machines.cloud.options import CloudOptions

_OPTIONS = (
    click.option(
        "--zones", default="", help="Cloud: comma-separated zones (default: three that offer the instance type)."
    ),
    click.option(
        "--instance-type",
        default="",
        help="Cloud: instance type, optionally followed by comma-separated fallbacks (default on AWS: "
        + ",".join(DEFAULT_TYPES)
        + ").",
    ),
    click.option("--spot-workers", is_flag=True, help="AWS: run workers on Spot Instances, which AWS may reclaim."),
    click.option("--image", default="", help="Cloud: Debian 12 image (default: the newest)."),
    click.option("--aws-profile", default="", help="AWS: credentials profile."),
    click.option("--network", default="", help=f"Cloud: CIDR of the host network (default: {DEFAULT_NETWORK})."),
    click.option("--subnets", default="", help="AWS: IDs of existing subnets, one per zone."),
    click.option(
        "--private",
        type=click.Choice(["nat", "none"]),
        default=None,
        help="AWS: no public addresses; outbound traffic uses a NAT gateway (nat) or is not possible (none).",
    ),
    click.option("--dns-name", default="", help="AWS: DNS name for the API, in a Route53 hosted zone."),
    click.option(
        "--admin-cidr",
        "admin_cidrs",
        multiple=True,
        metavar="CIDR",
        help="Cloud: CIDR allowed to reach SSH and the API.",
    ),
    click.option(
        "--ssh-via",
        type=click.Choice(["public", "private"]),
        default=None,
        help="Cloud: which addresses to connect to; use private if you have a VPN (default: public).",
    ),
    click.option(
        "--control-role",
        default="",
        metavar="make|none|PROFILE",
        help="AWS: IAM role of the masters, used for example for Service load balancers: create one (make, the "
        "default), use an existing instance profile, or use none.",
    ),
)


def cloud_options(command: Callable[..., None]) -> Callable[..., None]:
    """Add the cloud options to a command. `read_cloud_options` parses their values."""
    for option in reversed(_OPTIONS):
        command = option(command)
    return command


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
