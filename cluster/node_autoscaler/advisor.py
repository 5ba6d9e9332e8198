"""Watch a cluster, make decisions about its pools, and record them as Events. The caller acts on them."""

import asyncio
import contextlib
import dataclasses
from collections.abc import Sequence

from cluster.api import resources
from cluster.client.events import EVENT_TTL, QUEUE_LENGTH, EventRecorder
from cluster.client.informer import Informer
from cluster.client.rest import ApiClient
from cluster.clock import monotonic, unix_time
from cluster.machinery.objects import Object
from cluster.machinery.status_errors import ApiError, ServiceUnavailable
from cluster.maintenance.replicas import read_records
from cluster.node_autoscaler.decision import decide
from cluster.node_autoscaler.history import History
from cluster.node_autoscaler.model import Decision, Notice, Policy, Pool
from cluster.node_autoscaler.pods import is_unschedulable
from cluster.node_autoscaler.snapshot import Snapshot, is_ready
from cluster.node_autoscaler.volume_snapshots import list_contents
from cluster.scheduler.watches import Watches
from cluster.waiting import Wait

BATCH_SECONDS = 1.0
"""The wait after a change, so that one decision covers the Pods that were created together."""
RECONNECT_SECONDS = 5.0
"""The wait for watches that are being renewed."""
_DEFAULT_POLICY = Policy()
_READ_EACH_TIME = ("snapshot_contents", "replica_records")


class Advisor:
    """Start `run()` in a task, and call `decide` after each `wait_for_change`."""

    def __init__(self, client: ApiClient, history: History | None = None) -> None:
        self.history = history or History()
        self._client = client
        watches = Watches(client)
        available = {**vars(watches), "daemon_sets": Informer(client, resources.named("daemonsets.apps"))}
        watched = [field.name for field in dataclasses.fields(Snapshot) if field.name not in _READ_EACH_TIME]
        self._informers: dict[str, Informer] = {name: available[name] for name in watched}
        self._events = EventRecorder(client, "node-autoscaler")
        self._recorded: dict[tuple[str, str], float] = {}
        """When each current notice was recorded, by the UID of its subject and its message."""
        self._changed = asyncio.Event()
        watches.pods.add_handler(lambda pod: self._pod_changed(None, pod), self._pod_changed)
        watches.nodes.add_handler(None, self._node_changed, lambda _: self._changed.set())

    async def run(self) -> None:
        """Watch the cluster and send Events until cancelled."""
        async with asyncio.TaskGroup() as tasks:
            for name, informer in self._informers.items():
                tasks.create_task(informer.run(), name=f"informer of {name}")
            tasks.create_task(self._events.run(), name="events")

    async def wait_synced(self) -> None:
        for informer in self._informers.values():
            await informer.wait_synced()

    async def wait_for_change(self, timeout: float) -> None:  # noqa: ASYNC109  (the timeout is not an error)
        """Wait until a Pod becomes unschedulable or a Node's readiness changes, but at most `timeout` seconds."""
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(timeout):
                await self._changed.wait()
                await asyncio.sleep(BATCH_SECONDS)
        self._changed.clear()

    async def decide(self, pools: Sequence[Pool], policy: Policy = _DEFAULT_POLICY) -> Decision:
        """Return the changes that are due. Raises ApiError if the cluster's current state is not known."""
        try:
            await self._check_connection()
            # A claim outlives the creation of its snapshot's content, so reading the claims first misses neither.
            cached = {name: informer.list() for name, informer in self._informers.items()}
            contents, records = await list_contents(self._client), await read_records(self._client)
            snapshot = Snapshot(**cached, snapshot_contents=contents, replica_records=records)
        except ApiError:
            self.history.not_ready_since.clear()
            self.history.unneeded_since.clear()
            raise
        decision = decide(snapshot, pools, self.history, policy, unix_time())
        self._record(decision.notices)
        return decision

    def join_failed(self, pool: str, zone: str, reason: str, policy: Policy = _DEFAULT_POLICY) -> None:
        """Back off after a machine could not be added in this zone."""
        self.history.back_off(pool, zone, reason, policy, unix_time())

    def removal_failed(self, member: str) -> None:
        """Start a member's waiting time again after it could not be removed."""
        self.history.unneeded_since.pop(member, None)
        self.history.not_ready_since.pop(member, None)

    async def _check_connection(self) -> None:
        await self._client.list(resources.NODES, limit=1, metadata_only=True)
        wait = Wait(RECONNECT_SECONDS, 0.1)
        while stale := [informer.resource for informer in self._informers.values() if not informer.is_watching]:
            if not await wait.pause():
                raise ServiceUnavailable(f"cannot watch {stale[0].qualified}")

    def _record(self, notices: Sequence[Notice]) -> None:
        """Record each notice once, and again before its Event expires. A large number takes several decisions."""
        previous, self._recorded = self._recorded, {}
        now, allowance = monotonic(), QUEUE_LENGTH // 2
        for notice in sorted(notices, key=lambda notice: notice.reason == "NotTriggerScaleUp"):
            key = (notice.subject["metadata"]["uid"], notice.message)
            if key in previous and now - previous[key] < EVENT_TTL / 2:
                self._recorded[key] = previous[key]
            elif allowance:
                allowance -= 1
                self._recorded[key] = now
                self._events.record(notice.subject, notice.type, notice.reason, notice.message)

    def _pod_changed(self, old: Object | None, new: Object) -> None:
        if is_unschedulable(new) and not (old and is_unschedulable(old)):
            self._changed.set()

    def _node_changed(self, old: Object, new: Object) -> None:
        if is_ready(old) != is_ready(new):
            self._changed.set()
