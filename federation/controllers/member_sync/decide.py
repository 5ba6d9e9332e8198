"""
Decides the action for one object in one member, from its desired, observed and last synced state. Pure.

An old object is deleted or released before anything is applied under its name. Nothing is written if the rendered hash
matches the member's and the managed fields are unchanged.
"""

from collections.abc import Callable
from dataclasses import dataclass
from enum import Enum

from cluster.data.kinds import STOPPED
from cluster.machinery.objects import Object
from federation.member_copies.copies import Copy, first_difference
from federation.placement.assignments import ClusterAssignment, PendingDeletion
from federation.placement.kind_rules import Path
from federation.placement.record import DELETED, MISSING, ORPHAN, RETAINED_DATA

NAMESPACE = ("", "Namespace")


class Missing(Enum):
    """The reasons why there is no Copy."""

    UNSEEN = "unseen"
    """No managed object is cached, but an unmanaged one may exist."""
    ABSENT = "absent"
    """A live read found no object with this name."""


@dataclass(frozen=True, slots=True)
class Rendered:
    """The desired object for the member with its hash, or a rendering error."""

    obj: Object
    hash: str
    fault: str = ""
    autoscaled: Path = ()
    """Path of the replica count if only a member's autoscaler sets it; otherwise empty."""
    initial: int | None = None
    """The initial replica count."""
    least: int = 0
    """The minimum replica count to scale up to now."""
    template: Object | None = None
    is_program: Callable[[str], bool] | None = None
    """Tells which field managers in the member keep the keys that they have written."""


@dataclass(frozen=True, slots=True)
class SyncedState:
    """The state of the member's object after the last write or comparison."""

    uid: str
    hash: str
    fingerprint: bytes


@dataclass(frozen=True, slots=True)
class Wait:
    """Do nothing until another event arrives."""

    why: str = ""
    """Status message. If empty, nothing is reported."""


@dataclass(frozen=True, slots=True)
class Nothing:
    """The member's object is up to date."""


@dataclass(frozen=True, slots=True)
class Fetch:
    """Read the object from the member, then decide again."""


@dataclass(frozen=True, slots=True)
class Create:
    """Create the object, which does not exist."""


@dataclass(frozen=True, slots=True)
class Apply:
    """Update the managed object."""

    drift: bool = False
    """The rendered object is unchanged, so the object was modified in the member."""


@dataclass(frozen=True, slots=True)
class Verify:
    """Check with a dry run whether the managed object is up to date."""

    where: str


@dataclass(frozen=True, slots=True)
class Adopt:
    """Adopt an unmanaged object if a dry run shows no difference or `overwrite` is set. Otherwise it conflicts."""

    overwrite: bool


@dataclass(frozen=True, slots=True)
class Fail:
    """Nothing can be written until the template or its overrides change."""

    why: str


@dataclass(frozen=True, slots=True)
class Delete:
    uid: str
    """UID of the member's object, used as a precondition."""
    propagation: str


@dataclass(frozen=True, slots=True)
class Release:
    """Keep the object and remove the federation's label, annotations and ownership."""

    may_return: bool = False
    """The template still exists. Its UID stays on the object, so that the template's deletion can find it."""


@dataclass(frozen=True, slots=True)
class Vacate:
    """Release a deleted Namespace that stays in the member, and first take the retained claims out of it."""


@dataclass(frozen=True, slots=True)
class Terminating:
    """The object is terminating and waits for its finalizers."""


@dataclass(frozen=True, slots=True)
class Gone:
    """The object that the tombstone refers to does not exist."""


ObservedState = Copy | Missing
Action = Wait | Nothing | Fetch | Create | Apply | Verify | Adopt | Fail
DeletionAction = Fetch | Delete | Release | Vacate | Terminating | Gone


def decide_deletion(tombstone: PendingDeletion, known: ObservedState, kind: tuple[str, str]) -> DeletionAction:
    """Decide how to process a tombstone. `kind` is (group, kind)."""
    if known is Missing.UNSEEN:
        return Fetch()  # a recent write may not be cached yet, and Gone must be certain
    if isinstance(known, Missing) or known.template_uid != tombstone.uid.removesuffix(RETAINED_DATA):
        return Gone()
    if tombstone.uid.endswith(RETAINED_DATA):
        return Gone() if known.deleting else Vacate()
    if not known.managed:
        return Gone()
    if tombstone.propagation == ORPHAN:
        return Release()
    if kind == NAMESPACE and known.adopted:
        return Vacate() if tombstone.why == DELETED else Release(may_return=tombstone.why != MISSING)
    if known.deleting:
        return Terminating()
    return Delete(known.uid, tombstone.propagation)


def decide(
    part: ClusterAssignment, rendered: Rendered | None, known: ObservedState, settled: SyncedState | None
) -> Action:
    """
    Decide what to do with the object after all tombstones are processed.

    `rendered` is None while the template differs from the one that the plan was computed for.
    """
    if any(tombstone.uid == part.uid for tombstone in part.tombstones):
        return Wait()  # it would be deleted again; the placement controller removes the tombstone first
    if part.assignment is None:
        return Nothing()
    if part.suspended:
        return Wait("suspended by its policy")
    if rendered is None:
        return Wait()
    if rendered.fault:
        return Fail(rendered.fault)
    if known is Missing.UNSEEN:
        return Fetch()
    if isinstance(known, Missing):
        return Create()
    return _decide_existing(part, rendered, known, settled)


def _decide_existing(part: ClusterAssignment, rendered: Rendered, known: Copy, settled: SyncedState | None) -> Action:
    if known.deleting:
        return Wait("an object of this name is being deleted in the cluster")
    if known.retained:
        return Apply()
    if not known.managed:
        return Adopt(part.overwrite)
    if known.stopped:
        return Wait(f"stopped for a backup in the cluster, which set the annotation {STOPPED}")
    return _compare(rendered, known, settled)


def _compare(rendered: Rendered, copy: Copy, settled: SyncedState | None) -> Action:
    if settled is not None and settled.uid == copy.uid and settled.hash == rendered.hash:
        return Nothing() if settled.fingerprint == copy.fingerprint else Apply(drift=True)
    if copy.hash != rendered.hash:
        return Apply()
    live = copy.full_object()
    if live is None:
        return Fetch()
    field = first_difference(rendered.obj, live)
    return Verify(field) if field else Nothing()
