"""
Decide which nodes to add. Pure.

Pods are packed from the largest to the smallest, and a node is opened only for a Pod that fits nowhere else. A machine
that is already on its way is opened in the same manner, so the next decision repeats the packing and adds nothing.
"""

import hashlib
import math
from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass, field

from cluster.machinery.objects import controller_of
from cluster.node_autoscaler.model import Addition, Notice, Pool
from cluster.node_autoscaler.pods import is_delayed, is_unschedulable, needs_place
from cluster.node_autoscaler.simulation import Simulation
from cluster.node_autoscaler.situation import Situation, time_text
from cluster.node_autoscaler.templates import Template
from cluster.scheduler.node_info import NodeInfo
from cluster.scheduler.plugins import filters, scores
from cluster.scheduler.pod_info import PodInfo
from cluster.scheduler.profile import DEFAULT_PROFILE
from cluster.wording import are, pluralize

_AT_MAXIMUM = "at its maximum size"


def restore_minimums(situation: Situation) -> None:
    """Add nodes to the pools that are below their minimum, in the zones that have the fewest."""
    for pool in situation.pools:
        zones = []
        for zone in pool.zones or ("",):
            if backoff := situation.history.backoff(pool.name, zone, situation.now):
                where, until = f" in {zone}" if zone else "", time_text(backoff.since + backoff.seconds)
                situation.explain(pool, f"Adding no nodes{where} until {until}: {backoff.reason}.")
            else:
                zones.append(zone)
        sizes = Counter(member.zone for member in situation.staying(pool))
        missing = min(pool.minimum - sizes.total(), pool.maximum - len(pool.members))
        for _ in range(missing if zones else 0):
            zone = min(zones, key=sizes.__getitem__)
            sizes[zone] += 1
            reason = f"the pool is below its minimum of {pool.minimum}"
            situation.decision.additions.append(Addition(pool=pool.name, zone=zone, reason=reason))


@dataclass(slots=True, eq=False)
class _Group:
    """The part of a pool that is in one zone."""

    template: Template
    empty_node: NodeInfo
    size: int = 0
    """The number of its Nodes in the simulation."""
    ordered: list[tuple[float, bool]] = field(default_factory=list)
    """For each machine on its way that is not yet in the simulation: since when, and whether a Pod asked for it."""


class ScaleUp:
    def __init__(self, situation: Situation, simulation: Simulation) -> None:
        self._situation, self._simulation = situation, simulation
        self._groups: dict[tuple[str, str], _Group] = {}
        self._sizes = {pool.name: len(pool.members) for pool in situation.pools}
        self._upcoming: dict[str, Pool] = {}
        """The Nodes of the simulation that cannot run Pods yet."""
        self._held_back: Counter[str] = Counter()
        """For each pool, the number of Pods that only its maximum keeps pending."""
        for pool in situation.pools:
            for zone in pool.zones or ("",):
                self._group(pool, zone)
        for addition in situation.decision.additions:
            self._groups[addition.pool, addition.zone].ordered.append((situation.now, False))
            self._sizes[addition.pool] += 1
        required = {member.name for pool in situation.pools for member in situation.staying(pool)[: pool.minimum]}
        for pool, member in situation.all_staying():
            group, node = self._group(pool, member.zone), simulation.state.ready.get(member.name)
            if member.name not in situation.history.starting_since:
                group.size += 1
                simulation.expect_storage(group.template, member.name)
            elif node is not None and any(map(needs_place, node.pods.values())):
                group.size += 1
                simulation.add_node(group.template, member.name)
                self._upcoming[member.name] = pool
            else:
                group.ordered.append((situation.history.starting_since[member.name], member.name not in required))
                simulation.remove_node(member.name)

    def _group(self, pool: Pool, zone: str) -> _Group:
        if (pool.name, zone) not in self._groups:
            template = self._situation.templates.of(pool, zone)
            self._groups[pool.name, zone] = _Group(template, self._simulation.preview(template, f"{pool.name}/{zone}"))
        return self._groups[pool.name, zone]

    def run(self) -> set[str]:
        """Add nodes for the Pods that have none. Return the names of the Nodes that those Pods will use."""
        pods = sorted(self._waiting_pods(), key=_packing_order)
        remaining = Counter(pod.shape for pod in pods)
        awaited: set[str] = set()
        failed: dict[object, dict[str, str]] = {}
        for pod in pods:
            has_claims = pod.shape.has_disks or pod.pod["spec"].get("resourceClaims")
            kind = pod.uid if has_claims else (pod.shape, pod.key.namespace, frozenset(pod.labels.items()))
            outcome = failed.get(kind) or self._simulation.schedule(pod) or self._open_node(pod, remaining[pod.shape])
            remaining[pod.shape] -= 1
            if isinstance(outcome, dict):
                failed[kind] = outcome
                self._report_failure(pod, outcome)
                continue
            awaited.add(outcome)
            if pool := self._upcoming.get(outcome):
                self._notify(pod, "TriggeredScaleUp", f"Pool {pool.name} is adding a node for this Pod.")
        for pool in self._situation.pools:
            if count := self._held_back[pool.name]:
                pending = f"{pluralize(count, 'Pod')} {are(count)} pending"
                self._situation.explain(pool, f"{pending} because the pool is at its maximum of {pool.maximum}.")
        for name in self._upcoming:
            self._simulation.close(name)  # no Pod is evicted for a Node that may never come
        return awaited

    def _waiting_pods(self) -> list[PodInfo]:
        """Return the unschedulable Pods, and those that will be recreated because their Nodes are leaving."""
        simulation = self._simulation
        displaced = (pod for name in sorted(self._situation.leaving) for pod in simulation.remove_node(name))
        pods = [pod for pod in displaced if controller_of(pod.pod)]
        pods += [pod for pod in simulation.unbound if is_unschedulable(pod.pod) and not self._is_delayed(pod)]
        return [pod for pod in pods if needs_place(pod)]

    def _is_delayed(self, pod: PodInfo) -> bool:
        try:
            return is_delayed(pod.pod, self._situation.now)
        except ValueError:
            message = "Ignoring the annotation pod-scale-up-delay, which is not a duration such as 30s."
            self._situation.decision.notices.append(Notice(pod.pod, "InvalidAnnotation", message, "Warning"))
            return False

    def _open_node(self, pod: PodInfo, replicas: int) -> str | dict[str, str]:
        """Place the Pod on a new Node and return its name. Otherwise return the reason of each pool."""
        refusals: dict[str, str] = {}
        limits: dict[str, str] = {}
        suitable = []
        for (pool_name, _), group in self._groups.items():
            # ResourceSlices may provide an extended resource, which only the whole cycle knows.
            if not group.template.slices and (rejected := filters.refusal(pod.shape, group.empty_node)):
                refusals.setdefault(pool_name, ", ".join(rejected.reasons))
            else:
                suitable.append(group)
        has_data = self._simulation.storage.creates_local_volume(pod.pod)
        for group in sorted(suitable, key=lambda group: _rank(group, pod, replicas, has_data=has_data)):
            pool, zone = group.template.pool, group.template.zone
            limit = "" if group.ordered else self._limit(group)
            if limit and pool.name in limits:
                continue
            name = hashlib.sha256(f"{pool.name}/{zone}/{group.size}".encode()).hexdigest()[:32]  # a valid label value
            self._simulation.add_node(group.template, name)
            refusal = self._simulation.refusal(pod, name)
            if refusal or limit:
                self._simulation.remove_node(name)
                (refusals if refusal else limits)[pool.name] = refusal or limit
                continue
            self._simulation.place(pod, name)
            self._upcoming[name] = pool
            group.size += 1
            if group.ordered:
                group.ordered.remove(min(group.ordered))
            else:
                self._sizes[pool.name] += 1
                reason = f"Pod {pod.key} fits no existing node"
                self._situation.decision.additions.append(Addition(pool=pool.name, zone=zone, reason=reason))
            return name
        return refusals | limits

    def _limit(self, group: _Group) -> str:
        """Return why the group may not grow now, or ""."""
        pool, zone = group.template.pool, group.template.zone
        if self._sizes[pool.name] >= pool.maximum:
            return _AT_MAXIMUM
        if zone not in (pool.zones or ("",)):
            return "no longer uses a suitable zone"
        if self._situation.history.backoff(pool.name, zone, self._situation.now):
            return "backing off after a node failed to start"
        if not group.template.has_known_size and any(other is pool for other in self._upcoming.values()):
            return "waiting to learn the size of its first node"
        return ""

    def _report_failure(self, pod: PodInfo, reasons: dict[str, str]) -> None:
        self._held_back.update(pool for pool, reason in reasons.items() if reason == _AT_MAXIMUM)
        listed = "; ".join(f"{pool}: {reason}" for pool, reason in sorted(reasons.items()))
        self._notify(pod, "NotTriggerScaleUp", f"No pool can add a node for this Pod ({listed}).")

    def _notify(self, pod: PodInfo, reason: str, message: str) -> None:
        if not pod.node_name:
            self._situation.decision.notices.append(Notice(pod.pod, reason, message))


def _packing_order(pod: PodInfo) -> tuple[object, ...]:
    """A Pod with affinity comes after the Pods that it may need."""
    requests = pod.shape.requests
    return -pod.priority, bool(pod.shape.affinity), -requests.get("cpu", 0), -requests.get("memory", 0), pod.key


def _rank(group: _Group, pod: PodInfo, replicas: int, *, has_data: bool) -> tuple[float, ...]:
    """Order the groups that a Pod fits. The lowest is the best. A reclaimed spot machine loses local data."""
    template, node = group.template, group.empty_node
    has_unused_devices = bool(template.devices - pod.shape.requests.keys()) or (
        bool(template.slices) and not pod.pod["spec"].get("resourceClaims")
    )
    return (
        has_data and template.pool.spot,
        *min(group.ordered, default=(math.inf, True)),
        -template.pool.priority,
        has_unused_devices,
        scores.untolerated_soft_taints(pod.shape, node),
        -scores.preferred_nodes(pod.shape, node, DEFAULT_PROFILE),
        not template.pool.spot,
        -_use(node, pod.shape.wanted, 1 if pod.shape.anti_affinity or pod.shape.ports else replicas),
        node.allocatable.get("cpu", 0),
        group.size,
    )


def _use(node: NodeInfo, wanted: Sequence[tuple[str, int]], replicas: int) -> float:
    """Return the sum of the shares of the Node's resources that as many replicas as fit would request."""
    wanted = [(name, amount) for name, amount in wanted if node.allocatable.get(name)]
    fitting = [(node.allocatable[name] - node.requested.get(name, 0)) // amount for name, amount in wanted]
    count = min(replicas, node.allocatable.get("pods", 0) - len(node.pods), *fitting)
    return sum(count * amount / node.allocatable[name] for name, amount in wanted)
