"""Reschedules objects once as if they were new, moving them to where their policies would place them now."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field

from cluster.api.resources import Resource
from cluster.client.rest import ApiClient
from cluster.clock import utc_now
from cluster.wording import pluralize
from federation.api.refs import Ref
from federation.caches.effective_policy import LEAVE_DATA, REBALANCE
from federation.controllers.placement.paced_moves import planned_clusters
from federation.migration.progress import Placed, read_placement, until
from federation.placement.record import Record, where

_MAX_REASONS = 3
"""Maximum number of clusters for which a reason is printed."""


@dataclass(frozen=True, slots=True)
class Rebalanced:
    ref: Ref
    before: str
    """The previous placement, as in `kubectl get placements`. Empty if there was none."""
    after: str
    without: Mapping[str, str] = field(default_factory=dict)
    """The reason for each cluster that runs none of the object."""


async def rebalance(
    federation: ApiClient,
    wanted: Sequence[tuple[Resource, str]],
    namespace: str,
    seconds: float,
    *,
    leave_data: bool = False,
) -> list[Rebalanced]:
    """
    Request a rebalance and wait until all objects are replanned. Members apply it later, new copies first.

    Raises Unfinished on a timeout or an invalid policy, and ApiError (NotFound for an unknown object).
    """
    request = LEAVE_DATA * leave_data + utc_now().isoformat(timespec="milliseconds")
    refs = [
        Ref(wanted_kind.group, wanted_kind.kind, namespace if wanted_kind.namespaced else "", name)
        for wanted_kind, name in wanted
    ]
    before = {ref: (await read_placement(federation, ref)).record for ref in refs}
    annotation = {"metadata": {"annotations": {REBALANCE: request}}}
    for (resource, name), ref in zip(wanted, refs, strict=True):
        await federation.patch(resource, name, annotation, namespace=ref.namespace, patch_type="merge")
    after: dict[Ref, Record] = {}

    def lacks(placed: Placed) -> str:
        record = placed.record
        if record is None or record.rebalanced != request:
            error = f": {record.fault}" if record is not None and record.fault else ""
            return f"{placed.ref} was not rescheduled{error}"
        after[placed.ref] = record
        return ""

    await until(federation, refs, lacks, seconds)
    return [
        Rebalanced(ref, placed_in(before[ref]), placed_in(after[ref]), skipped_clusters(after[ref])) for ref in refs
    ]


def describe(result: Rebalanced) -> str:
    """Describe the result for the user."""
    moved = f"{result.before or 'nowhere'} -> {result.after or 'nowhere'}"
    if result.before == result.after:
        moved = f"rescheduled with no change: {result.after or 'nowhere'}"
    reasons = [f"not in {cluster}: {why}" for cluster, why in sorted(result.without.items())]
    more = [f"nor in {pluralize(len(reasons) - _MAX_REASONS, 'other cluster')}"] if len(reasons) > _MAX_REASONS else []
    return "; ".join([moved, *reasons[:_MAX_REASONS], *more])


def skipped_clusters(record: Record) -> dict[str, str]:
    """Return the reason for each cluster that runs none of the object."""
    idle = {assignment.cluster: assignment.why for assignment in planned_clusters(record) if assignment.replicas == 0}
    return {**record.reasons, **idle}


def placed_in(record: Record | None) -> str:
    """Describe an object's placement. Empty if it has none."""
    if record is None:
        return ""
    staying = [f"{eviction.cluster} until it runs elsewhere" for eviction in record.evicting]
    return ", ".join(filter(None, [where(planned_clusters(record)), *staying]))
