"""The kubelet's part of fencing: it matches the node's Pods with the fences, lets them start, and reports on them."""

import asyncio
import contextlib
import logging
import math
from collections.abc import Callable, Iterable
from pathlib import Path

import msgspec

from cluster.api import resources
from cluster.api.quota import is_terminal
from cluster.api.storage import replicas
from cluster.client.informer import Informer
from cluster.client.rest import ApiClient
from cluster.clock import monotonic
from cluster.data.leases.enforcement import PodProcesses
from cluster.data.leases.fences import ANSWERS, ENFORCED, GUARDED, NAME, NAMESPACE, PAUSED, SHORT_LEASES, Fence
from cluster.data.leases.lease import Lease
from cluster.data.leases.node_leases import REQUEST_SECONDS, TICK_SECONDS, NodeLeases, Read, Saved
from cluster.data.leases.promise_times import ACROSS_RESTARTS, PromiseTimes
from cluster.data.leases.timers import STANDARD
from cluster.machinery.objects import Object, name_of
from cluster.machinery.status_errors import ApiError, Forbidden
from cluster.process.supervision import restart_on_error

log = logging.getLogger(__name__)

READ_SECONDS = STANDARD.renewal
"""Seconds between reads of the fences while the watch reports no change."""
FORBIDDEN_SECONDS = 30.0
"""Seconds between reads from an API server that does not let nodes read the fences."""
REPORT_SECONDS = 60.0
"""Seconds after which the annotations are written again, because the Node may have been recreated."""
GUARD_SECONDS = 10.0
"""How long the lease guard may need to start."""
_ANNOTATIONS = (ENFORCED, ANSWERS, SHORT_LEASES, GUARDED, PAUSED)


class NodeFences(NodeLeases):
    """
    Call `run` in a task, and start no Pod from the API before `synced` is set.

    Args:
        pods: returns the node's Pods, as far as they are known.
        is_ending: returns whether the kubelet is stopping the Pod with this UID.
        is_ready: returns whether the kubelet reports the Node as ready.
    """

    def __init__(
        self,
        client: ApiClient,
        node_name: str,
        own_file: Path,
        guard_file: Path,
        *,
        pods: Callable[[], Iterable[Object]],
        processes: PodProcesses,
        is_ending: Callable[[str], bool] = lambda _: False,
        is_ready: Callable[[], bool] = lambda: True,
        boot_id: str,
        clock: Callable[[], float] = monotonic,
    ) -> None:
        super().__init__(client, (own_file, guard_file), processes, boot_id, clock)
        self._node_name, self._pods, self._is_pod_ending, self._is_ready = node_name, pods, is_ending, is_ready
        self._promise_times = PromiseTimes(own_file.with_suffix(".promises"))
        self.synced = asyncio.Event()
        self._admitted: set[str] = set()
        """The UIDs of the Pods whose containers were allowed to start."""
        self._changed, self._is_readable = asyncio.Event(), asyncio.Event()
        self._challenged: dict[str, float] = {}
        """When each challenge was first read."""
        self._reported: tuple[float, dict[str, str | None] | None]
        self._reported = (0.0, None if self._leases else dict.fromkeys(_ANNOTATIONS))
        self._guard_due = clock() + GUARD_SECONDS if self._leases else -math.inf
        self._api_error = ""
        self._has_records: bool | None = None
        """Whether the cluster has replicated volumes. None until the watch can tell."""

    def refusal(self, pod: Object) -> str:
        """Return why no container of the Pod may start now, or an empty string."""
        uid, covering = pod["metadata"]["uid"], [lease for lease in self._leases.values() if lease.fence.covers(pod)]
        lapsed = next((lease for lease in covering if not lease.is_valid(self._clock())), None)
        for lease in covering:
            if uid not in (lease.pods if lapsed else lease.started):
                lease.pods.add(uid)
                lease.started |= set() if lapsed else {uid}
                self._save()
        if lapsed is None:
            self._admitted = (self._admitted & self._uids()) | {uid}
            return ""
        if (term := lapsed.fence.replica) is not None:
            if term.is_revoked:
                return f"claim {term.claim} continues from its replica on node {term.witness}"
            return f"neither the API nor node {term.witness} has confirmed that this node still has claim {term.claim}"
        renewal = self._renewals.get(lapsed.fence.term)
        return (
            f"the federation has not confirmed that this cluster has the current data of BackupSchedule "
            f"{lapsed.fence.name} (ConfigMap {NAMESPACE}/{NAME})"
        ) + (f"; {renewal.obstacle}" if renewal and renewal.obstacle else "")

    def is_paused(self, uid: str) -> bool:
        """Return whether the Pod may be frozen, by either program."""
        now = self._clock()
        is_lapsed = any(uid in lease.pods and not lease.is_valid(now) for lease in self._leases.values())
        return is_lapsed or uid in self._enforcer.paused

    def promise(self, node: str, terms: Iterable[str]) -> list[str]:
        """Confirm the leases of another node's volumes, of which this node has the replicas. Return their terms."""
        if given := self._promises.give(node, terms):
            self._promise_times.note(node)
        return given

    def silences(self) -> dict[str, float]:
        """Return the seconds since `promise` last confirmed each term, or else since the kubelet's start."""
        silences = self._promises.silences()
        longer = {name: self._promise_times.silence(term.node) for name, term in self._promises.terms.items()}
        return silences | {name + ACROSS_RESTARTS: each for name, each in longer.items() if each > silences[name] + 1}

    async def final_silences(self) -> dict[str, float]:
        """Return the `silences` of the terms that are revoked now. Raises ApiError, TimeoutError or ValueError."""
        await self._read()
        self._save()
        return self._promises.revoked_silences() if self._is_saved else {}

    async def run(self) -> None:
        """Run until cancelled."""
        try:
            async with asyncio.TaskGroup() as tasks:
                for work in (self._keep, self._watch, self._follow, self._promise_times.run):
                    tasks.create_task(restart_on_error("fencing", work, TICK_SECONDS), name="fencing")
        finally:
            if self._leases:
                self._save(is_running=False)

    # What the lease guard does differently.

    def _merge(self, other: Saved) -> None:
        """Take what the guard knows, except for new fences, whose Pods it cannot know."""
        known = [lease for lease in other.leases if lease.fence.key in self._leases]
        super()._merge(msgspec.structs.replace(other, leases=known))

    def _update_pods(self) -> None:
        by_namespace: dict[str, list[Object]] = {}
        active = [pod for pod in self._pods() if not is_terminal(pod)]  # a finished Job is no reason to renew a lease
        for pod in active:
            by_namespace.setdefault(pod["metadata"]["namespace"], []).append(pod)
        known, now = {pod["metadata"]["uid"] for pod in active}, self._clock()
        for lease in self._leases.values():
            pods = by_namespace.get(lease.fence.namespace, ())
            kept = {uid for uid in lease.pods if uid in known or self._enforcer.has_processes(uid)}
            lease.pods = kept | {pod["metadata"]["uid"] for pod in pods if lease.fence.covers(pod)}
            lease.started = set(lease.pods) if lease.is_valid(now) else lease.started & lease.pods

    def _renews(self, _lease: Lease) -> bool:
        return True

    def _is_node_silent(self) -> bool:
        return not self._is_ready() or self._clock() > self._read_at + READ_SECONDS + REQUEST_SECONDS

    def _is_ending(self, uid: str) -> bool:
        return self._is_pod_ending(uid)

    def _is_idle(self) -> bool:
        return not (self._leases or self._enforcer.paused)

    # The API.

    async def _watch(self) -> None:
        await self._is_readable.wait()
        async with asyncio.TaskGroup() as tasks:
            for namespace, name in ((NAMESPACE, NAME), (replicas.NAMESPACE, replicas.NAME)):
                selector = f"metadata.name={name}"
                informer = Informer(self._client, resources.CONFIG_MAPS, namespace=namespace, field_selector=selector)
                informer.add_handler(self._wake, lambda _, new: self._wake(new), self._wake)
                tasks.create_task(informer.run())
            await informer.wait_synced()
            self._has_records = bool(self._has_records)

    def _wake(self, config_map: Object) -> None:
        if name_of(config_map) == replicas.NAME:
            self._has_records = True
        self._changed.set()

    async def _get_records(self) -> Object | None:
        """Send no request in a cluster that has never had a replicated volume."""
        return None if self._has_records is False else await super()._get_records()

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
        read, marked = await self._get_fences(), -math.inf
        if any(_is_renewable(fence) for fence in self._new_fences(read)):
            marked = await self._replica_renewal.write_mark(self._node_name)
            read = await self._get_fences()
        fences = read.fences
        pods = await self._list_pods() if self._new_fences(read) else []
        if read.requested < self._read_at:
            self._changed.set()  # the guard may have read meanwhile, and adds no fence
            return
        if fences and not self._leases:
            self._guard_due = self._clock() + GUARD_SECONDS
        known = {key: lease.fence.replica for key, lease in self._leases.items()}, self._promises.terms
        self._add_leases(read, pods, marked)
        self._record_fences(read)
        self._promises.follow(self._node_name, read.terms)
        if known != ({key: fence.replica for key, fence in fences.items()}, self._promises.terms):
            self._save()
            self._needs_tick.set()
        self._challenged = {f.challenge: self._challenged.get(f.challenge, self._clock()) for f in fences.values()}
        self.synced.set()
        self._is_readable.set()

    def _new_fences(self, read: Read) -> list[Fence]:
        return [fence for key, fence in read.fences.items() if key not in self._leases]

    def _add_leases(self, read: Read, pods: list[Object], marked: float) -> None:
        """
        Let Pods that run or start continue under a new fence. The federation relies on that only after a report.

        The lease of a replicated volume begins at the time of the mark that was written before the read.
        """
        for fence in self._new_fences(read):
            lease = self._leases[fence.key] = Lease(fence)
            lease.pods = {pod["metadata"]["uid"] for pod in pods if fence.covers(pod)}
            if _is_renewable(fence):
                lease.confirm(marked)
            elif lease.pods & self._admitted or any(map(self._enforcer.has_containers, lease.pods)):
                lease.extend(read.requested)

    async def _list_pods(self) -> list[Object]:
        """Return the node's Pods. A kubelet that has just started may have running containers of unknown Pods."""
        if self.synced.is_set():
            return list(self._pods())
        async with asyncio.timeout(REQUEST_SECONDS):
            listed = await self._client.list(resources.PODS, field_selector=f"spec.nodeName={self._node_name}")
        return list(listed["items"])

    async def _report(self) -> None:
        leases = {lease.fence.term: lease for lease in self._leases.values()}
        is_guarded = (self._is_saved or self._is_known_to_guard()) and self._has_other_run(GUARD_SECONDS)
        if leases and not is_guarded and self._clock() < self._guard_due:
            return
        errors = {term: self._replica_renewal.error(term) for term in leases}
        errors |= {term: renewal.error for term, renewal in self._renewals.items() if term in leases}
        answers = {term: self._answer(lease) for term, lease in leases.items()}
        annotations = {
            name: msgspec.json.encode(values).decode() if values else None
            for name, values in ((ENFORCED, errors), (ANSWERS, answers), (PAUSED, sorted(self._enforcer.paused)))
        }
        annotations[SHORT_LEASES] = "true" if leases else None
        annotations[GUARDED] = "true" if leases and is_guarded else None
        when, reported = self._reported
        if annotations != reported or (leases and self._clock() > when + REPORT_SECONDS):
            async with asyncio.timeout(REQUEST_SECONDS):
                await self._client.patch(resources.NODES, self._node_name, {"metadata": {"annotations": annotations}})
            self._reported = (self._clock(), annotations)

    def _is_known_to_guard(self) -> bool:
        """Return whether the guard has all leases and Pods, as it still does after the disk has become read-only."""
        theirs = {lease.fence.term: lease.pods for lease in (self._other.leases if self._other else ())}
        return all(each.fence.term in theirs and each.pods <= theirs[each.fence.term] for each in self._leases.values())

    def _answer(self, lease: Lease) -> str:
        """Return the challenge if the stand-in's lease, which begins with it, would not outlast this one."""
        challenge = lease.fence.challenge
        asked = self._challenged.get(challenge, self._clock())
        return challenge if lease.is_valid(asked + lease.fence.timers.lease) else ""

    def _uids(self) -> set[str]:
        return {pod["metadata"]["uid"] for pod in self._pods()}


def _is_renewable(fence: Fence) -> bool:
    """Return whether the fence is that of a replicated volume which this node may still use."""
    return fence.replica is not None and not fence.replica.is_revoked
