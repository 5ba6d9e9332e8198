"""Computes when a finished Job's TTL expires. Pure."""

import datetime as dt

from cluster.machinery.objects import Object
from cluster.machinery.timestamps import parse_time
from federation.placement.status.conditions import is_true


def expiry_of(job: Object) -> dt.datetime | None:
    """Return the expiry time, or None if the Job is unfinished in any cluster, has no finish time or has no TTL."""
    seconds = (job.get("spec") or {}).get("ttlSecondsAfterFinished")
    status = job.get("status") or {}
    if not isinstance(seconds, int) or not (is_true(status, "Complete") or is_true(status, "Failed")):
        return None
    ends = []
    for condition in status.get("conditions") or ():
        if condition.get("type") in ("Complete", "Failed") and condition.get("status") == "True":
            try:
                ends.append(parse_time(condition.get("lastTransitionTime") or ""))
            except ValueError:
                continue  # an invalid timestamp from a member
    return max(ends) + dt.timedelta(seconds=seconds) if ends else None
