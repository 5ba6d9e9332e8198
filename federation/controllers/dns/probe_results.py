"""Collects the reports of the probers for the leader, and deletes those that are no longer renewed."""

import asyncio
import contextlib
from collections.abc import Callable

from cluster.api import resources
from cluster.client.controller import Controller, Requeue
from cluster.client.informer import Informer
from cluster.client.rest import ApiClient
from cluster.clock import monotonic
from cluster.machinery.objects import Key, Object, key_of
from cluster.machinery.status_errors import NotFound
from federation.api.kinds import SYSTEM_NAMESPACE
from federation.dns.probes.reports import EXPIRY_SECONDS, PROBER, failures_in, is_report, refused_record_sets, report_id
from federation.dns.probes.targets import PROBES, Probe, probes_of
from federation.dns.probes.verdicts import majority_failures

_BATCH_SECONDS = 1.0


class ProbeResults:
    """`changed` is called for each DNSRecordSet of which a probe begins or ceases to fail for most probers."""

    def __init__(self, client: ApiClient, record_sets: Informer, changed: Callable[[Object], None]) -> None:
        self._client, self._record_sets, self._changed = client, record_sets, changed
        self.leases = Informer(client, resources.LEASES, namespace=SYSTEM_NAMESPACE, label_selector=PROBER)
        self._expiry = Controller("expire-dns-probers", self._expire, workers=1)
        self._renewed: dict[Key, float] = {}
        """When each Lease last changed, by this host's clock."""
        self._failures: dict[str, str] = {}
        self._refused: dict[str, dict[Key, str]] = {}
        self._shares = Controller("dns-probe-shares", self._apply_limit, workers=1)
        record_sets.add_handler(self._recount, lambda old, new: self._recount(new, old), self._recount)
        record_sets.add_index("probes", lambda obj: {report_id(key_of(obj), probe) for probe in probes_of(obj)})
        self.leases.add_handler(self._count, lambda _, new: self._count(new), self._count)

    def error(self, record_set: Key, probe: Probe) -> str:
        """Return why the probe fails for most probers, or an empty string."""
        return self._failures.get(report_id(record_set, probe), "")

    def refusal(self, record_set: Key) -> str:
        """Return why the probers leave out all probes of a DNSRecordSet, or an empty string."""
        return self._refused.get(record_set.namespace, {}).get(record_set, "")

    async def run(self) -> None:
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(self.leases.run(), name="reports of DNS probers")
            tasks.create_task(self._shares.run(), name=self._shares.name)
            await self._expiry.run()

    def _recount(self, record_set: Object, before: Object | None = None) -> None:
        if record_set["spec"].get(PROBES) != (before["spec"].get(PROBES) if before else None):
            self._shares.queue.add_after(Key(key_of(record_set).namespace, ""), _BATCH_SECONDS)

    async def _apply_limit(self, key: Key) -> None:
        before, refused = (
            self._refused.pop(key.namespace, {}),
            refused_record_sets(self._record_sets.list(key.namespace)),
        )
        if refused:
            self._refused[key.namespace] = refused
        for changed, _ in before.items() ^ refused.items():
            if record_set := self._record_sets.get(changed):
                self._changed(record_set)

    def _count(self, changed: Object) -> None:
        if not is_report(changed):
            return
        self._renewed[key_of(changed)] = monotonic()
        self._expiry.enqueue(changed)
        before = self._failures
        self._failures = majority_failures([failures_in(lease) for lease in self.leases.list() if is_report(lease)])
        for result in before.keys() ^ self._failures.keys():
            for record_set in self._record_sets.by_index("probes", result):
                self._changed(record_set)

    async def _expire(self, key: Key) -> Requeue | None:
        lease = self.leases.get(key)
        if lease is None:
            self._renewed.pop(key, None)
            return None
        if (left := self._renewed[key] + EXPIRY_SECONDS - monotonic()) > 0:
            return Requeue(left + 1)
        unchanged = {"preconditions": {"resourceVersion": lease["metadata"]["resourceVersion"]}}
        with contextlib.suppress(NotFound):
            await self._client.delete(resources.LEASES, key.name, namespace=key.namespace, options=unchanged)
        return None
