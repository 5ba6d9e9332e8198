"""Choose defaults on Hetzner: locations, server type and image. Read-only."""

from collections.abc import Sequence
from typing import Any

from provisioner.errors import InventoryError
from provisioner.machines.cloud.options import Choices, CloudOptions
from provisioner.machines.hetzner.session import open_client, translate_errors

REGION = "eu-central"
IMAGE = "debian-12"
MAX_ZONES = 3
CORES, GIB = 2, 4
"""The minimum size of a master."""


def choose(options: CloudOptions) -> Choices:
    """Fill in the options that were not given. Raises InventoryError, CloudError."""
    client, region = open_client(), options.region or REGION
    with translate_errors("list server types, locations and images"):
        types, locations = client.server_types.get_all(), client.locations.get_all()
        image = client.images.get_by_name_and_architecture(options.image or IMAGE, "x86")
    region_zones = sorted(one.name for one in locations if one.network_zone == region)
    if not region_zones:
        raise InventoryError(
            f"Hetzner has no region {region}",
            why=f"it has {', '.join(sorted({one.network_zone for one in locations}))}",
            next_step="Specify one of these with --region.",
        )
    if image is None:
        raise InventoryError(
            f"Hetzner has no image {options.image or IMAGE}",
            why="no public or private x86 image has that name",
            next_step="Specify another with --image.",
        )
    names = options.instance_types or _cheapest(types, region_zones)
    offered = [zone for zone in options.zones or region_zones if _offers(types, names[0], zone)]
    if not offered or (options.zones and len(offered) < len(options.zones)):
        raise InventoryError(
            f"{names[0]} is not available in {', '.join(options.zones or region_zones)}",
            why="the type is offered only in other locations, or does not exist",
            next_step="Specify another --instance-type or other --zones.",
        )
    return Choices(
        region=region, zones=tuple(offered[:MAX_ZONES]), instance_types=names, image=str(image.id), user="root"
    )


def _offers(types: Sequence[Any], name: str, zone: str) -> bool:
    """Return whether the type is available in the zone and not deprecated."""
    return any(
        location.location.name == zone and location.deprecation is None and location.available is not False
        for one in types
        if one.name == name
        for location in one.locations or ()
    )


def _cheapest(types: Sequence[Any], zones: Sequence[str]) -> tuple[str, ...]:
    """Return the two cheapest types that are large enough and available in the most zones."""
    fit = [
        one
        for one in types
        if one.architecture == "x86" and one.cores >= CORES and one.memory >= GIB
        if any(_offers(types, one.name, zone) for zone in zones)
    ]
    if not fit:
        raise InventoryError(
            "no default server type is available",
            why="no available type meets the minimum requirements",
            next_step="Specify one with --instance-type.",
        )
    fit.sort(key=lambda one: (-sum(_offers(types, one.name, zone) for zone in zones), monthly_price(one), one.name))
    return tuple(one.name for one in fit[:2])


def monthly_price(kind: Any) -> float:
    """Return the lowest net monthly price of a server or load balancer type across locations."""
    return min((float(price["price_monthly"]["net"]) for price in kind.prices), default=float("inf"))
