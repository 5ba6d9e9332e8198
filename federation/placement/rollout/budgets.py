"""
Shares a workload's maxUnavailable and maxSurge among the clusters that are updating. Pure.

The grants never add up to more than the workload allows. Pods that are unavailable for any other reason use up the
budget too, as they do in one cluster.
"""

from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass

from federation.placement.rollout.copies import Copy
from federation.placement.rollout.state import NO_BUDGET, Budget, ClusterRollout

ROLLING, RECREATE, ON_DELETE = "RollingUpdate", "Recreate", "OnDelete"


@dataclass(frozen=True, slots=True)
class Workload:
    """The update settings of a template, resolved for the whole federation."""

    strategy: str = ""
    """Empty for a kind that does not replace Pods."""
    replicas: int = 0
    budget: Budget = NO_BUDGET
    divided: bool = False
    """Whether the Pods of a lost cluster will be replaced in other clusters."""
    unassigned: int = 0
    """Replicas that no cluster has been told to run yet."""
    spares_last_pod: bool = False
    """Whether each cluster keeps a Pod available, because the budget is a percentage and allows a surge."""
    ordered: bool = False
    """Whether Pods are replaced from the highest ordinal down."""


def scaled(value: int | str, total: int, *, round_up: bool) -> int:
    """Resolve a number or a percentage, which the API server has validated."""
    if isinstance(value, int):
        return value
    product = int(value.removesuffix("%")) * total
    return -(-product // 100) if round_up else product // 100


def grants_for(
    workload: Workload,
    copies: Sequence[Copy],
    entries: Mapping[str, ClusterRollout],
    moving: Collection[str],
    reverting: Collection[str],
) -> dict[str, Budget]:
    """
    Return the grants of the clusters that have one, and of as many `moving` clusters as the budget allows.

    Clusters with unavailable Pods go first, and a StatefulSet then proceeds from its highest ordinal. An empty grant
    pauses a cluster's update. `reverting` names the clusters that return to their last good revision.
    """
    counted = [copy for copy in copies if workload.divided or not copy.lost]
    grants = {copy.cluster: grant for copy in counted if (grant := entries[copy.cluster].grant) is not None}
    holders = [copy for copy in counted if copy.cluster in grants and not copy.skipped]
    waiting = [copy for copy in counted if copy.cluster in moving and copy.cluster not in grants]
    waiting.sort(key=lambda copy: (not copy.pods.missing, copy.cluster not in reverting, -copy.offset, copy.cluster))
    down = workload.unassigned + sum(_unavailable(copy, grants.get(copy.cluster)) for copy in counted)
    surging = sum(grant.surge for grant in grants.values())
    for holder in (*holders, *waiting):
        old, wish = grants.get(holder.cluster), _proportional_budget(workload, holder)
        down -= _unavailable(holder, old)
        surging -= old.surge if old else 0
        unavailable = max(0, min(wish.unavailable, workload.budget.unavailable - down))
        if holder.doubted and grants.keys() - {holder.cluster}:
            # The others give up their part because this cluster counts as down, and may have used it already.
            unavailable = min(unavailable, old.unavailable if old else 0)
        surge = min(wish.surge, max(workload.budget.surge - surging, old.surge if old else 0))
        if not unavailable and workload.budget.unavailable and holder.pods.missing:
            others = [(copy, grants[copy.cluster]) for copy in counted if copy.cluster in grants and copy is not holder]
            # Each new grant is unconfirmed for a moment, so that state must not bring back one that was just withdrawn.
            awaits_report = bool(old and old.unavailable) and not holder.confirms(entries[holder.cluster])
            starts = holder.cluster in moving or awaits_report
            unavailable = int(
                holder.cluster in reverting or _may_repair(holder, others, starts=starts, new=old is None)
            )
        if old is not None or ((unavailable or surge) and not holder.suspect):
            grants[holder.cluster] = Budget(unavailable, surge)
        elif workload.ordered and not holder.pods.missing:
            break
        down += _unavailable(holder, grants.get(holder.cluster))
        surging += surge if holder.cluster in grants else 0
    return grants


def _unavailable(copy: Copy, grant: Budget | None) -> int:
    down = copy.pods.wanted if copy.lost or copy.doubted else copy.pods.missing
    return max(down, grant.unavailable if grant else 0)


def _proportional_budget(workload: Workload, copy: Copy) -> Budget:
    """Return a cluster's proportional part of the budget, rounded up."""
    wanted, total = max(1, copy.pods.wanted), max(1, workload.replicas)
    unavailable = min(-(-workload.budget.unavailable * wanted // total), wanted - workload.spares_last_pod)
    return Budget(unavailable, min(-(-workload.budget.surge * wanted // total), workload.budget.surge))


def _may_repair(copy: Copy, others: Sequence[tuple[Copy, Budget]], *, starts: bool, new: bool) -> bool:
    """
    Return whether a cluster may replace an old Pod that is unavailable anyway, although the budget is used up.

    Without this, a workload that is broken everywhere could never be fixed. Only one cluster does so at a time.
    """
    if any(grant.unavailable or (new and other.pods.missing) for other, grant in others):
        return False
    return starts or copy.pods.available < copy.pods.existing - copy.pods.updated
