"""
Delete finished Jobs and their dependents after ttlSecondsAfterFinished.

Source: kube-controller-manager, pkg/controller/ttlafterfinished.
"""

import datetime

from cluster.api import resources
from cluster.client.controller import Controller, Requeue
from cluster.client.rest import delete_if_present
from cluster.clock import utc_now
from cluster.controller_manager.context import Context, enqueue_all
from cluster.controller_manager.pods import condition
from cluster.machinery.objects import Key, Object, is_being_deleted
from cluster.machinery.status_errors import NotFound
from cluster.machinery.timestamps import parse_time

JOBS = resources.named("jobs.batch")


def seconds_to_live(job: Object, now: datetime.datetime) -> float | None:
    """Return the remaining TTL, or None if the Job is running, terminating or has no TTL."""
    ends = [c for kind in ("Complete", "Failed") if (c := condition(job, kind)) is not None and c["status"] == "True"]
    seconds = job["spec"].get("ttlSecondsAfterFinished")
    if not ends or seconds is None or is_being_deleted(job):
        return None
    return max(float(seconds) - (now - parse_time(ends[0]["lastTransitionTime"])).total_seconds(), 0.0)


class TtlAfterFinishedController:
    def __init__(self, context: Context) -> None:
        self._client = context.client
        self._jobs = context.informers.of(JOBS)
        self.controller = Controller("ttl-after-finished", self.reconcile, workers=5)
        enqueue_all(self.controller, self._jobs)

    async def run(self) -> None:
        await self.controller.run()

    async def reconcile(self, key: Key) -> Requeue | None:
        job = self._jobs.get(key)
        for fresh in (False, True):  # recheck live: the TTL may have been extended
            if fresh:
                try:
                    job = await self._client.get(JOBS, key.name, namespace=key.namespace)
                except NotFound:
                    return None
            left = None if job is None else seconds_to_live(job, utc_now())
            if left is None:
                return None
            if left:
                return Requeue(left)
        assert job is not None  # noqa: S101 - it has time to live
        await delete_if_present(self._client, JOBS, job, propagationPolicy="Foreground")
        return None
