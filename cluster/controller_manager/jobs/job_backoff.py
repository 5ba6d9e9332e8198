"""
The delay before a Job replaces a failed Pod: 10 s, 20 s, 40 s, up to 10 min. Pure.

Source: kube-controller-manager, pkg/controller/job/backoff_utils.go.
"""

import datetime
from collections.abc import Iterable
from dataclasses import dataclass

from cluster.controller_manager.jobs.job_indexes import all_failures_before
from cluster.controller_manager.pods import LONGEST_SECONDS, condition, is_sidecar
from cluster.machinery.objects import Object
from cluster.machinery.timestamps import parse_time
from cluster.waiting import backoff_delay

FIRST_BACKOFF, LAST_BACKOFF = 10.0, 600.0  # seconds


def finished_at(pod: Object) -> datetime.datetime:
    """Return when the Pod's last container exited, falling back to its unready, deletion or creation time."""
    status, metadata = pod.get("status") or {}, pod["metadata"]
    sidecars = {c["name"] for c in pod["spec"].get("initContainers") or () if is_sidecar(c)}
    containers = [*(status.get("containerStatuses") or ())]
    containers += [s for s in status.get("initContainerStatuses") or () if s["name"] in sidecars]
    ends = [((c.get("state") or {}).get("terminated") or {}).get("finishedAt") or "" for c in containers]
    if ends and all(ends):
        return max(parse_time(end) for end in ends)
    ready = condition(pod, "Ready")
    if ready is not None and ready.get("status") == "False" and ready.get("lastTransitionTime"):
        return parse_time(ready["lastTransitionTime"])
    if metadata.get("deletionTimestamp"):
        grace = datetime.timedelta(seconds=min(metadata.get("deletionGracePeriodSeconds") or 0, LONGEST_SECONDS))
        return parse_time(metadata["deletionTimestamp"]) - grace
    return parse_time(metadata["creationTimestamp"])


def wait_after(failures: int, last: datetime.datetime | None, now: datetime.datetime) -> float:
    """Return the remaining backoff in seconds."""
    if not failures or last is None:
        return 0.0
    wait = backoff_delay(failures, FIRST_BACKOFF, LAST_BACKOFF)
    return max(wait - (now - last).total_seconds(), 0.0)


def wait_for_index(replaced: Object | None, now: datetime.datetime) -> float:
    """Return the seconds until an index's failed Pod may be replaced, with backoffLimitPerIndex."""
    if replaced is None:
        return 0.0
    return wait_after(all_failures_before(replaced) + 1, finished_at(replaced), now)


@dataclass(frozen=True, slots=True)
class Backoff:
    """Failures of a Job since its last success."""

    failures: int = 0
    last: datetime.datetime | None = None

    def after(self, succeeded: Iterable[Object], failed: Iterable[Object]) -> "Backoff":
        """Return the state updated with newly finished Pods."""
        success = max(map(finished_at, succeeded), default=None)
        ends = sorted(map(finished_at, failed))
        if success is None:
            return Backoff(self.failures + len(ends), ends[-1]) if ends else self
        later = [end for end in ends if end > success]
        return Backoff(len(later), later[-1] if later else None)

    def left(self, now: datetime.datetime) -> float:
        return wait_after(self.failures, self.last, now)
