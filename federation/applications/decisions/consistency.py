"""Decides whether a failover would depend on a backup that a database may not start from. Pure."""

from collections.abc import Sequence

from cluster.data.backups.history.inconsistency import FILES_CHANGED
from cluster.data.backups.history.lines import Consistency
from cluster.data.backups.schedules import CONSISTENT
from cluster.problems import Problem
from federation.api.records.reasons import Reason
from federation.api.records.state import DataState, Kind, Place
from federation.applications.decisions.places import first_usable
from federation.applications.decisions.situation import Situation


def inconsistent_backup(state: DataState, situation: Situation) -> Problem | None:
    """Return why the newest backup is not good, or is not known to be. A user who has chosen Live accepts changes."""
    chosen, condition = situation.schedule["spec"].get("consistency"), situation.condition(CONSISTENT)
    is_unchecked = not (condition or chosen) and situation.status.get("consistency") == Consistency.LIVE
    if situation.has_no_claims or not (is_unchecked or condition.get("status") == "False"):
        return None
    if not is_unchecked and condition.get("reason") != FILES_CHANGED:
        return Problem(Reason.BACKUP_INCONSISTENT, f"in {state.cluster}: {condition['message'].rstrip('.')}")
    if chosen == Consistency.LIVE:
        return None
    why = f"files in {state.cluster} changed while the newest backup read them"
    if is_unchecked:
        why = f"{state.cluster} does not report whether files changed while the newest backup read them"
    why += ", so a database may not start from it; give the claims instant copies, which restarts their Pods, or"
    if not situation.declared.is_whole_namespace:  # a handwritten policy
        remedy = "set the schedule's spec.consistency to Stopped, or to Live if such a copy is enough"
        return Problem(Reason.BACKUP_INCONSISTENT, f"{why} {remedy}")
    protect = f"federate protect {situation.key.namespace}"
    remedy = f"run `{protect}` with --consistency stopped, or with --consistency live if such a copy is enough"
    return Problem(Reason.BACKUP_INCONSISTENT, f"{why} {remedy}", f"{protect} --convert")


def needs_backup(listed: Sequence[Place]) -> bool:
    """Return whether a failover would restore a claim from a backup. A replica can lack some."""
    place = first_usable(listed)
    return place is None or place.source == Kind.BACKUP or (place.source == Kind.REPLICA and bool(place.earlier))
