"""Where a cluster's node autoscaler runs. See decisions/0039-node-autoscaler.md."""

from enum import Enum, auto

from inventory.model import ClusterSpec
from inventory.sources.cloud import InternetAccess
from provisioner.actions.autoscaler import credentials
from provisioner.errors import InventoryError
from provisioner.machines.registry import descriptor_of
from provisioner.releases import read_release_state
from provisioner.sharing import replicas
from provisioner.state import ClusterHome, ClusterRecord

_HOOKS = ("before_provision", "after_provision", "before_drain", "after_drain")


class Location(Enum):
    NOWHERE = auto()
    THIS_MACHINE = auto()
    MASTERS = auto()
    EXTERNAL = auto()
    """The operator runs the service."""


def location_of(record: ClusterRecord, spec: ClusterSpec) -> Location:
    if not record.pools.autoscaled or record.destroying:
        return Location.NOWHERE
    if spec.node_autoscaler.external:
        return Location.EXTERNAL
    return Location.MASTERS if descriptor_of(record.provider).is_portable(record) else Location.THIS_MACHINE


def is_on_master(home: ClusterHome) -> bool:
    """Return whether this is the autoscaler's own copy of the state."""
    return home.path.is_relative_to(replicas.DIRECTORY)


def require_autoscaler_possible(home: ClusterHome, record: ClusterRecord, spec: ClusterSpec) -> None:
    """Raise ProvisionError if the cluster needs an autoscaler that cannot be installed. Changes nothing."""
    if location_of(record, spec) is not Location.MASTERS:
        return
    if (source := credentials.source_of(home, record)) is None:
        why = f"provider {record.provider} has no credentials that could be given to them"
    elif spec.settings.image_archives or any(spec.hooks.get(hook) for hook in _HOOKS):
        why = "new nodes need the inventory's `hooks` or `image_archives`, which are files on this machine"
    elif (release := read_release_state(home)) and not release.current.versions.python:
        why = f"their release has no Python of its own until you run `{home.command('upgrade')}`"
    elif credentials.stored(home):
        return
    elif record.cloud and record.cloud.way_out == InternetAccess.NONE and not spec.settings.proxy:
        why = "with --private none, they reach the cloud's APIs only through the inventory's `proxy`"
    else:
        source.check()
        return
    raise InventoryError(
        "the masters cannot run the node autoscaler",
        why=why,
        next_step="Set `node_autoscaler: {external: true}` in the inventory, and keep "
        f"`{home.command('pools autoscale')}` running on a machine that has the state.",
    )
