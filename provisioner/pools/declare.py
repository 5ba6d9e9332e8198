"""Put requested pools into a cluster's record, with the defaults of its provider. Changes nothing."""

import dataclasses
from collections.abc import Sequence

from inventory.model import Provider
from inventory.pools.model import MachineSettings, NodePool
from inventory.sources.cloud import CloudSettings
from provisioner.bundle.architectures import local_architecture
from provisioner.errors import InventoryError
from provisioner.machines.aws import choose as aws_choices
from provisioner.machines.base_image import DEFAULT_IMAGE_NAME, NAMED_IMAGES
from provisioner.machines.cloud.options import CloudOptions
from provisioner.machines.hetzner import choose as hetzner_choices
from provisioner.pools.record import recorded_context, with_pools
from provisioner.pools.steps import with_initial_members, with_pool
from provisioner.state import ClusterRecord


def with_declared_pools(cluster: str, record: ClusterRecord, declared: Sequence[NodePool]) -> ClusterRecord:
    """Return the record with the pools of an inventory. Raises InventoryError if it omits an existing pool."""
    names = {pool.name for pool in declared}
    if gone := [pool.name for pool in record.pools.pools if pool.name not in names and not pool.removing]:
        raise InventoryError(
            f"cluster {cluster} would lose pool {', '.join(gone)}",
            why="the inventory does not list it",
            next_step=f"Add it to the inventory, or first run `provision pools remove {cluster} {gone[0]}`.",
        )
    for pool in declared:
        record = with_requested_pool(record, pool)
    if record.quorum_formed:
        return record
    return with_pools(record, with_initial_members(record.pools, recorded_context(cluster, record)))


def with_requested_pool(record: ClusterRecord, pool: NodePool, *, newest_image: bool = False) -> ClusterRecord:
    """
    Return the record with the pool added or updated. Raises InventoryError, CloudError.

    An image name keeps meaning the image that it was first resolved to, unless `newest_image` is set.
    """
    known = record.pools.pool(pool.name)
    if known and known.requested == pool.requested and not newest_image:
        machine = known.machine
    else:
        machine = _resolved(record, pool.requested)
        same_name = known is not None and known.requested.image == pool.requested.image
        if known and same_name and not newest_image and known.machine.architecture == machine.architecture:
            machine = dataclasses.replace(machine, image=known.machine.image, user=known.machine.user)
    return with_pools(record, with_pool(record.pools, dataclasses.replace(pool, machine=machine)))


def _resolved(record: ClusterRecord, requested: MachineSettings) -> MachineSettings:
    provider = Provider(record.provider)
    only_aws = [name for name, is_set in (("spot", requested.spot), ("disk size", requested.disk_gib)) if is_set]
    if only_aws and provider is not Provider.AWS:
        raise InventoryError(
            f"provider {provider} has no {' or '.join(only_aws)} setting",
            why="only AWS has spot instances and root disks of a chosen size",
            next_step="Remove it.",
        )
    return _in_cloud(provider, record.cloud, requested) if record.cloud else _local(record, requested)


def _local(record: ClusterRecord, requested: MachineSettings) -> MachineSettings:
    own = str(local_architecture() or "")
    if requested.architecture not in ("", own):
        raise InventoryError(
            f"cannot create local {requested.architecture} machines",
            why="local machines run on this machine's CPU and kernel",
            next_step="Remove the architecture, or use a cloud provider.",
        )
    image = requested.image or DEFAULT_IMAGE_NAME
    if image not in NAMED_IMAGES:
        raise InventoryError(
            f"there is no image {image} for local machines",
            why=f"the images are {', '.join(NAMED_IMAGES)}",
            next_step="Specify one of these.",
        )
    zones = requested.zones or tuple(filter(None, [record.zone]))
    return dataclasses.replace(requested, architecture=own, image=image, user="root", zones=zones)


def _in_cloud(provider: Provider, settings: CloudSettings, requested: MachineSettings) -> MachineSettings:
    if foreign := [zone for zone in requested.zones if zone not in settings.zones]:
        raise InventoryError(
            f"the cluster has no subnet in {', '.join(foreign)}",
            why=f"its zones are {', '.join(settings.zones)}",
            next_step="Specify some of these zones.",
        )
    inherits = requested.architecture in ("", settings.architecture)
    options = CloudOptions(
        region=settings.region,
        profile=settings.profile,
        zones=requested.zones or settings.zones,
        instance_types=requested.instance_types
        or ((settings.instance_type, *settings.substitutes) if inherits else ()),
        architecture=requested.architecture,
        image=requested.image or settings.image_name,
    )
    chosen = (aws_choices if provider is Provider.AWS else hetzner_choices).choose(options)
    return dataclasses.replace(
        requested,
        instance_types=chosen.instance_types,
        architecture=chosen.architecture,
        image=chosen.image,
        user=chosen.user,
        zones=options.zones,
    )
