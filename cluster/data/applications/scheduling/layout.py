"""
Find a node for all Pods of an application together, with the scheduler's own filters. Pure.

The scheduler places one Pod at a time and never reconsiders. A volume cannot follow its Pod to another node, so the
volumes need a layout in which all Pods fit before the first one is created.
"""

import random
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from itertools import chain

from cluster.api.quota import is_terminal
from cluster.api.storage.claims import class_of_claim, is_shared
from cluster.api.storage.classes import LOCAL_PROVISIONER, binds_late
from cluster.data.applications.workloads import mounted_claims
from cluster.data.errors import BackupError
from cluster.data.kinds import SESSION
from cluster.machinery.objects import Key, Object, is_ready, key_of, labels_of, name_of
from cluster.scheduler.cluster_state import ClusterState
from cluster.scheduler.cycle import Cycle, Unschedulable, fit_message
from cluster.scheduler.plugins.affinity_and_spread import NOT_NEAR, SKEWED
from cluster.scheduler.plugins.filters import UNSCHEDULABLE, Rejection
from cluster.scheduler.pod_info import PodInfo
from cluster.scheduler.volumes.binding import Binding, Supply
from cluster.scheduler.volumes.capacity import Capacities
from cluster.scheduler.volumes.free_volumes import FreeVolumes
from cluster.scheduler.volumes.pod_claims import PodClaims

_MAX_CHECKS = 10_000
"""How often the search may try a Pod on a node after its first dead end."""
_NOT_READY = Rejection("NodeReady", ("node(s) were not ready",), True)
_NO_VOLUME = Rejection("VolumeBinding", ("node(s) do not have the Pod's volumes or room for them",), True)
_GENERATED_LABELS = (
    "pod-template-hash", "controller-revision-hash", "pod-template-generation", "controller-uid", "job-name",
    "batch.kubernetes.io/", "statefulset.kubernetes.io/", "apps.kubernetes.io/",
)  # fmt: skip


@dataclass(frozen=True, slots=True, kw_only=True)
class Site:
    """The objects of a cluster that decide where Pods can run."""

    nodes: Sequence[Object]
    pods: Sequence[Object] = ()
    namespaces: Sequence[Object] = ()


@dataclass(frozen=True, slots=True, kw_only=True)
class Storage:
    """The objects of a cluster that decide where volumes can be."""

    volumes: Sequence[Object] = ()
    classes: Sequence[Object] = ()
    drivers: Sequence[Object] = ()
    capacities: Sequence[Object] = ()


@dataclass(frozen=True, slots=True)
class Layout:
    claim_nodes: Mapping[str, str] = field(default_factory=dict)
    """The node of each claim whose nodes are limited, if a Pod mounts it."""
    obstacle: str = ""
    """Why there is no layout."""


def find_layout(
    site: Site,
    namespace: str,
    pods: Sequence[Object],
    claim_nodes: Mapping[str, Sequence[str]],
    preferred: Mapping[str, str] | None = None,
) -> Layout:
    """
    Place `pods`, which may be manifests from another cluster, in a namespace.

    Each claim in `claim_nodes` must be on one of its nodes, together with all Pods that mount it. Every node can use
    the other claims. A claim is on its `preferred` node if the search finds such a layout first. Raises BackupError.
    """
    return _find(site, {namespace: pods}, claim_nodes, preferred or {})


def why_not_all_fit(site: Site, pods: Mapping[str, Sequence[Object]], first: Sequence[Object] = ()) -> str:
    """
    Return why the Pods of these namespaces could not all be placed, wherever claims are. Raises BackupError.

    The Pods in `first` have namespaces. They take what room they find before the others, as the scheduler would
    place them, and then stand in for those of `pods` with the same names.
    """
    return _find(site, pods, {}, {}, first).obstacle


def can_schedule(site: Site, pods: Sequence[Object], claim_nodes: Mapping[str, Sequence[str]]) -> bool:
    """Return whether these Pods fit the nodes together, while those of the site stay where they are."""
    pending = [_as_pending(pod, key_of(pod).namespace, number) for number, pod in enumerate(pods)]
    site = replace(site, pods=[each for each in site.pods if each["spec"].get("nodeName") and not is_terminal(each)])
    return not _Search(_state_of(site, pending), claim_nodes, {}).run(pending).obstacle


def _find(
    site: Site,
    pods: Mapping[str, Sequence[Object]],
    claim_nodes: Mapping[str, Sequence[str]],
    preferred: Mapping[str, str],
    first: Sequence[Object] = (),
) -> Layout:
    try:
        pending: list[PodInfo] = []
        for namespace, own in pods.items():
            wanted = [_as_pending(pod, namespace, number) for number, pod in enumerate(own)]
            staying, missing = _without_duplicates(site, namespace, wanted)
            site, pending = replace(site, pods=staying), pending + missing
        search = _Search(_state_of(site, pending), claim_nodes, preferred)
        early = (_as_pending(pod, key_of(pod).namespace, -number) for number, pod in enumerate(first, 1))
        placed = {pod.key for pod in early if search.schedule(pod)}
        return search.run([pod for pod in pending if pod.key not in placed])
    except (AttributeError, LookupError, TypeError, ValueError) as error:  # no API server has checked a stored record
        raise BackupError(f"the recorded Pods of the application are invalid: {error!r}") from error


def _state_of(site: Site, pending: Sequence[PodInfo]) -> ClusterState:
    state = ClusterState()
    for each in site.namespaces:
        state.set_namespace(name_of(each), labels_of(each))
    for node in site.nodes:
        state.set_node(node)
    # The scheduler preempts Pods of a lower priority.
    priority = min((pod.priority if _preempts(pod) else -(2**31) for pod in pending), default=0)
    for pod in map(PodInfo.of, site.pods):
        if pod.priority >= priority:
            state.assume(pod, pod.node_name)
    return state


def possible_nodes(site: Site, storage: Storage, claims: Mapping[str, Object]) -> dict[str, list[str]]:
    """Return the nodes that can use each bound claim, or create its volume. Other claims fit every node."""
    state, free, capacities = ClusterState(), FreeVolumes(), Capacities()
    for node in site.nodes:
        state.set_node(node)
    for volume in storage.volumes:
        free.set(volume)
    for capacity in storage.capacities:
        capacities.set(capacity)
    volumes, classes, drivers = (
        {key_of(obj): obj for obj in objects} for objects in (storage.volumes, storage.classes, storage.drivers)
    )
    supply, possible = Supply(volumes.get, classes.get, drivers.get, free, capacities), {}
    for name, claim in claims.items():
        is_bound, storage_class = bool(claim["spec"].get("volumeName")), classes.get(Key("", class_of_claim(claim)), {})
        if not is_bound and not binds_late(storage_class):
            continue
        late = {**claim, "metadata": {"uid": name, **claim["metadata"]}}  # it may not exist yet
        binding = Binding(PodClaims(bound=(claim,)) if is_bound else PodClaims(late=(late,)), supply)
        is_limited = binding.matters if is_bound else storage_class["provisioner"] == LOCAL_PROVISIONER
        if is_limited or not is_shared(claim):
            possible[name] = [node.name for node in state.ready.values() if binding.refusal(node) is None]
    return possible


def _as_pending(pod: Object, namespace: str, number: int) -> PodInfo:
    spec = {name: value for name, value in pod["spec"].items() if name != "nodeName"}
    for kind in ("containers", "initContainers"):
        spec[kind] = [_with_default_requests(container) for container in spec.get(kind) or ()]
    uid = f"pending-{namespace}-{number}"
    metadata = {"name": name_of(pod), "namespace": namespace, "uid": uid, "labels": labels_of(pod)}
    return PodInfo.of({"metadata": metadata, "spec": spec})


def _with_default_requests(container: Object) -> Object:
    """The API server does this for a Pod, but not for a template."""
    resources = container.get("resources") or {}
    requests = (resources.get("limits") or {}) | (resources.get("requests") or {})
    return {**container, "resources": {**resources, "requests": requests}}


def _preempts(pod: PodInfo) -> bool:
    return bool(pod.pod["spec"].get("preemptionPolicy") != "Never")


def _without_duplicates(site: Site, namespace: str, wanted: Sequence[PodInfo]) -> tuple[list[Object], list[PodInfo]]:
    """
    Return the Pods of the cluster that stay, and the wanted ones that do not run there yet.

    A Pod that uses the application's claims is replaced. One with only other claims stays, as another replica of a
    StatefulSet does. One without claims stays too, and stands for a wanted Pod.
    """
    claims = {claim for pod in wanted for claim in mounted_claims(pod.pod).values()}
    ready = {name_of(node) for node in site.nodes if is_ready(node)}
    staying, pending = [], list(wanted)
    for pod in site.pods:
        if not pod["spec"].get("nodeName") or is_terminal(pod) or SESSION in labels_of(pod):
            continue
        if pod["metadata"].get("namespace") == namespace:
            if not claims.isdisjoint(mounted_claims(pod).values()):
                continue
            twin = next((other for other in pending if _is_same_pod(pod, other.pod)), None)
            if twin is not None and not mounted_claims(pod):
                is_leaving = pod["spec"]["nodeName"] not in ready or pod["metadata"].get("deletionTimestamp")
                if is_leaving or mounted_claims(twin.pod):
                    continue
                pending.remove(twin)
        staying.append(pod)
    return staying, pending


def _is_same_pod(pod: Object, other: Object) -> bool:
    labels = _template_labels(pod)
    return name_of(pod) == name_of(other) or (bool(labels) and labels == _template_labels(other))


def _template_labels(pod: Object) -> frozenset[tuple[str, str]]:
    return frozenset(label for label in labels_of(pod).items() if not label[0].startswith(_GENERATED_LABELS))


class _Search:
    """Depth first. Each step places the first Pod that fits a node, and a dead end tries that Pod's next node."""

    def __init__(
        self, state: ClusterState, claim_nodes: Mapping[str, Sequence[str]], preferred: Mapping[str, str]
    ) -> None:
        self._state, self._claim_nodes, self._preferred = state, claim_nodes, preferred
        self._cycle = Cycle(state, rng=random.Random(0))  # noqa: S311  (the same cluster gives the same layout)
        self._chosen: dict[str, str] = {}
        """The node of each claim that a placed Pod mounts."""
        self._placed: Counter[object] = Counter()
        """The number of Pods of each kind on each node. Replicas are of one kind."""
        self._failed: set[object] = set()
        self._kinds: dict[str, object] = {}
        self._checks = 0
        self._dead_end: tuple[int, str] | None = None
        """The one with the fewest Pods left: their number, and the reason."""

    def schedule(self, pod: PodInfo) -> bool:
        """Place a Pod for good on the scheduler's choice of node, and return whether there is one."""
        if node := self._best_node(pod):
            self._state.assume(pod, node)
        return bool(node)

    def run(self, pods: Sequence[PodInfo]) -> Layout:
        remaining = sorted(pods, key=self._urgency)
        users = Counter(claim for pod in pods for claim in self._claims_of(pod))
        for pod in remaining:
            claims = [claim if users[claim] > 1 else tuple(self._claim_nodes[claim]) for claim in self._claims_of(pod)]
            self._kinds[pod.uid] = pod.shape, _template_labels(pod.pod), *claims
            # A Pod that fits no node on its own makes the search pointless, and is the clearest reason.
            if next(self._nodes_for(pod), None) is None and not self._may_fit_later(pod):
                return Layout(obstacle=self._why_not(pod))
        steps: list[Iterator[list[PodInfo]]] = []
        while remaining:
            steps.append(self._placements(remaining))
            while (rest := next(steps[-1], None)) is None:
                steps.pop()
                if not steps or self._checks > _MAX_CHECKS:
                    return Layout(obstacle=self._dead_end[1] if self._dead_end else "")
            remaining = rest
        return Layout(dict(self._chosen))

    def _claims_of(self, pod: PodInfo) -> list[str]:
        return [claim for claim in mounted_claims(pod.pod).values() if claim in self._claim_nodes]

    def _urgency(self, pod: PodInfo) -> tuple[object, ...]:
        """Pods with little choice come first. One that must be near others comes after those."""
        claims, shape = self._claims_of(pod), pod.shape
        choices = min((len(self._claim_nodes[claim]) for claim in claims), default=len(self._state.ready) + 1)
        is_new = not any(claim in self._preferred for claim in claims)
        has_rules = bool(shape.anti_affinity or shape.spreads or shape.node_selector or shape.node_terms)
        size = [shape.requests.get(name, 0) for name in ("memory", "cpu")]
        return choices > 1 and bool(shape.affinity), choices, is_new, not has_rules, -size[0], -size[1], pod.key

    def _placements(self, remaining: Sequence[PodInfo]) -> Iterator[list[PodInfo]]:
        """Place one Pod on each of its nodes in turn, and yield the others."""
        for pod in remaining:
            nodes = self._nodes_for(pod)
            if (first := next(nodes, None)) is None:
                if self._may_fit_later(pod):
                    continue
                break
            new_claims = [claim for claim in self._claims_of(pod) if claim not in self._chosen]
            for node in chain([first], nodes):
                step = Counter[object]([(self._kinds[pod.uid], node)])
                if (result := frozenset((self._placed + step).items())) in self._failed:
                    continue
                self._placed += step
                self._state.assume(pod, node)
                self._chosen |= dict.fromkeys(new_claims, node)
                yield [other for other in remaining if other is not pod]
                self._failed.add(result)
                self._placed -= step
                self._state.remove_pod(pod.uid)
                for claim in new_claims:
                    self._chosen.pop(claim, None)
            return
        if self._dead_end is None or len(remaining) < self._dead_end[0]:
            self._dead_end = len(remaining), self._why_not(pod)

    def _allowed(self, pod: PodInfo) -> list[str]:
        """Return the nodes that the Pod's claims allow."""
        limits = [
            {self._chosen[claim]} if claim in self._chosen else set(self._claim_nodes[claim])
            for claim in self._claims_of(pod)
        ]
        return sorted(set(self._state.ready).intersection(*limits))

    def _nodes_for(self, pod: PodInfo) -> Iterator[str]:
        """Yield the nodes that the Pod fits: those preferred for its claims, the scheduler's choice, and the rest."""
        allowed = self._allowed(pod)
        first = [self._preferred[claim] for claim in self._claims_of(pod) if claim in self._preferred]
        first += [self._best_node(pod)] if len(allowed) > 1 else []
        for node in dict.fromkeys([*(node for node in first if node in allowed), *allowed]):
            if self._refusal(pod, node) is None:
                yield node

    def _best_node(self, pod: PodInfo) -> str:
        try:
            return self._cycle.choose(pod)
        except Unschedulable:
            return ""

    def _refusal(self, pod: PodInfo, node: str) -> Rejection | None:
        self._checks += self._dead_end is not None
        return self._cycle.refusal_on(pod, node) if is_ready(self._state.ready[node].node or {}) else _NOT_READY

    def _may_fit_later(self, pod: PodInfo) -> bool:
        """The scheduler tries a Pod again when another one has been placed."""
        return any(self._refusal(pod, node) in (NOT_NEAR, SKEWED) for node in self._allowed(pod))

    def _why_not(self, pod: PodInfo) -> str:
        allowed, start = self._allowed(pod), f"Pod {pod.key.name} cannot be scheduled"
        refusals = {node: self._refusal(pod, node) if node in allowed else _NO_VOLUME for node in self._state.ready}
        pinned = {claim: nodes[0] for claim in self._claims_of(pod) if len(nodes := self._claim_nodes[claim]) == 1}
        for claim, node in pinned.items():
            if len(set(pinned.values())) > 1:
                return f"{start}: its claims are on different nodes, {', '.join(sorted(set(pinned.values())))}"
            refusal = refusals.get(node)
            known = {None: "does not exist", _NOT_READY: "is not ready", UNSCHEDULABLE: "is cordoned"}
            if refusal is None or refusal in known:
                return f"{start}: node {node}, which has claim {claim}, {known[refusal]}"
            return f"{start} on node {node}, which has claim {claim}: {', '.join(refusal.reasons)}"
        counts = Counter(refusal for refusal in refusals.values() if refusal is not None)
        return f"{start}: {fit_message(len(refusals), counts).rstrip('.')}"
