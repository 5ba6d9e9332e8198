"""
The node lifecycle controller: marks unresponsive Nodes Unknown and taints them, so that their Pods are evicted.

A heartbeat is a change of the Node's Lease or status, timed by the leader's own clock. Conditions become NoSchedule
taints immediately. NoExecute taints for not-ready and unreachable Nodes are rate limited while a zone is partly down,
and suspended while all Nodes are down, because the control plane itself may be partitioned. `taints_for` is pure.
Source: kube-controller-manager, pkg/controller/nodelifecycle.
"""

import asyncio
import datetime
import logging
from collections import Counter
from collections.abc import Awaitable, Mapping, Sequence
from dataclasses import dataclass

from cluster.api import resources
from cluster.api.resources import NODE_LEASE_NAMESPACE
from cluster.api.versions import Gate, enabled
from cluster.clock import monotonic, utc_now
from cluster.controller_manager.context import Context
from cluster.controller_manager.heartbeats import renew_time
from cluster.controller_manager.pod_disruption import patch_pod_status, pod_condition
from cluster.controller_manager.pods import condition
from cluster.machinery.objects import Key, Object, annotations_of, copy_object, is_ready, key_of
from cluster.machinery.status_errors import ApiError, Conflict, NotFound
from cluster.machinery.timestamps import format_time
from cluster.maintenance.cordons import CORDONED_FOR, LEAVING
from cluster.process.supervision import restart_on_error

log = logging.getLogger(__name__)

NOT_READY = "node.kubernetes.io/not-ready"
UNREACHABLE = "node.kubernetes.io/unreachable"
WATCHED = ("Ready", "MemoryPressure", "DiskPressure", "PIDPressure")
EXCLUDED = "node.kubernetes.io/exclude-disruption"
"""Label that excludes a Node from zone health calculations."""
UNHEALTHY_ZONE = 0.55
"""The fraction of unready Nodes at which a zone counts as disrupted."""
LARGE_ZONE = 50
"""In a disrupted zone with at most this many Nodes, eviction stops."""
SECONDARY_RATE = 0.01  # Nodes per second in a disrupted large zone

_CONDITION_TAINTS: Mapping[tuple[str, str], str] = {
    ("Ready", "False"): NOT_READY,
    ("Ready", "Unknown"): UNREACHABLE,
    ("MemoryPressure", "True"): "node.kubernetes.io/memory-pressure",
    ("DiskPressure", "True"): "node.kubernetes.io/disk-pressure",
    ("PIDPressure", "True"): "node.kubernetes.io/pid-pressure",
    ("NetworkUnavailable", "True"): "node.kubernetes.io/network-unavailable",
}
_UNSCHEDULABLE = "node.kubernetes.io/unschedulable"
_MANAGED = frozenset({*_CONDITION_TAINTS.values(), _UNSCHEDULABLE})


def readiness(node: Object) -> str:
    """Return the status of the Ready condition: True, False or Unknown."""
    ready = condition(node, "Ready")
    return str(ready["status"]) if ready is not None else "Unknown"


def no_schedule_keys(node: Object) -> set[str]:
    """Return the keys of the NoSchedule taints that the Node's conditions require."""
    keys = {
        key
        for c in (node.get("status") or {}).get("conditions") or ()
        if (key := _CONDITION_TAINTS.get((c.get("type", ""), c.get("status", "")))) is not None
    }
    if (node.get("spec") or {}).get("unschedulable"):
        keys.add(_UNSCHEDULABLE)
    return keys


def taints_for(node: Object, *, execute: bool | None, now: datetime.datetime) -> list[Object]:
    """
    Return all taints that the Node should have.

    Args:
        execute: Whether an unready Node may be given its NoExecute taint now. An existing taint is kept while
            the Node is unready. None removes the taint, which stops evictions.
    """
    before: Sequence[Object] = (node.get("spec") or {}).get("taints") or ()
    wanted = {(key, "NoSchedule") for key in no_schedule_keys(node)}
    # A Node that has never reported is not tainted until its grace period ends and it becomes Unknown.
    reported = condition(node, "Ready") is not None
    bad = {"False": NOT_READY, "Unknown": UNREACHABLE}.get(readiness(node)) if reported else None
    if bad is not None:
        has_one = any(t["key"] in (NOT_READY, UNREACHABLE) and t["effect"] == "NoExecute" for t in before)
        if execute or (has_one and execute is not None):
            wanted.add((bad, "NoExecute"))
    managed_effects = {(key, "NoSchedule") for key in _MANAGED} | {
        (key, "NoExecute") for key in (NOT_READY, UNREACHABLE)
    }
    kept = [t for t in before if (t["key"], t["effect"]) not in managed_effects or (t["key"], t["effect"]) in wanted]
    present = {(t["key"], t["effect"]) for t in kept}
    stamp = format_time(now)
    return kept + [{"key": key, "effect": effect, "timeAdded": stamp} for key, effect in sorted(wanted - present)]


def unknown_conditions(node: Object, now: datetime.datetime) -> list[Object]:
    """Return the Node's conditions after its heartbeats have timed out."""
    stamp = format_time(now)
    updated = []
    conditions = list((node.get("status") or {}).get("conditions") or ())
    for kind in WATCHED:
        before = next((c for c in conditions if c["type"] == kind), None)
        if before is None:
            updated.append(
                {
                    "type": kind,
                    "status": "Unknown",
                    "reason": "NodeStatusNeverUpdated",
                    "message": "Kubelet never posted node status.",
                    "lastHeartbeatTime": node["metadata"].get("creationTimestamp"),
                    "lastTransitionTime": stamp,
                }
            )
        elif before["status"] != "Unknown":
            updated.append(
                before
                | {
                    "status": "Unknown",
                    "reason": "NodeStatusUnknown",
                    "message": "Kubelet stopped posting node status.",
                    "lastTransitionTime": stamp,
                }
            )
        else:
            updated.append(before)
    return [*(c for c in conditions if c["type"] not in WATCHED), *updated]


@dataclass(slots=True)
class NodeHealth:
    at: float
    """When its grace period began, in `Heartbeats.watched_seconds`."""
    heartbeat: str = ""
    """The time in its status."""
    ever: bool = False
    confirmed: str = ""
    """The renewal time that was last read from the API server instead of the cache."""


class NodeLifecycleController:
    def __init__(self, context: Context) -> None:
        self._client = context.client
        self._settings = context.settings
        self._events = context.events("node-controller")
        self._nodes = context.informers.of(resources.NODES)
        self._heartbeats = context.informers.heartbeats
        self._pods = context.informers.of(resources.PODS)
        self._pods.add_index("by-node", lambda pod: [pod["spec"].get("nodeName") or ""])
        self._health: dict[str, NodeHealth] = {}
        self._may_execute_at: dict[str, float] = {}
        self._all_down = False
        self._unmarked: set[str] = set()
        """Unresponsive Nodes whose Pods may still be marked ready."""
        self._changed = asyncio.Event()
        self._nodes.add_handler(self._wake, self._node_changed)

    def _wake(self, _: Object) -> None:
        self._changed.set()

    def _node_changed(self, old: Object, new: Object) -> None:
        same_spec = old.get("spec") == new.get("spec")
        if not same_spec or readiness(old) != readiness(new) or no_schedule_keys(old) != no_schedule_keys(new):
            self._changed.set()

    async def run(self) -> None:
        await restart_on_error("Node monitoring", self._run)

    async def _run(self) -> None:
        while True:
            await self._monitor_nodes()
            try:
                async with asyncio.timeout(self._settings.node_monitor_period):
                    await self._changed.wait()
                await asyncio.sleep(0.1)  # batch related changes
            except TimeoutError:
                pass
            self._changed.clear()

    async def _monitor_nodes(self) -> None:
        nodes = self._nodes.list()
        names = {node["metadata"]["name"] for node in nodes}
        for name in self._health.keys() - names:
            del self._health[name]
            self._unmarked.discard(name)
            self._record_event(name, "Normal", "RemovingNode", f"Removing Node {name} from Controller")
        for node in nodes:
            await self._guarded(self._check_health(node), node)
        checked = self._nodes.list()
        rates = self._zone_rates(checked)
        if self._all_down and rates is not None:
            log.info("some nodes are ready again: resuming evictions")
            for health in self._health.values():
                health.at = self._heartbeats.watched_seconds()  # the control plane was partitioned
        elif rates is None and not self._all_down:
            log.warning("no node is ready: suspending evictions, because the control plane may be partitioned")
        self._all_down = rates is None
        for node in checked:
            await self._guarded(self._taint(node, rates, monotonic()), node)

    async def _guarded(self, work: Awaitable[None], node: Object) -> None:
        """Await `work`, logging API errors so that one Node cannot block the others."""
        try:
            await work
        except (Conflict, NotFound) as stale:
            log.debug("node %s: %s", node["metadata"]["name"], stale)
        except ApiError as error:
            log.warning("node %s: %s", node["metadata"]["name"], error)

    # --- heartbeats ---

    async def _check_health(self, node: Object) -> None:
        name, now = node["metadata"]["name"], self._heartbeats.watched_seconds()
        health = self._observe_heartbeat(node, now)
        if readiness(node) == "True":
            self._unmarked.discard(name)
        elif name in self._unmarked:
            await self._mark_pods_not_ready(name)
        grace = self._settings.node_monitor_grace_period if health.ever else self._settings.node_startup_grace_period
        if now - health.at <= grace:
            return
        conditions = unknown_conditions(node, utc_now())
        if conditions == list((node.get("status") or {}).get("conditions") or ()):
            return
        if enabled(Gate.NODE_CONTROLLER_LEASE_CIRCUIT_BREAKER) and await self._has_unseen_renewal(name, health):
            health.at, health.ever = now, True
            return
        was_ready = readiness(node) == "True"
        changed = copy_object(node)
        changed.setdefault("status", {})["conditions"] = conditions
        await self._client.update(resources.NODES, changed, subresource="status")
        if was_ready:
            self._events.record(node, "Normal", "NodeNotReady", f"Node {name} status is now: NodeNotReady")
            self._unmarked.add(name)
            await self._mark_pods_not_ready(name)

    async def _has_unseen_renewal(self, name: str, health: NodeHealth) -> bool:
        """Read the Lease from the API server, because the cache may be stale. Raises ApiError."""
        cached = renew_time(self._heartbeats.lease_of(name) or {})
        try:
            lease = await self._client.get(resources.LEASES, name, namespace=NODE_LEASE_NAMESPACE)
        except NotFound:
            return False
        known = ("", cached, health.confirmed)
        health.confirmed = renew_time(lease)
        return health.confirmed not in known

    def _observe_heartbeat(self, node: Object, now: float) -> NodeHealth:
        name = node["metadata"]["name"]
        ready = condition(node, "Ready") or {}
        heartbeat = str(ready.get("lastHeartbeatTime") or "") if ready.get("status") != "Unknown" else ""
        health = self._health.get(name)
        if health is None:
            health = self._health[name] = NodeHealth(now, heartbeat, ever=bool(heartbeat))
            self._record_event(name, "Normal", "RegisteredNode", f"Registered Node {name} in Controller")
            if ready.get("status") == "Unknown":
                self._unmarked.add(name)  # the previous leader may not have marked its Pods
        elif heartbeat and heartbeat != health.heartbeat:
            health.at, health.heartbeat, health.ever = now, heartbeat, True
        if (lease := self._heartbeats.lease_of(name)) and renew_time(lease):
            health.at, health.ever = max(health.at, now - self._heartbeats.of(lease).unheard), True
        return health

    def _record_event(self, name: str, kind: str, reason: str, message: str) -> None:
        node = self._nodes.get(Key("", name)) or {"apiVersion": "v1", "kind": "Node", "metadata": {"name": name}}
        self._events.record(node, kind, reason, f"Node {name} event: {message}")

    async def _mark_pods_not_ready(self, node_name: str) -> None:
        """Mark the Node's Pods not ready, so that Services stop using them. Failures are retried next round."""
        complete = True
        for pod in self._pods.by_index("by-node", node_name):
            if not is_ready(pod):
                continue
            try:
                await patch_pod_status(self._client, pod, {"conditions": [pod_condition(pod, "Ready", "False")]})
            except (NotFound, Conflict):
                continue
            except ApiError as error:
                log.warning("cannot mark pod %s on unreachable node %s as not ready: %s", key_of(pod), node_name, error)
                complete = False
                continue
            self._events.record(pod, "Warning", "NodeNotReady", "Node is not ready")
        if complete:
            self._unmarked.discard(node_name)

    # --- taints --------------------------------------------------------------------------------------------

    def _zone_of(self, node: Object) -> str:
        labels = node["metadata"].get("labels") or {}
        return f"{labels.get('topology.kubernetes.io/region', '')}/{labels.get('topology.kubernetes.io/zone', '')}"

    def _zone_rates(self, nodes: Sequence[Object]) -> dict[str, float] | None:
        """Return the NoExecute taint rate (Nodes per second) by zone, or None while no Node is ready."""
        totals: Counter[str] = Counter()
        bad: Counter[str] = Counter()
        for node in nodes:
            if EXCLUDED in (node["metadata"].get("labels") or {}):
                continue
            zone = self._zone_of(node)
            totals[zone] += 1
            bad[zone] += readiness(node) != "True"
        if totals and bad == totals:
            return None
        rates = {}
        for zone, total in totals.items():
            disrupted = 2 < bad[zone] < total and bad[zone] / total >= UNHEALTHY_ZONE
            rates[zone] = self._settings.node_eviction_rate
            if disrupted:
                rates[zone] = SECONDARY_RATE if total > LARGE_ZONE else 0.0
        return rates

    def _may_execute(self, zone: str, rates: Mapping[str, float], now: float) -> bool:
        rate = rates.get(zone, self._settings.node_eviction_rate)
        if not rate or now < self._may_execute_at.get(zone, 0.0):
            return False
        self._may_execute_at[zone] = now + 1 / rate
        return True

    async def _taint(self, node: Object, rates: Mapping[str, float] | None, now: float) -> None:
        before = list((node.get("spec") or {}).get("taints") or ())
        moment = utc_now()
        wanted = taints_for(node, execute=None if rates is None else False, now=moment)
        if rates is not None:
            with_execute = taints_for(node, execute=True, now=moment)
            if len(with_execute) > len(wanted) and self._may_execute(self._zone_of(node), rates, now):
                wanted = with_execute
        if [(t["key"], t["effect"]) for t in wanted] == [(t["key"], t["effect"]) for t in before]:
            return
        changed = copy_object(node)
        changed.setdefault("spec", {})["taints"] = wanted
        if not changed["spec"].get("unschedulable"):  # a later cordon is a person's, which no update may undo
            for mark in (CORDONED_FOR, LEAVING):
                annotations_of(changed).pop(mark, None)
        await self._client.update(resources.NODES, changed)
