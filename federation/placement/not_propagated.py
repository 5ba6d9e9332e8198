"""
Tells which objects the federation stores but does not propagate. Pure.

These are its own, and those that cluster/data/applications/carrying/table.py leaves to each cluster.
"""

from cluster.api.resources import Resource
from cluster.data.applications.carrying.rules import kind_stays, stays
from cluster.data.applications.carrying.table import Way
from cluster.machinery.objects import Object
from federation.api.kinds import CLUSTER_VERSION, GROUP, SYSTEM_NAMESPACE
from federation.api.refs import group_of

SHADOW = "federation.hanse.io/shadow"
"""Label, set to "true" on shadow ReplicaSets and on the federation's ControllerRevisions."""
_VERBS = frozenset({"list", "watch", "create"})
_OWN_GROUPS = frozenset({GROUP, group_of(CLUSTER_VERSION)})


def is_propagated_kind(resource: Resource) -> bool:
    """Return whether a resource's objects are templates. Views are not, because they cannot be created."""
    is_own = resource.group in _OWN_GROUPS
    return resource.verbs >= _VERBS and not (is_own or kind_stays(resource.group, resource.kind, Way.TEMPLATE))


def is_propagated(obj: Object) -> bool:
    """Return whether an object of a propagated kind is a template."""
    return not (_is_own(obj) or stays(obj, Way.TEMPLATE))


def _is_own(obj: Object) -> bool:
    match obj["kind"]:
        case "Namespace" if obj["apiVersion"] == "v1":
            return bool(obj["metadata"]["name"] == SYSTEM_NAMESPACE)
        case "CustomResourceDefinition" if group_of(obj["apiVersion"]) == "apiextensions.k8s.io":
            return (obj.get("spec") or {}).get("group") in _OWN_GROUPS
        case _:
            return bool(obj["metadata"].get("namespace") == SYSTEM_NAMESPACE)
