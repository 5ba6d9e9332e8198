"""
Whether the Pods of a group could run on a node. The choice of a replica, the condition and each move use this answer.

All groups of a node lose it together. So those with the same replica's node get its room in turn, by their priority.
"""

from collections import defaultdict
from collections.abc import Hashable, Iterable, Sequence
from typing import NamedTuple

from cluster.api import resources
from cluster.api.quota import is_terminal
from cluster.api.storage.claims import class_of_claim
from cluster.api.storage.classes import STORAGE_CLASSES
from cluster.api.storage.replicas import is_replicated
from cluster.clock import monotonic
from cluster.controller_manager.context import Context
from cluster.controller_manager.devices.resource_claim import RESOURCE_CLAIMS, TEMPLATES
from cluster.controller_manager.devices.taint_eviction import RESOURCE_SLICES
from cluster.controller_manager.replicas.users import Users
from cluster.controller_manager.volumes.protection import CLAIMS, VOLUMES
from cluster.data.applications.scheduling.layout import Site, Storage, possible_nodes
from cluster.data.applications.scheduling.one_node import Devices, NodeTrial
from cluster.data.applications.scheduling.successors import Successors
from cluster.data.applications.workloads import ephemeral_claims, mounted_claims
from cluster.data.kinds import SESSION
from cluster.data.replicas.departures import without_silent_taint
from cluster.data.replicas.groups import Group
from cluster.data.standbys.arrangement import without_drills
from cluster.machinery.objects import Key, Object, is_ready, key_of, labels_of, name_of

_DEVICE_CLASSES = resources.named("deviceclasses.resource.k8s.io")
_FITTING_SECONDS, _UNFIT_SECONDS = 60.0, 10.0
"""How long an answer is reused while the node and its Pods stay the same, because a trial reads the whole cluster."""
_CROWDED = ". The Pods of other replicated claims would take that room first"


class _Answers(NamedTuple):
    until: float
    obstacles: dict[tuple[str, ...], str]
    """By the names of each group."""
    asked: Sequence[Successors]
    """The question has their identities, which stay unique while they are kept here."""


class Fit:
    """Call `follow` before each round of decisions, and after that of `users`."""

    def __init__(self, context: Context, users: Users) -> None:
        of, self._users = context.informers.of, users
        self._nodes, self._pods, self._namespaces = of(resources.NODES), of(resources.PODS), of(resources.NAMESPACES)
        self._claims, self._volumes, self._classes = of(CLAIMS), of(VOLUMES), of(STORAGE_CLASSES)
        self._devices = [of(kind) for kind in (RESOURCE_CLAIMS, TEMPLATES, _DEVICE_CLASSES, RESOURCE_SLICES)]
        self._pods.add_index("by-node", lambda pod: [pod["spec"].get("nodeName") or ""])
        self._answers: dict[Hashable, _Answers] = {}
        self._starting: dict[str, list[Group]] = {}
        """By node, the groups whose Pods have yet to be scheduled there."""
        self._queues: dict[tuple[str, str], list[Group]] = {}
        """By their node and that of their replica."""
        self._round: dict[Hashable, dict[tuple[str, ...], str]] = {}

    def follow(self, groups: Iterable[Group]) -> None:
        now, self._round = monotonic(), {}
        self._answers = {question: answers for question, answers in self._answers.items() if now < answers.until}
        self._starting, self._queues = defaultdict(list), defaultdict(list)
        for group in sorted(groups, key=self._turn):
            self._queues[group.node, group.replica].append(group)
            is_placed = any(pod["spec"].get("nodeName") == group.node for pod in group.pods)
            if not (is_placed or self._users.successors(group).is_idle):
                self._starting[group.node].append(group)

    def _turn(self, group: Group) -> tuple[object, ...]:
        """It must not change when a node dies, or another group would get the room than the conditions have said."""
        needed, _, is_idle = self._users.successors(group)
        return is_idle, -max((pod["spec"].get("priority") or 0 for pod in needed), default=0), group.key

    def obstacle(self, group: Group, node: str) -> str:
        """Return why the group's Pods could not run on the node if that had its volumes, or ""."""
        if node != group.node and not self.may_store(group, node):
            return "the allowedTopologies of the StorageClass exclude it"
        host = self._nodes.get(Key("", group.node)) or {}
        leaves_alone = _is_open(host) and not any(pod["spec"].get("nodeName") for pod in group.pods) and group.pods
        source = "" if node == group.node or leaves_alone else group.node
        if (source, node) not in self._round or group.names not in self._round[source, node]:
            queue = [*self._starting.get(node, ()), *self._queues.get((source, node), ())]
            if not any(each.names == group.names for each in queue):
                return self._ask([*queue, group], node)[group.names]
            self._round[source, node] = self._ask(queue, node)
        return self._round[source, node][group.names]

    def suits_all(self, group: Group, node: str) -> bool:
        """Return whether the Pods that are not needed now could run there too. Without any, only the replica does."""
        needed, others, _ = self._users.successors(group)
        if not needed:
            return node == group.replica
        return not (others and self._ask([group], node, of_others=True)[group.names])

    def may_store(self, group: Group, node: str) -> bool:
        """Return whether the StorageClasses of the claims allow volumes on the node."""
        classes = (self._classes.get(Key("", class_of_claim(claim))) for claim in group.claims.values())
        limited = {
            name_of(each): _new_claim(name_of(each)) for each in classes if each and each.get("allowedTopologies")
        }
        return not (limited and self._unavailable(limited, (), node))

    def _unavailable(self, claims: dict[str, Object], volumes: Sequence[Object], node: str) -> str:
        """Return the name of a claim that the node can neither use nor create."""
        site = Site(nodes=list(filter(None, [self._nodes.get(Key("", node))])))
        storage = Storage(volumes=volumes, classes=self._classes.list())
        return min((name for name, nodes in possible_nodes(site, storage, claims).items() if not nodes), default="")

    def _ask(self, queue: Sequence[Group], node: str, *, of_others: bool = False) -> dict[tuple[str, ...], str]:
        stored = self._nodes.get(Key("", node)) or {"metadata": {}}
        state = is_ready(stored), stored.get("spec"), labels_of(stored), stored.get("status", {}).get("allocatable")
        present = frozenset(pod["metadata"]["uid"] for pod in self._pods.by_index("by-node", node) if _takes_room(pod))
        asked = list(map(self._users.successors, queue))
        question = tuple((each.names, each.node) for each in queue), tuple(map(id, asked)), of_others, node
        if (key := (question, repr(state), present)) not in self._answers:
            obstacles = self._try(queue, [each.others if of_others else each.needed for each in asked], node)
            seconds = _UNFIT_SECONDS if any(obstacles.values()) else _FITTING_SECONDS
            self._answers[key] = _Answers(monotonic() + seconds, obstacles, asked)
        return self._answers[key].obstacles

    def _try(self, queue: Sequence[Group], pods: Sequence[Sequence[Object]], node: str) -> dict[tuple[str, ...], str]:
        wanted = [pod for own in pods for pod in own]
        site = Site(
            nodes=list(map(without_silent_taint, self._nodes.list())),
            pods=_relevant(self._pods.list(), wanted, node),
            namespaces=self._namespaces.list(),
        )
        claims, templates, classes, slices = (informer.list() for informer in self._devices)
        devices = Devices(claims=claims, templates=templates, classes=classes, slices=slices)
        replaced = {pod["metadata"]["uid"] for group in queue for pod in group.pods}
        together, obstacles = NodeTrial(without_drills(site), node, devices, replaced), {}
        alone: NodeTrial | None = None
        for group, own in zip(queue, pods, strict=True):
            why = self._other_claims(group, own, node)
            if not why and (why := together.admit(own)) and len(queue) > 1:
                alone = alone or NodeTrial(without_drills(site), node, devices, replaced)
                if not alone.admit(own):
                    why, alone = why + _CROWDED, None
            obstacles[group.names] = why
        return obstacles

    def _other_claims(self, group: Group, pods: Sequence[Object], node: str) -> str:
        names = {name for pod in pods for name in mounted_claims(pod).values()}
        names -= set(map(name_of, group.claims.values()))
        claims = {name: claim for name in names if (claim := self._claims.get(Key(group.key.namespace, name)))}
        for pod in pods:
            for volume, template in ephemeral_claims({**pod, "apiVersion": "v1", "kind": "Pod"}).items():
                claims[f"{name_of(pod)}-{volume}"] = _new_claim(class_of_claim({"metadata": {}, **template}))
        if claims and (name := self._unavailable(claims, self._volumes.list(), node)):
            return f"they also use claim {name}, which is not available there"
        # Of two groups that a new Pod needs together, only one may move, or they would change places.
        volumes = (self._volumes.get(Key("", claim["spec"].get("volumeName") or "")) for claim in claims.values())
        movable = (name_of(volume) for volume in volumes if volume and is_replicated(volume))
        if node != group.node and max(movable, default="") > group.names[-1]:
            return "they also use a replicated claim on another node, which moves first"
        return ""


def _new_claim(storage_class: str) -> Object:
    spec = {"storageClassName": storage_class, "accessModes": ["ReadWriteOnce"]}
    return {"metadata": {"name": storage_class}, "spec": spec | {"resources": {"requests": {"storage": "1"}}}}


def _is_open(node: Object) -> bool:
    """Return whether the node takes new Pods, so that its other groups have no reason to leave."""
    return is_ready(node) and not node["spec"].get("unschedulable") and without_silent_taint(node) is node


def _takes_room(pod: Object) -> bool:
    return bool(pod["spec"].get("nodeName")) and not is_terminal(pod) and SESSION not in labels_of(pod)


def _relevant(pods: Iterable[Object], wanted: Sequence[Object], node: str) -> list[Object]:
    """Leave out the Pods of other nodes that no rule can concern, because reading them takes most of the time."""

    def has_rules(pod: Object) -> bool:
        return bool((pod["spec"].get("affinity") or {}).keys() & {"podAffinity", "podAntiAffinity"})

    spread = {key_of(pod).namespace for pod in wanted if pod["spec"].get("topologySpreadConstraints")}
    needs_all = any(map(has_rules, wanted))
    return [
        pod
        for pod in filter(_takes_room, pods)
        if needs_all or pod["spec"]["nodeName"] == node or has_rules(pod) or key_of(pod).namespace in spread
    ]
