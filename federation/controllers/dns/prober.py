"""Runs the probes that DNSRecordSets list and reports those that fail, in every controller manager."""

import asyncio
import contextlib
import hashlib
import logging
import socket
from collections.abc import AsyncIterator, Awaitable, Callable
from pathlib import Path

from cluster.api import resources
from cluster.client.informer import Informer
from cluster.client.metrics import Gauge
from cluster.client.rest import ApiClient
from cluster.clock import monotonic, utc_now
from cluster.machinery.objects import Key, Object, key_of
from cluster.machinery.status_errors import ApiError, NotFound
from cluster.machinery.timestamps import format_micro_time
from cluster.shares.limits import DNS_PROBES_PER_SECOND, RUNNING_DNS_PROBES
from cluster.shares.turns import Rate, Slots
from federation.api.kinds import SYSTEM_NAMESPACE
from federation.api.resources import DNS_RECORD_SETS
from federation.dns.probes.attempt import attempt
from federation.dns.probes.reports import (
    RENEW_SECONDS,
    failures_in,
    lease_name,
    lease_of,
    refused_record_sets,
    report_id,
)
from federation.dns.probes.targets import Probe, is_reserved, probes_of

log = logging.getLogger(__name__)

FAILING = Gauge("federation_dns_failing_probes", "Probes of published addresses that fail from this host.")
SUCCESSES = 2
"""Consecutive successes that end a failure."""
IN_FLIGHT = 256
REPORT_PAUSE, RETRY = 0.2, 2.0  # seconds


class Prober:
    """Call `run` in a task. `identity` must stay the same across restarts."""

    def __init__(self, client: ApiClient, identity: str, attempt: Callable[[Probe], Awaitable[str]] = attempt) -> None:
        self._client, self._identity, self._attempt = client, identity, attempt
        self._record_sets = Informer(client, DNS_RECORD_SETS)
        self._record_sets.add_index("probed", lambda obj: ["true"] if obj["spec"].get("probes") else [])
        self._record_sets.add_handler(self._added_or_deleted, self._updated, self._added_or_deleted)
        self._running: dict[tuple[Key, Probe], asyncio.Task[None]] = {}
        self._failures: dict[str, str] = {}
        self._namespaces: dict[str, str] = {}
        """The namespace of each running probe, by its key in reports."""
        self._slots, self._rate = Slots(RUNNING_DNS_PROBES, IN_FLIGHT), Rate(DNS_PROBES_PER_SECOND, 1)
        self._is_outdated = True
        self._changed = asyncio.Event()

    def _added_or_deleted(self, record_set: Object) -> None:
        if record_set["spec"].get("probes"):
            self._is_outdated = True
            self._changed.set()

    def _updated(self, old: Object, new: Object) -> None:
        if old["spec"].get("probes") != new["spec"].get("probes"):
            self._is_outdated = True
            self._changed.set()

    async def run(self) -> None:
        """Run until cancelled. Without probes it writes nothing."""
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(self._record_sets.run(), name="DNSRecordSets for probes")
            await self._record_sets.wait_synced()
            await self._changed.wait()
            self._failures = await self._earlier_failures()
            while True:
                self._changed.clear()
                if self._is_outdated:
                    self._is_outdated = False
                    self._start_and_stop(tasks)
                await self._report()
                await asyncio.sleep(REPORT_PAUSE)
                with contextlib.suppress(TimeoutError):
                    async with asyncio.timeout(RENEW_SECONDS if self._running else None):
                        await self._changed.wait()

    async def _earlier_failures(self) -> dict[str, str]:
        """Return the last report, so that a restart does not put broken addresses back into DNS."""
        while True:
            try:
                name = lease_name(self._identity)
                return failures_in(await self._client.get(resources.LEASES, name, namespace=SYSTEM_NAMESPACE))
            except NotFound:
                return {}
            except ApiError as error:
                log.warning("cannot read the last results of DNS probes: %s", error)
                await asyncio.sleep(RETRY)

    def _start_and_stop(self, tasks: asyncio.TaskGroup) -> None:
        probed = self._record_sets.by_index("probed", "true")
        refused = refused_record_sets(probed)
        probed = [obj for obj in probed if key_of(obj) not in refused]
        wanted = {(key_of(obj), probe) for obj in probed for probe in probes_of(obj) if not is_reserved(probe.address)}
        self._namespaces = {report_id(key, probe): key.namespace for key, probe in wanted}
        for entry in self._running.keys() - wanted:
            self._running.pop(entry).cancel()
        for entry in wanted - self._running.keys():
            self._running[entry] = tasks.create_task(self._repeat(*entry), name="DNS probe")
        for ended in self._failures.keys() - self._namespaces.keys():
            del self._failures[ended]

    async def _report(self) -> None:
        FAILING.set(len(self._failures))
        lease = lease_of(self._identity, self._failures, self._namespaces, format_micro_time(utc_now()))
        try:
            await self._client.apply(resources.LEASES, lease, field_manager="dns-prober")
        except ApiError as error:
            log.warning("cannot report the results of DNS probes: %s", error)
            self._changed.set()
            await asyncio.sleep(RETRY)

    async def _repeat(self, key: Key, probe: Probe) -> None:
        result, contradictions = report_id(key, probe), 0
        while True:
            started = monotonic()
            try:
                async with self._slots.slot(key.namespace):
                    await self._rate.wait(key.namespace)
                    error = await self._attempt(probe)
            except OSError as shortage:
                log.warning("cannot probe %s: %s", probe.address, shortage)
            else:
                contradictions = contradictions + 1 if bool(error) != (result in self._failures) else 0
                if contradictions >= (probe.failures if error else SUCCESSES):
                    log.info("probe of %s at %s port %d: %s", key, probe.address, probe.port, error or "recovered")
                    self._record(result, error)
                    contradictions = 0
            await asyncio.sleep(max(0.0, started + probe.interval - monotonic()))

    def _record(self, result: str, error: str) -> None:
        if error:
            self._failures[result] = error
        else:
            del self._failures[result]
        self._changed.set()


@contextlib.asynccontextmanager
async def probing(client: ApiClient) -> AsyncIterator[None]:
    """Probe from this host in the background. An error restarts the prober, and leaves the controllers running."""

    async def keep_running() -> None:
        while True:
            try:
                await Prober(client, _host_identity()).run()
            except Exception:
                log.exception("the DNS prober failed; restarting in %g s", RETRY)
                await asyncio.sleep(RETRY)

    task = asyncio.create_task(keep_running(), name="DNS prober")
    try:
        yield
    finally:
        task.cancel()
        await asyncio.wait([task])


def _host_identity() -> str:
    """Return the host name with a hash of the machine ID, because hosts from one image can share either."""
    machine_id = Path("/etc/machine-id")
    digest = hashlib.sha256(machine_id.read_bytes() if machine_id.exists() else b"").hexdigest()
    return f"{socket.gethostname()}_{digest[:8]}"
