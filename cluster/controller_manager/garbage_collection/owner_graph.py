"""
The graph of owners and dependents. Pure.

An owner that no informer has delivered is *virtual* until it is read from the API server.
Source: kube-controller-manager, pkg/controller/garbagecollector/graph.go.
"""

from collections.abc import Sequence
from dataclasses import dataclass

from cluster.api.resources import Resource
from cluster.machinery.objects import Key, Object, key_of

FOREGROUND = "foregroundDeletion"
ORPHAN = "orphan"
_NO_FINALIZERS: frozenset[str] = frozenset()


@dataclass(frozen=True, slots=True)
class OwnerRef:
    api_version: str
    kind: str
    name: str
    uid: str
    blocks: bool = False


@dataclass(slots=True)
class Node:
    """The ownership metadata of one object."""

    uid: str
    resource: Resource
    key: Key
    owners: tuple[OwnerRef, ...] = ()
    being_deleted: bool = False
    finalizers: frozenset[str] = frozenset()

    @property
    def reference(self) -> OwnerRef:
        """The owner reference that points to this object."""
        return OwnerRef(self.resource.api_version, self.resource.kind, self.key.name, self.uid)

    def matches_reference(self, owner: OwnerRef, namespace: str) -> bool:
        """Return whether a reference from `namespace` matches this object in all fields, not only the UID."""
        own = (self.resource.api_version, self.resource.kind, self.key.name, self.uid)
        return (owner.api_version, owner.kind, owner.name, owner.uid) == own and self.key.namespace in ("", namespace)

    @property
    def waits_for_dependents(self) -> bool:
        return self.being_deleted and FOREGROUND in self.finalizers

    @property
    def orphans_dependents(self) -> bool:
        return self.being_deleted and ORPHAN in self.finalizers


def owners_of(obj: Object) -> tuple[OwnerRef, ...]:
    return tuple(
        OwnerRef(o["apiVersion"], o["kind"], o["name"], o["uid"], bool(o.get("blockOwnerDeletion")))
        for o in obj["metadata"].get("ownerReferences") or ()
    )


class OwnerGraph:
    def __init__(self) -> None:
        self._nodes: dict[str, Node] = {}
        self._dependents: dict[str, set[str]] = {}
        """Dependent UIDs by owner UID, including owners that are not in the graph."""

    def __len__(self) -> int:
        return len(self._nodes)

    def get(self, uid: str) -> Node | None:
        return self._nodes.get(uid)

    def dependents(self, uid: str) -> list[Node]:
        return [self._nodes[d] for d in self._dependents.get(uid, ()) if d in self._nodes]

    def has_solid_owners(self, node: Node) -> bool:
        """Return whether each of the object's owners, if it has any, is in the graph and not waiting for dependents."""
        for owner in node.owners:
            known = self._nodes.get(owner.uid)
            if known is None or known.waits_for_dependents or not known.matches_reference(owner, node.key.namespace):
                return False
        return True

    def put(self, resource: Resource, obj: Object) -> Node:
        metadata = obj["metadata"]
        uid = metadata["uid"]
        before = self._nodes.get(uid)
        finalizers = metadata.get("finalizers")
        node = Node(
            uid=uid,
            resource=resource,
            key=key_of(obj),
            owners=owners_of(obj),
            being_deleted=bool(metadata.get("deletionTimestamp")),
            finalizers=frozenset(finalizers) if finalizers else _NO_FINALIZERS,
        )
        self._nodes[uid] = node
        if before is not None:
            for owner in before.owners:
                self._unlink(owner.uid, uid)
        for owner in node.owners:
            self._dependents.setdefault(owner.uid, set()).add(uid)
        return node

    def remove(self, uid: str) -> tuple[Sequence[str], Sequence[str]]:
        """Remove an object and return the UIDs of its dependents and owners, which need to be rechecked."""
        node = self._nodes.pop(uid, None)
        if node is None:
            return (), ()
        for owner in node.owners:
            self._unlink(owner.uid, uid)
        return tuple(self._dependents.get(uid, ())), tuple(o.uid for o in node.owners)

    def _unlink(self, owner: str, dependent: str) -> None:
        bucket = self._dependents.get(owner)
        if bucket is not None:
            bucket.discard(dependent)
            if not bucket:
                del self._dependents[owner]
