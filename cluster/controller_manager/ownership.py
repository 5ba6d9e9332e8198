"""
Controller references: adopt matching orphans and release objects that no longer match.

`plan_claims` is pure and `Claimer` applies the plan. Source: kube-controller-manager, controller_ref_manager.go.
"""

from collections.abc import Iterable
from dataclasses import dataclass

from cluster.api.resources import Resource
from cluster.client.rest import ApiClient
from cluster.machinery.labels import Selector
from cluster.machinery.objects import Object, controller_of, is_being_deleted, key_of
from cluster.machinery.status_errors import Invalid, NotFound


def owner_reference(owner: Object, resource: Resource) -> Object:
    """Return the controller reference for an object that `owner` creates."""
    return {
        "apiVersion": resource.api_version,
        "kind": resource.kind,
        "name": owner["metadata"]["name"],
        "uid": owner["metadata"]["uid"],
        "controller": True,
        "blockOwnerDeletion": True,
    }


def controller_index(obj: Object) -> list[str]:
    """Index function: the controller's uid, or `orphan/NAMESPACE`."""
    owner = controller_of(obj)
    return [owner["uid"] if owner is not None else f"orphan/{key_of(obj).namespace}"]


BY_CONTROLLER = "by-controller"


@dataclass(frozen=True, slots=True)
class Claims:
    """The objects an owner already controls (`kept`), and those it must `adopt` or `release`."""

    kept: tuple[Object, ...] = ()
    adopt: tuple[Object, ...] = ()
    release: tuple[Object, ...] = ()


def plan_claims(owner: Object, selector: Selector, objects: Iterable[Object]) -> Claims:
    """Classify objects as kept, to adopt or to release. Objects of other controllers are ignored."""
    uid = owner["metadata"]["uid"]
    kept, adopt, release = [], [], []
    for obj in objects:
        reference = controller_of(obj)
        matches = selector.matches(obj["metadata"].get("labels"))
        if reference is not None:
            if reference["uid"] != uid:
                continue
            if matches:
                kept.append(obj)
            elif not is_being_deleted(owner):
                release.append(obj)
        elif matches and not is_being_deleted(owner) and not is_being_deleted(obj):
            adopt.append(obj)
    return Claims(tuple(kept), tuple(adopt), tuple(release))


class Claimer:
    """Adopts and releases objects of one kind for owners of one kind."""

    def __init__(self, client: ApiClient, owners: Resource, owned: Resource, finalizer: str = "") -> None:
        """`finalizer` is added to and removed from owned objects together with the owner reference."""
        self._client, self._owners, self._owned = client, owners, owned
        self._finalizer = finalizer

    async def claim(self, owner: Object, selector: Selector, objects: Iterable[Object]) -> list[Object]:
        """Adopt and release objects, and return those that the owner then controls."""
        claims = plan_claims(owner, selector, objects)
        owned = list(claims.kept)
        if claims.adopt and await self._can_adopt(owner):
            for obj in claims.adopt:
                finalizers = {"finalizers": [self._finalizer]} if self._finalizer else {}
                adopted = await self._patch(obj, [owner_reference(owner, self._owners)], finalizers)
                if adopted is not None:
                    owned.append(adopted)
        for obj in claims.release:
            finalizers = {"$deleteFromPrimitiveList/finalizers": [self._finalizer]} if self._finalizer else {}
            await self._patch(obj, [{"$patch": "delete", "uid": owner["metadata"]["uid"]}], finalizers)
        return owned

    async def _can_adopt(self, owner: Object) -> bool:
        """Check that the owner still exists before adopting, because the cache may be stale."""
        namespace, name = key_of(owner)
        try:
            current = await self._client.get(self._owners, name, namespace=namespace)
        except NotFound:
            return False
        return current["metadata"]["uid"] == owner["metadata"]["uid"] and not is_being_deleted(current)

    async def _patch(self, obj: Object, references: list[Object], finalizers: Object) -> Object | None:
        namespace, name = key_of(obj)
        patch = {"metadata": {"uid": obj["metadata"]["uid"], "ownerReferences": references, **finalizers}}
        try:
            return await self._client.patch(self._owned, name, patch, namespace=namespace, patch_type="strategic")
        except (NotFound, Invalid):  # deleted, or replaced by an object with the same name
            return None
