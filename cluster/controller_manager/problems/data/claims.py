"""The claims that hold the data of applications, and the nodes that have their files. Pure."""

from cluster.api.resources import NAMESPACES, NODES
from cluster.api.storage.local_volumes import host_of_volume, is_local
from cluster.controller_manager.problems.hosts import silence
from cluster.controller_manager.problems.hosts.nodes import is_down
from cluster.controller_manager.problems.observed import Observed
from cluster.controller_manager.volumes.local_volumes import hostname_of
from cluster.controller_manager.volumes.protection import CLAIMS, VOLUMES
from cluster.data.replicas.survival import data_claims
from cluster.machinery.objects import Object, key_of, name_of
from cluster.problems import Ref
from cluster.shell_quoting import shell_command

KINDS = (CLAIMS, VOLUMES, NAMESPACES, *silence.KINDS)


def bound_claims(observed: Observed) -> list[tuple[Object, Object]]:
    """Return each claim of an application with its volume."""
    return list(data_claims(observed.all(CLAIMS), observed.all(VOLUMES), observed.all(NAMESPACES)))


def _nodes_by_hostname(observed: Observed) -> dict[str, Object]:
    return {hostname_of(node): node for node in observed.all(NODES)}


def node_of(observed: Observed, volume: Object) -> Object | None:
    """Return the Node that has the files of a local volume, if it exists."""
    return observed.shared(_nodes_by_hostname).get(host_of_volume(volume)) if is_local(volume) else None


def if_down(observed: Observed, node: Object | None) -> Ref | None:
    """Return the reference to a Node that does not work, whose problem then explains those of its claims."""
    return Ref(NODES.kind, name=name_of(node)) if node and is_down(observed, name_of(node)) else None


def describe_command(obj: Object) -> str:
    namespace, name = key_of(obj)
    return shell_command("kubectl", "describe", obj["kind"].lower(), "-n", namespace, name)
