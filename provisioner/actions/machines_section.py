"""Convert between the inventory's section `machines` and the options and recorded state of the machines. Pure."""

import dataclasses
from collections.abc import Mapping
from typing import Any

from inventory.edits import without_empty
from inventory.load_pools import as_declared
from inventory.model import ClusterSpec, Role
from inventory.sources.cloud import CloudSettings, InternetAccess
from provisioner.errors import InventoryError
from provisioner.machines.cloud.options import CloudOptions
from provisioner.state import ClusterRecord

_NO_ROLE = "none"


def cloud_options_in(section: Mapping[str, Any]) -> CloudOptions:
    """Convert the keys of the section, which are also the names of the command-line options."""
    return CloudOptions(
        zones=tuple(section.get("zones", ())),
        instance_types=comma_separated(section.get("instance_type", "")),
        spot_workers=section.get("spot_workers", False),
        image=section.get("image", ""),
        profile=section.get("aws_profile", ""),
        network=section.get("network", ""),
        subnets=tuple(section.get("subnets", ())),
        dns_name=section.get("dns_name", "").lower().removesuffix("."),
        private=section.get("private") or "",
        admin_cidrs=tuple(section.get("admin_cidrs", ())),
        ssh_via=section.get("ssh_via") or "",
        control_role=section.get("control_role", ""),
        provider_options=section.get("provider_options", {}),
    )


def comma_separated(text: str) -> tuple[str, ...]:
    return tuple(filter(None, map(str.strip, text.split(","))))


def cloud_options_of(section: Mapping[str, Any], given: CloudOptions, current: CloudSettings | None) -> CloudOptions:
    """Return the section's cloud options, overridden by those from the command line. Raises InventoryError."""
    if current and current.spot_workers and section.get("spot_workers") is False and not given.spot_workers:
        raise InventoryError(
            "the cluster exists with spot workers",
            why="this setting cannot be changed after creation",
            next_step="Remove `machines.spot_workers`, or add a pool without `spot`.",
        )
    is_still_without_role = current is not None and not current.control_role and section.get("control_role") == _NO_ROLE
    declared = cloud_options_in({**section, "control_role": ""} if is_still_without_role else section)
    overrides = {name: value for name, value in dataclasses.asdict(given).items() if value}
    overrides["provider_options"] = {**declared.provider_options, **given.provider_options}
    return dataclasses.replace(declared, **overrides)


def machines_section(record: ClusterRecord, spec: ClusterSpec) -> dict[str, Any]:
    """Return the section that describes the cluster's current machines; empty for existing hosts."""
    if not spec.provider.makes_machines:
        return {}
    pools = {pool.name: without_empty(as_declared(pool)) for pool in record.pools.pools if not pool.removing}
    section = {
        "provider": spec.provider.value,
        "count": len(spec.hosts) - len(record.pools.members),
        "masters": len(spec.with_role(Role.CONTROL_PLANE)),
        "etcd_members": len(spec.with_role(Role.ETCD)),
        "region": record.region,
        "zone": record.zone,
        **({**_cloud_section(record.cloud), "cloud_disks": record.cloud_disks} if record.cloud else {}),
        "pools": pools,
    }
    return without_empty(section)


def _cloud_section(cloud: CloudSettings) -> dict[str, Any]:
    own_network = {
        "zones": list(cloud.zones),
        "network": cloud.network,
        "private": "" if cloud.way_out == InternetAccess.ADDRESSES else str(cloud.way_out),
    }
    return {
        "region": cloud.region,
        **({"subnets": list(cloud.given.subnets.values())} if cloud.given else own_network),
        "instance_type": ",".join((cloud.instance_type, *cloud.substitutes)),
        "image": cloud.image_name or cloud.image,
        "admin_cidrs": list(cloud.admin_cidrs),
        "ssh_via": "public" if cloud.is_public else "private",
        "spot_workers": cloud.spot_workers or None,
        "aws_profile": cloud.profile,
        "dns_name": cloud.dns_name,
        "control_role": cloud.control_role or _NO_ROLE,
        "provider_options": dict(cloud.provider_options),
    }
