"""
Peers that stand for nodes, so that a NetworkPolicy can admit the Ingress and the API servers. No I/O.

Both run on the hosts, which Pod selectors do not match. A peer whose only selector is the namespace label
`hanse.io/nodes` matches the current nodes of that group instead of namespaces.
"""

from collections.abc import Iterable, Mapping, Sequence

from cluster.kube_proxy.pod_network.plan import node_address
from cluster.machinery.objects import Object
from cluster.net.families import Family
from cluster.settings import CONTROL_PLANE_LABEL

NODES_LABEL = "hanse.io/nodes"
ALL, CONTROL_PLANE = "all", "control-plane"

NodeGroups = Mapping[str, Sequence[str]]
"""The name of a group -> the addresses of its nodes."""


def is_control_plane(node: Object) -> bool:
    return CONTROL_PLANE_LABEL in (node["metadata"].get("labels") or {})


def node_groups(nodes: Iterable[Object], family: Family) -> NodeGroups:
    known = [(address, node) for node in nodes if (address := node_address(node, family))]
    return {
        ALL: sorted(address for address, _ in known),
        CONTROL_PLANE: sorted(address for address, node in known if is_control_plane(node)),
    }


def group_of(peer: Object) -> str:
    """Return the group of nodes that a peer names, or an empty string if it is an ordinary peer."""
    namespaces, pods = peer.get("namespaceSelector") or {}, peer.get("podSelector") or {}
    labels = namespaces.get("matchLabels") or {}
    if len(labels) != 1 or namespaces.get("matchExpressions") or any(pods.values()):
        return ""
    return str(labels[NODES_LABEL]) if labels.get(NODES_LABEL) in (ALL, CONTROL_PLANE) else ""
