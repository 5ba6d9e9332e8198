"""
Enforces the fences on one node: it renews their leases, and stops the Pods of one that has expired.

The leases are kept in a file, so that a restarted kubelet enforces them without its API server.
"""

import asyncio
import contextlib
import logging
from collections.abc import Awaitable, Callable, Coroutine, Iterable
from pathlib import Path

import msgspec

from cluster.api import resources
from cluster.client.informer import Informer
from cluster.client.rest import ApiClient
from cluster.clock import monotonic
from cluster.fencing.fences import ANSWERS, ENFORCED, NAME, NAMESPACE, SHORT_LEASES, Fence, fences_in
from cluster.fencing.lease import Lease
from cluster.fencing.renewal import Renewal
from cluster.fencing.timers import STANDARD
from cluster.machinery.objects import Key, Object
from cluster.machinery.status_errors import ApiError, Forbidden, NotFound
from cluster.process.atomic_file import write_atomically
from cluster.process.supervision import restart_on_error

log = logging.getLogger(__name__)

TICK_SECONDS = 1.0
READ_SECONDS = STANDARD.renewal
"""Seconds between reads of the fences while the watch reports no change."""
REQUEST_SECONDS = 5.0
FORBIDDEN_SECONDS = 30.0
"""Seconds between reads from an API server that does not let nodes read the fences."""
FREEZE_SECONDS = 30.0
"""After the kubelet has started or a fence has changed, Pods without a lease are only frozen for this long."""
REPORT_SECONDS = 60.0
"""Seconds after which the annotation is written again, because the Node may have been recreated."""


class _Saved(msgspec.Struct):
    boot_id: str
    leases: list[Lease]
    frozen: set[str] = set()


class NodeFences:
    """
    Call `run` in a task, and start no Pod from the API before `synced` is set.

    Args:
        pods: returns the node's Pods, as far as they are known.
        running: returns the UIDs of the Pods that have a running container.
        stop: kills the containers of these Pods.
        freeze: freezes or thaws the processes of these Pods, or raises OSError.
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
        stop: Callable[[set[str]], Coroutine[None, None, None]],
        freeze: Callable[[set[str], bool], Awaitable[None]] | None = None,
        boot_id: str,
        clock: Callable[[], float] = monotonic,
    ) -> None:
        self._client, self._node_name, self._state_file = client, node_name, state_file
        self._pods, self._running, self._stop, self._freeze = pods, running, stop, freeze
        self._boot_id, self._clock = boot_id, clock
        self.synced = asyncio.Event()
        self._leases, self._frozen = self._load()
        self._freeze_until = dict.fromkeys(self._leases, clock() + FREEZE_SECONDS)
        self._admitted: set[str] = set()
        """The UIDs of the Pods whose containers were allowed to start."""
        self._has_leases, self._changed, self._is_readable = asyncio.Event(), asyncio.Event(), asyncio.Event()
        self._renewals: dict[str, Renewal] = {}
        """By term, for the leases that have Pods here."""
        self._challenged: dict[str, float] = {}
        """When each challenge was first read."""
        self._reported: tuple[float, dict[str, str | None] | None]
        self._reported = (0.0, None if self._leases else dict.fromkeys((ENFORCED, ANSWERS, SHORT_LEASES)))
        self._api_error, self._is_unsaved = "", False
        if self._leases or self._frozen:
            self._has_leases.set()

    def refusal(self, pod: Object) -> str:
        """Return why no container of the Pod may start now, or an empty string."""
        for lease in self._leases.values():
            if not lease.fence.covers(pod):
                continue
            self._remember(lease, lease.pods | {pod["metadata"]["uid"]})
            if not lease.is_valid(self._clock()):
                return (
                    f"the federation has not confirmed that this cluster has the current data of BackupSchedule "
                    f"{lease.fence.name} (ConfigMap {NAMESPACE}/{NAME})"
                )
        self._admitted = (self._admitted & self._uids()) | {pod["metadata"]["uid"]}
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
        """Read and report the fences repeatedly. A watch event may be arbitrarily late, so it only causes a read."""
        while True:
            self._changed.clear()
            pause: float | None = READ_SECONDS
            try:
                await self._read()
                await self._report()
                pause, self._api_error = READ_SECONDS if self._leases else None, ""
            except Forbidden as error:
                log.info("cannot read the fences: %s", error)
                self.synced.set()
                pause = READ_SECONDS if self._leases else FORBIDDEN_SECONDS
            except (ApiError, TimeoutError) as error:
                if (why := str(error) or "timed out") != self._api_error:
                    log.warning("cannot read or report the fences, retrying: %s", why)
                self._api_error = why
                pause = TICK_SECONDS if not self.synced.is_set() else READ_SECONDS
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
                # Pods that run or are starting continue. The federation relies on this node only after its report.
                lease.pods = {pod["metadata"]["uid"] for pod in pods if fence.covers(pod)}
                lease.deadline = requested + fence.timers.lease if lease.pods & (running | self._admitted) else None
            if key not in before or _selection(fence) != _selection(lease.fence):
                self._freeze_until[key] = self._clock() + FREEZE_SECONDS
            lease.record_read(fence, requested)
        self._freeze_until = {key: self._freeze_until[key] for key in fences}
        self._challenged = {f.challenge: self._challenged.get(f.challenge, self._clock()) for f in fences.values()}
        if before or self._leases:
            self._save()
        (self._has_leases.set if self._leases or self._frozen else self._has_leases.clear)()
        self.synced.set()
        self._is_readable.set()

    async def _running_pods(self) -> tuple[list[Object], set[str]]:
        """Return the Pods, and the UIDs of those that run. A kubelet that has just started must ask for the Pods."""
        running = await self._running()
        if self.synced.is_set() or not running:
            return list(self._pods()), running
        async with asyncio.timeout(REQUEST_SECONDS):
            listed = await self._client.list(resources.PODS, field_selector=f"spec.nodeName={self._node_name}")
        return listed["items"], running

    async def _report(self) -> None:
        leases = {lease.fence.term: lease for lease in self._leases.values()}
        errors = {term: self._renewals[term].error if term in self._renewals else "" for term in leases}
        answers = {term: self._answer(lease) for term, lease in leases.items()}
        annotations = {
            name: msgspec.json.encode(values).decode() if values else None
            for name, values in ((ENFORCED, errors), (ANSWERS, answers))
        }
        annotations[SHORT_LEASES] = "true" if leases else None
        when, reported = self._reported
        if annotations != reported or (leases and self._clock() > when + REPORT_SECONDS):
            async with asyncio.timeout(REQUEST_SECONDS):
                await self._client.patch(resources.NODES, self._node_name, {"metadata": {"annotations": annotations}})
            self._reported = (self._clock(), annotations)

    def _answer(self, lease: Lease) -> str:
        """Return the challenge if the stand-in's lease, which begins with it, would not outlast this one."""
        challenge = lease.fence.challenge
        return challenge if lease.is_valid(self._challenged[challenge] + lease.fence.timers.lease) else ""

    async def _renew(self) -> None:
        """Renew each lease in its own task, so that a slow bucket delays no other."""
        attempts: dict[str, asyncio.Task[None]] = {}
        async with asyncio.TaskGroup() as tasks:
            while await self._has_leases.wait():
                leases = {lease.fence.term: lease for lease in self._leases.values() if lease.pods}
                self._renewals = {term: self._renewals.get(term) or Renewal(self._clock) for term in leases}
                attempts = {term: task for term, task in attempts.items() if not task.done()}
                for term, renewal in self._renewals.items():
                    if term not in attempts and renewal.is_due(leases[term]):
                        attempts[term] = tasks.create_task(self._renew_in_bucket(renewal, leases[term]))
                if self._is_unsaved:
                    self._save()
                await asyncio.sleep(TICK_SECONDS)

    async def _renew_in_bucket(self, renewal: Renewal, lease: Lease) -> None:
        error, deadline = renewal.error, lease.deadline
        await renewal.renew(lease)
        if renewal.error and renewal.error != error:
            log.warning("cannot renew the lease of %s in the bucket: %s", lease.fence.key, renewal.error)
        self._is_unsaved |= lease.deadline != deadline

    async def _enforce(self) -> None:
        while await self._has_leases.wait():
            waiting: set[str] = set()
            expired: set[str] = set()
            for key, running in (await self._running_without_lease()).items():
                if running:
                    may_wait = self._clock() < self._freeze_until.get(key, 0.0)
                    (waiting if may_wait else expired).update(running)
                    if not may_wait or running - self._frozen:
                        log.warning("there is no lease for %s; %s its Pods", key, "freezing" if may_wait else "killing")
            if waiting and not await self._keep_frozen(waiting):
                expired |= waiting
            async with asyncio.TaskGroup() as tasks:
                if expired:
                    # With cgroup v1, a frozen process ends only when it is thawed.
                    await asyncio.wait([tasks.create_task(self._stop(expired))], timeout=TICK_SECONDS)
                await self._thaw(self._frozen - (waiting - expired))
            ends = (lease.deadline - self._clock() for lease in self._leases.values() if lease.deadline)
            await asyncio.sleep(min([TICK_SECONDS, *(seconds + 0.01 for seconds in ends if seconds > 0)]))

    async def _running_without_lease(self) -> dict[Key, set[str]]:
        """Return the UIDs of the Pods that run although a lease is not valid. It asks the runtime at most once."""
        by_namespace: dict[str, list[Object]] = {}
        for pod in self._pods():
            by_namespace.setdefault(pod["metadata"]["namespace"], []).append(pod)
        doubtful = []
        for lease in self._leases.values():
            pods = by_namespace.get(lease.fence.namespace, ())
            covered = {pod["metadata"]["uid"] for pod in pods if lease.fence.covers(pod)}
            self._remember(lease, lease.pods | covered)
            if lease.pods and not (lease.is_valid(self._clock()) and lease.pods == covered):
                doubtful.append((lease, set(lease.pods), covered))
        if not doubtful:
            return {}
        running = await self._running()
        known, now = running | self._uids(), self._clock()
        for lease, earlier, covered in doubtful:
            self._remember(lease, lease.pods - (earlier - covered - known))
        return {lease.fence.key: earlier & running for lease, earlier, _ in doubtful if not lease.is_valid(now)}

    async def _keep_frozen(self, uids: set[str]) -> bool:
        """Freeze the Pods again each time, because an instant copy thaws them. Return whether that worked."""
        if self._freeze is None:
            return False
        self._frozen |= uids
        self._save()
        try:
            await self._freeze(uids, True)
        except OSError as error:
            log.warning("killing the Pods, because they cannot be frozen: %s", error)
            return False
        return True

    async def _thaw(self, uids: set[str]) -> None:
        if not uids or self._freeze is None:
            return
        try:
            await self._freeze(uids, False)
        except OSError as error:
            log.error("cannot thaw Pods: %s", error)
        self._frozen -= uids
        self._save()

    def _uids(self) -> set[str]:
        return {pod["metadata"]["uid"] for pod in self._pods()}

    def _remember(self, lease: Lease, pods: set[str]) -> None:
        if pods != lease.pods:
            lease.pods = pods
            self._save()

    def _save(self) -> None:
        """Write the file. It need not survive a power loss, which ends the containers and the leases too."""
        self._is_unsaved = False
        try:
            content = msgspec.json.encode(_Saved(self._boot_id, list(self._leases.values()), self._frozen))
            write_atomically(self._state_file, content, durable=False)
        except OSError as error:
            log.error("cannot save the leases: %s", error)

    def _load(self) -> tuple[dict[Key, Lease], set[str]]:
        """Return the leases and the frozen Pods."""
        try:
            saved = msgspec.json.decode(self._state_file.read_bytes(), type=_Saved)
        except FileNotFoundError:
            return {}, set()
        except (OSError, msgspec.DecodeError) as error:
            log.warning("ignoring %s: %s", self._state_file, error)
            return {}, set()
        if saved.boot_id != self._boot_id:
            return {lease.fence.key: Lease(lease.fence) for lease in saved.leases}, set()
        return {lease.fence.key: lease for lease in saved.leases}, saved.frozen


def _selection(fence: Fence) -> tuple[object, ...]:
    return fence.selectors, fence.claims
