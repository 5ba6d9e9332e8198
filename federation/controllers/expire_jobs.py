"""
Deletes finished federated Jobs whose TTL has expired (see federation.placement.expiry).

The TTL is not propagated: a member that deleted its own copy would receive the Job again and rerun it.
"""

import datetime as dt
from collections.abc import Callable

from cluster.api import resources
from cluster.client.controller import Controller, Requeue
from cluster.client.rest import ApiClient, delete_if_present
from cluster.clock import utc_now
from cluster.machinery.objects import Key, Object
from federation.api.refs import Ref, ref_of
from federation.caches.templates import Change, Templates
from federation.placement.expiry import expiry_of
from federation.placement.workloads import JOB

JOBS = resources.named("jobs.batch")
MAX_WAIT = 3600.0
"""Maximum seconds between checks, because clocks can be changed and machines suspended."""


class JobTtlController:
    """
    Deletes expired Jobs. Call `changed` after each status write. The caller runs `templates`.

    `read` returns a template with its latest status.
    """

    def __init__(
        self,
        client: ApiClient,
        templates: Templates,
        read: Callable[[Ref], Object | None],
        now: Callable[[], dt.datetime] = utc_now,
    ) -> None:
        self._client, self._templates, self._read, self._now = client, templates, read, now
        self._controller = Controller("expire-jobs", self._reconcile, workers=2)
        templates.listen(self._template_changed)

    async def run(self) -> None:
        """Run until cancelled."""
        await self._templates.wait_synced()
        for job in self._templates.list_kind(*JOB):
            self.changed(ref_of(job))
        await self._controller.run()

    def changed(self, ref: Ref) -> None:
        if (ref.group, ref.kind) == JOB:
            self._controller.queue.add(Key(ref.namespace, ref.name))

    def _template_changed(self, ref: Ref, change: Change) -> None:
        if change in (Change.LISTED, Change.CHANGED):
            self.changed(ref)

    async def _reconcile(self, key: Key) -> Requeue | None:
        job = self._read(Ref(*JOB, key.namespace, key.name))
        if job is None or job["metadata"].get("deletionTimestamp"):
            return None
        end = expiry_of(job)
        if end is None:
            return None
        left = (end - self._now()).total_seconds()
        if left > 0:
            return Requeue(min(left, MAX_WAIT))
        await delete_if_present(self._client, JOBS, job, propagationPolicy="Background")
        return None
