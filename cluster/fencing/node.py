"""
Enforces the fences on one node: it renews their leases, and stops the Pods of one that has expired.

The leases are kept in a file, so that a restarted kubelet enforces them without its API server.
"""

import asyncio
import contextlib
import logging
import secrets
from collections.abc import Awaitable, Callable, Iterable
from pathlib import Path

import msgspec

from cluster.api import resources
from cluster.client.informer import Informer
from cluster.client.rest import ApiClient
from cluster.clock import monotonic
from cluster.fencing import bucket
from cluster.fencing.fences import ENFORCED, LEASE_SECONDS, NAME, NAMESPACE, RENEW_SECONDS, fences_in
from cluster.fencing.lease import Lease
from cluster.machinery.objects import Key, Object
from cluster.machinery.status_errors import ApiError, Forbidden, NotFound
from cluster.process.atomic_file import write_atomically
from cluster.process.supervision import restart_on_error

log = logging.getLogger(__name__)

TICK_SECONDS = 1.0
REQUEST_SECONDS = 5.0
FORBIDDEN_SECONDS = 30.0
"""Seconds between reads from an API server that does not let nodes read the fences."""
TRIAL_SECONDS, RETRIAL_SECONDS = 300.0, 15.0
"""Seconds between renewals in the bucket that only show whether it would work, after a success and after a failure."""
REPORT_SECONDS = 60.0
"""Seconds after which the annotation is written again, because the Node may have been recreated."""


class _Saved(msgspec.Struct):
    boot_id: str
    leases: list[Lease]


class NodeFences:
    """
    Call `run` in a task, and start no Pod from the API before `synced` is set.

    Args:
        pods: returns the node's Pods, as far as they are known.
        running: returns the UIDs of the Pods that have a running container.
        stop: kills the containers of these Pods.
        boot_id: changes when the machine starts, and with it the origin of `clock`.
    """

    def __init__(
        self,
        client: ApiClient,
        node_name: str,
        state_file: Path,
        *,
        pods: Callable[[], Iterable[Object]],
        running: Callable[[], Awaitable[set[str]]],
        stop: Callable[[set[str]], Awaitable[None]],
        boot_id: str,
        clock: Callable[[], float] = monotonic,
    ) -> None:
        self._client, self._node_name, self._state_file = client, node_name, state_file
        self._pods, self._running, self._stop = pods, running, stop
        self._boot_id, self._clock = boot_id, clock
        self.synced = asyncio.Event()
        self._leases = self._load()
        self._has_leases, self._changed, self._is_readable = asyncio.Event(), asyncio.Event(), asyncio.Event()
        self._trials: dict[str, tuple[float, str]] = {}
        """For each term, the time and the error of the last renewal in the bucket."""
        self._reported: tuple[float, dict[str, str] | None] = (0.0, None if self._leases else {})
        if self._leases:
            self._has_leases.set()

    def refusal(self, pod: Object) -> str:
        """Return why no container of the Pod may start now, or an empty string."""
        for lease in self._leases.values():
            if not lease.fence.covers(pod):
                continue
            self._remember(lease, lease.pods | {pod["metadata"]["uid"]})
            if not lease.is_held(self._clock()):
                return (
                    f"the federation has not confirmed that this cluster has the current data of BackupSchedule "
                    f"{lease.fence.name} (ConfigMap {NAMESPACE}/{NAME})"
                )
        return ""

    async def run(self) -> None:
        """Run until cancelled."""
        async with asyncio.TaskGroup() as tasks:
            for work in (self._watch, self._follow, self._renew, self._enforce):
                tasks.create_task(restart_on_error("fencing", work, TICK_SECONDS), name="fencing")

    async def _watch(self) -> None:
        await self._is_readable.wait()
        selector = f"metadata.name={NAME}"
        informer = Informer(self._client, resources.CONFIG_MAPS, namespace=NAMESPACE, field_selector=selector)
        informer.add_handler(self._wake, lambda _, new: self._wake(new), self._wake)
        await informer.run()

    def _wake(self, _config_map: Object) -> None:
        self._changed.set()

    async def _follow(self) -> None:
        """A watch event may be arbitrarily late, so it only causes a read."""
        while True:
            self._changed.clear()
            pause: float | None = RENEW_SECONDS
            try:
                await self._read()
                await self._report()
                pause = RENEW_SECONDS if self._leases else None
            except Forbidden as error:
                log.info("cannot read the fences: %s", error)
                self.synced.set()
                pause = RENEW_SECONDS if self._leases else FORBIDDEN_SECONDS
            except (ApiError, TimeoutError) as error:
                log.debug("cannot read or report the fences, retrying: %s", error)
                pause = TICK_SECONDS if not self.synced.is_set() else RENEW_SECONDS
            except ValueError as error:
                log.error("keeping the known fences: %s", error)
                self.synced.set()
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(pause):
                    await self._changed.wait()

    async def _read(self) -> None:
        requested, config_map = self._clock(), None
        with contextlib.suppress(NotFound):
            async with asyncio.timeout(REQUEST_SECONDS):
                config_map = await self._client.get(resources.CONFIG_MAPS, NAME, namespace=NAMESPACE)
        fences = fences_in(config_map)
        pods, running = await self._running_pods() if fences.keys() - self._leases.keys() else ([], set())
        before, self._leases = self._leases, {}
        for key, fence in fences.items():
            lease = self._leases[key] = before.get(key) or Lease(fence)
            if key not in before:
                # Running Pods continue. The federation does not rely on this node before it has reported.
                lease.pods = {pod["metadata"]["uid"] for pod in pods if fence.covers(pod)}
                lease.deadline = requested + LEASE_SECONDS if lease.pods & running else None
            lease.read(fence, requested)
        if before or self._leases:
            self._save()
        (self._has_leases.set if self._leases else self._has_leases.clear)()
        self.synced.set()
        self._is_readable.set()

    async def _running_pods(self) -> tuple[list[Object], set[str]]:
        """A kubelet that has just been upgraded has running containers, but does not know their Pods yet."""
        running = await self._running()
        if self.synced.is_set() or not running:
            return list(self._pods()), running
        async with asyncio.timeout(REQUEST_SECONDS):
            listed = await self._client.list(resources.PODS, field_selector=f"spec.nodeName={self._node_name}")
        return listed["items"], running

    async def _report(self) -> None:
        terms = [lease.fence.term for lease in self._leases.values()]
        self._trials = {term: trial for term, trial in self._trials.items() if term in terms}
        enforced = {term: self._trials.get(term, (0.0, ""))[1] for term in terms}
        when, reported = self._reported
        if enforced != reported or (enforced and self._clock() > when + REPORT_SECONDS):
            value = msgspec.json.encode(enforced).decode() if enforced else None
            async with asyncio.timeout(REQUEST_SECONDS):
                await self._client.patch(
                    resources.NODES, self._node_name, {"metadata": {"annotations": {ENFORCED: value}}}
                )
            self._reported = (self._clock(), enforced)

    async def _renew(self) -> None:
        while await self._has_leases.wait():
            await asyncio.gather(
                *(self._renew_in_bucket(lease) for lease in self._leases.values() if self._is_due(lease))
            )
            await asyncio.sleep(TICK_SECONDS)

    def _is_due(self, lease: Lease) -> bool:
        now, trial = self._clock(), self._trials.get(lease.fence.term)
        is_trial_due = trial is None or now > trial[0] + (RETRIAL_SECONDS if trial[1] else TRIAL_SECONDS)
        return lease.needs_bucket(now) or (is_trial_due and lease.is_held(now))

    async def _renew_in_bucket(self, lease: Lease) -> None:
        began, term, witness, error = self._clock(), lease.fence.term, lease.fence.witness, ""
        try:
            content = f"{self._node_name} {secrets.token_hex(16)}\n".encode()
            await bucket.request("PUT", witness.put_lease, witness.ca, content)
            if await bucket.request("GET", witness.get_revocation, witness.ca) is not None:
                raise bucket.BucketError("the federation has revoked the lease")
        except bucket.BucketError as failure:
            error = str(failure)
            if error != self._trials.get(term, (0.0, ""))[1]:
                log.warning("cannot renew the lease of %s in the bucket: %s", lease.fence.key, error)
        else:
            lease.renewed_in_bucket(began, self._clock())
            self._save()
        self._trials[term] = (began, error)

    async def _enforce(self) -> None:
        while await self._has_leases.wait():
            pods = list(self._pods())
            for lease in list(self._leases.values()):
                covered = {pod["metadata"]["uid"] for pod in pods if lease.fence.covers(pod)}
                self._remember(lease, lease.pods | covered)
                if lease.is_held(self._clock()) and lease.pods == covered:
                    continue
                earlier = set(lease.pods)
                running = earlier & await self._running()
                self._remember(lease, lease.pods - (earlier - covered - running - self._uids()))
                if running and not lease.is_held(self._clock()):
                    log.warning("the lease of %s has expired; stopping its Pods", lease.fence.key)
                    await self._stop(running)
            await asyncio.sleep(TICK_SECONDS)

    def _uids(self) -> set[str]:
        return {pod["metadata"]["uid"] for pod in self._pods()}

    def _remember(self, lease: Lease, pods: set[str]) -> None:
        if pods != lease.pods:
            lease.pods = pods
            self._save()

    def _save(self) -> None:
        """The file need not survive a power loss, which ends the containers and the leases too."""
        try:
            content = msgspec.json.encode(_Saved(self._boot_id, list(self._leases.values())))
            write_atomically(self._state_file, content, durable=False)
        except OSError as error:
            log.error("cannot save the leases: %s", error)

    def _load(self) -> dict[Key, Lease]:
        try:
            saved = msgspec.json.decode(self._state_file.read_bytes(), type=_Saved)
        except FileNotFoundError:
            return {}
        except (OSError, msgspec.DecodeError) as error:
            log.warning("ignoring %s: %s", self._state_file, error)
            return {}
        is_same_boot = saved.boot_id == self._boot_id
        return {lease.fence.key: lease if is_same_boot else Lease(lease.fence) for lease in saved.leases}
