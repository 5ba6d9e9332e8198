"""Version-independent object references, and the keys of their Placements. Pure."""

from typing import NamedTuple

from cluster.api.resources import Resource
from cluster.machinery.objects import Key, Object, kind_name
from federation.api.resources import CLUSTER_PLACEMENTS, PLACEMENTS, placement_name


class Ref(NamedTuple):
    """A reference to one object. The namespace is empty for a cluster-scoped object."""

    group: str
    kind: str
    namespace: str
    name: str

    def __str__(self) -> str:
        kind = kind_name(self.group, self.kind)
        return f"{kind} {self.namespace}/{self.name}" if self.namespace else f"{kind} {self.name}"


def ref_of(obj: Object) -> Ref:
    """Return the reference to an object that has apiVersion and kind."""
    metadata = obj["metadata"]
    return Ref(group_of(obj["apiVersion"]), obj["kind"], metadata.get("namespace") or "", metadata["name"])


def ref_of_template(placement: Object) -> Ref:
    """Return the reference to the resource template of a Placement or ClusterPlacement."""
    template = placement["spec"]["template"]
    return Ref(group_of(template["apiVersion"]), template["kind"], template.get("namespace") or "", template["name"])


def group_of(api_version: str) -> str:
    return api_version.rpartition("/")[0]


def placement_key(ref: Ref) -> Key:
    """Return the key of the object's Placement in `placement_resource`."""
    return Key(ref.namespace, placement_name(ref.group, ref.kind, ref.name))


def placement_resource(ref: Ref) -> Resource:
    return PLACEMENTS if ref.namespace else CLUSTER_PLACEMENTS


def outliving_key(ref: Ref) -> Key:
    """
    Return the key of the ClusterPlacement that holds an object's tombstones after its namespace is deleted.

    The name cannot collide: a kind is either namespaced or not, and namespace names contain no dots.
    """
    return Key("", placement_name(ref.group, ref.kind, f"{ref.namespace}.{ref.name}"))
