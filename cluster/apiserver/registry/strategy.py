"""
Strategies: the resource-specific hooks of the generic write path.

Strategies modify objects in place and do no I/O, except for the `begin_*` and `after_*` hooks. `begin_*` can allocate
addresses and ports, and returns a callback that releases them.
"""

from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from functools import cached_property

from cluster.api.resources import Resource
from cluster.apiserver import rules
from cluster.apiserver.requests import UserInfo
from cluster.machinery.json_values import json_equal
from cluster.machinery.objects import Object, copy_object

Undo = Callable[[], Awaitable[None]]
_METADATA = ("deletionTimestamp", "ownerReferences", "labels", "annotations", "finalizers")
"""Metadata that a status update cannot change: always the first two, and all of them for some kinds."""


@dataclass(frozen=True, slots=True)
class DeletePlan:
    """How to delete an object. With `graceful`, it keeps a deletionTimestamp until the grace period ends."""

    graceful: bool = False
    grace_seconds: int | None = 0
    """If None, deletionGracePeriodSeconds is not set."""
    marks: bool = False
    """Whether an immediately removed object is also returned with a deletionTimestamp."""


class Strategy:
    """The default strategy. Subclasses override what differs for their resource."""

    generation = False
    """Whether metadata.generation counts changes to everything except metadata and status."""
    counts_empty = False
    """Whether replacing a missing list with an empty one increments the generation."""
    unconditional_update = True
    create_on_update = False
    """Whether an update creates a missing object."""
    status_keeps_metadata = False
    """Whether a status update is prevented from changing labels, annotations, finalizers and owners."""
    own_status: tuple[str, ...] = ()
    """Subresources other than `status` that write the status."""
    unread_by_status: tuple[str, ...] = ()
    """Top-level fields that `apply_defaults` leaves alone in a status update, so that they need not be copied."""
    returns_deleted = False
    """Whether a delete returns the object instead of a Status."""
    default_propagation = "Background"
    orphan_warning = ""
    """The warning for a delete that specifies no propagation policy."""

    def __init__(self, resource: Resource) -> None:
        self.resource = resource
        self.has_status = resource.subresource("status") is not None

    @cached_property
    def _zero_status(self) -> Object | None:
        return rules.zero_status(self.resource)

    def apply_defaults(self, obj: Object, subresource: str) -> None:
        rules.apply_defaults(self.resource, obj)

    def reset_for_create(self, obj: Object) -> None:
        """Drop the fields that a client cannot set on create. Runs before managedFields is updated."""
        if self.has_status:
            zero = self._zero_status
            if zero is None:
                obj.pop("status", None)
            else:
                obj["status"] = copy_object(zero)

    def set_requester(self, obj: Object, user: UserInfo) -> None:
        """Record the requesting user, for resources that store it."""

    def prepare_for_create(self, obj: Object) -> None:
        if self.generation:
            obj["metadata"]["generation"] = 1

    def reset_for_update(self, new: Object, old: Object, subresource: str) -> None:
        """Restore the fields that this request cannot change. Runs before managedFields is updated."""
        if subresource == "status":
            metadata, status = new["metadata"], new.get("status")
            kept = {k: v for k, v in old.items() if k not in ("status", "metadata")}
            new.clear()
            new.update({"kind": old["kind"], "apiVersion": old["apiVersion"], "metadata": metadata, **kept})
            if status is not None:
                new["status"] = status
            for field in _METADATA if self.status_keeps_metadata else _METADATA[:2]:
                keep(metadata, old["metadata"], field)
        elif self.has_status and subresource not in self.own_status:
            keep(new, old, "status")

    def prepare_for_update(self, new: Object, old: Object, subresource: str) -> None:
        if self.generation and subresource != "status" and not json_equal(self.content(new), self.content(old)):
            new["metadata"]["generation"] = old["metadata"].get("generation", 0) + 1

    def old_for_validation(self, new: Object, old: Object) -> Object:
        """Return the object that an update is validated against. A field that equals the new one counts as mutable."""
        return old

    def content(self, obj: Object) -> object:
        """Return the part of the object whose changes increment the generation."""
        return {k: v for k, v in obj.items() if k not in ("metadata", "status", "kind", "apiVersion")}

    def plan_delete(self, obj: Object, grace_seconds: int | None) -> DeletePlan:
        return DeletePlan()

    def on_marked(self, obj: Object) -> None:
        """Called when the object first gets its deletionTimestamp."""

    def is_held(self, obj: Object) -> bool:
        """Return whether something other than metadata.finalizers blocks the object's removal."""
        return False

    async def begin_create(self, obj: Object, *, dry_run: bool) -> Undo | None:
        return None

    async def begin_update(self, new: Object, old: Object, *, dry_run: bool) -> Undo | None:
        return None

    async def after_update(self, new: Object, old: Object) -> None:
        """Release the allocations that the object no longer uses."""

    async def after_delete(self, obj: Object) -> None:
        """Release the object's allocations."""


def keep(new: Object, old: Object, field: str) -> None:
    if field in old:
        new[field] = old[field]
    else:
        new.pop(field, None)


MakeStrategy = Callable[[Resource], Strategy]
