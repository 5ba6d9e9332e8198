"""Choose defaults on AWS: zones that offer the instance type, and the newest Debian image. Read-only."""

from collections.abc import Sequence
from typing import Any

from cluster.cli_support.cloud_defaults import DEFAULT_AWS_TYPES
from provisioner.errors import InventoryError
from provisioner.machines.aws.given_network import read_given
from provisioner.machines.aws.session import Session, translate_errors
from provisioner.machines.cloud.options import Choices, CloudOptions

DEBIAN = {"aws": "136693071363"}
"""Partition -> the account that publishes Debian images. Other partitions require --image."""

_IMAGE = "debian-12-{architecture}-*"
_ARCHITECTURES = {"x86_64": "amd64", "arm64": "arm64"}
MAX_ZONES = 3


def choose(options: CloudOptions) -> Choices:
    """Fill in the options that were not given. Raises InventoryError, CloudError."""
    session, types = Session(options.region, options.profile), options.instance_types or DEFAULT_AWS_TYPES
    given = read_given(session, options.subnets) if options.subnets else None
    return Choices(
        region=session.region,
        zones=tuple(sorted(given.subnets)) if given else options.zones or zones_with(session, types[0]),
        given=given,
        instance_types=types,
        image=options.image or newest_debian(session, types[0]),
        user="admin",
    )


def zones_with(session: Session, instance_type: str) -> tuple[str, ...]:
    """Return the first three zones, by name, that offer the type. Raises InventoryError if there is none."""
    with translate_errors("list availability zones"):
        wanted = [{"Name": "instance-type", "Values": [instance_type]}]
        pages = session.ec2.get_paginator("describe_instance_type_offerings")
        offers = pages.paginate(LocationType="availability-zone", Filters=wanted)
        offered = {offer["Location"] for page in offers for offer in page["InstanceTypeOfferings"]}
        up = {"Name": "state", "Values": ["available"]}
        zones = session.ec2.describe_availability_zones(Filters=[up])["AvailabilityZones"]
        open_ = {zone["ZoneName"] for zone in zones}
    if not offered & open_:
        raise InventoryError(
            f"no zone of {session.region} offers {instance_type}",
            why="the type is offered only in other regions, or does not exist",
            next_step="Specify another --instance-type or --region.",
        )
    return tuple(sorted(offered & open_)[:MAX_ZONES])


def newest_debian(session: Session, instance_type: str) -> str:
    """
    Return the newest Debian image's ID. It is recorded, so later runs do not replace hosts. Raises InventoryError.
    """
    with translate_errors("list images"):
        known = session.ec2.describe_instance_types(InstanceTypes=[instance_type])["InstanceTypes"]
        supported: Sequence[str] = known[0]["ProcessorInfo"]["SupportedArchitectures"] if known else ()
        architecture = next((_ARCHITECTURES[one] for one in supported if one in _ARCHITECTURES), "amd64")
        owner = DEBIAN.get(session.ec2.meta.partition)
        wanted = [
            {"Name": "name", "Values": [_IMAGE.format(architecture=architecture)]},
            {"Name": "state", "Values": ["available"]},
        ]
        found: list[dict[str, Any]] = (
            session.ec2.describe_images(Owners=[owner], Filters=wanted)["Images"] if owner else []
        )
    if not found:
        raise InventoryError(
            "no default image is available",
            why=f"no official Debian image was found in {session.region}",
            next_step="Specify a Debian 12 image with --image.",
        )
    return str(max(found, key=lambda image: str(image["CreationDate"]))["ImageId"])
