"""Detects from a member's objects that the federation's store may have been restored to an older state. Pure."""

from collections.abc import Iterable, Sequence

from cluster.machinery.objects import Object
from cluster.wording import pluralize
from federation.api.refs import Ref
from federation.controllers.member_sync.context import SourceReader
from federation.member_copies.copies import TEMPLATE_GENERATION, Copy
from federation.membership.retention.stateful_sets import POLICY
from federation.placement.rendering.render import TEMPLATE_UID

MAX_LISTED = 3


def newer_copies(copies: Iterable[tuple[Ref, Copy]], sources: SourceReader) -> list[tuple[Ref, Copy]]:
    """Return the copies that were written from templates, or generations of them, that the store does not have."""
    return [
        entry for entry in copies if entry[1].owned and not entry[1].deleting and _is_newer_than_store(*entry, sources)
    ]


def hold_message(cluster: str, newer: Sequence[Ref] = ()) -> str:
    reason = "may have changed since the federation's records were made"
    if newer:
        shown = ", ".join(str(ref) for ref in newer[:MAX_LISTED]) + (", …" if len(newer) > MAX_LISTED else "")
        reason = f"has {pluralize(len(newer), 'object')} newer than the federation's records ({shown})"
    return (
        f"cluster {cluster} {reason}: the store may have been restored. Nothing is written there until you review the "
        "differences with `federate recover`"
    )


def relink_patch(copy_uid: str, template_uid: str) -> Object:
    """
    Return the merge patch that makes a newer copy a copy of the template that the store has.

    It removes a StatefulSet's recorded retention policy, because a return to fewer replicas must not delete claims.
    """
    annotations = {TEMPLATE_UID: template_uid, TEMPLATE_GENERATION: None, POLICY: None}
    return {"metadata": {"uid": copy_uid, "annotations": annotations}}


def _is_newer_than_store(ref: Ref, copy: Copy, sources: SourceReader) -> bool:
    """Return whether the copy has a template UID that no Placement references, or a newer template generation."""
    if copy.template_uid not in {uid for placement in sources.placements_of(ref) for uid in _uids(placement)}:
        return True
    template = sources.template(ref)
    if template is None or template["metadata"].get("uid") != copy.template_uid:
        return False
    return copy.template_generation > (template["metadata"].get("generation") or 0)


def _uids(placement: Object) -> Iterable[str]:
    spec = placement["spec"]
    yield spec["template"].get("uid") or ""
    for tombstone in spec.get("tombstones") or ():
        yield tombstone.get("uid") or ""
