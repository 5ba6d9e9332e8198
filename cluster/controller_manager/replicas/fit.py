"""Where the Pods of a group could run, and which other Pods are replicas of the same workload."""

from collections.abc import Hashable

from cluster.api import resources
from cluster.api.storage.replicas import is_replicated
from cluster.clock import monotonic
from cluster.controller_manager.context import Context
from cluster.controller_manager.pods import phase
from cluster.controller_manager.replicas.lookout import Lookout
from cluster.controller_manager.volumes.protection import CLAIMS, VOLUMES
from cluster.data.applications.scheduling.expected_pods import reduced
from cluster.data.applications.scheduling.layout import Site, Storage, possible_nodes
from cluster.data.applications.workloads import mounted_claims
from cluster.data.errors import BackupError
from cluster.data.replicas.facts import Peers
from cluster.data.replicas.groups import Group
from cluster.data.standbys.arrangement import arrange, without_drills
from cluster.machinery.labels import selector_of
from cluster.machinery.objects import Key, Object, controller_of, is_being_deleted, is_ready, labels_of, name_of

_BUDGETS = resources.named("poddisruptionbudgets.policy")
_FITTING_SECONDS, _UNFIT_SECONDS = 60.0, 10.0
"""How long an answer is reused while only other Pods change, because the search reads all Pods of the cluster."""


class Fit:
    def __init__(self, context: Context, lookout: Lookout) -> None:
        of, self._lookout = context.informers.of, lookout
        self._nodes, self._pods, self._namespaces = of(resources.NODES), of(resources.PODS), of(resources.NAMESPACES)
        self._claims, self._volumes, self._budgets = of(CLAIMS), of(VOLUMES), of(_BUDGETS)
        self._answers: dict[Hashable, tuple[float, str]] = {}
        """Each with the time until which it is reused."""

    def forget_old(self) -> None:
        now = monotonic()
        self._answers = {question: answer for question, answer in self._answers.items() if now < answer[0]}

    def obstacle(self, group: Group, node: str) -> str:
        """Return why the group's Pods could not run on the node if that had its volumes, or ""."""
        stored = self._nodes.get(Key("", node)) or {"metadata": {}}
        state = is_ready(stored), repr(stored.get("spec")), repr(labels_of(stored))
        question = group.names, tuple(pod["metadata"]["uid"] for pod in group.wanted_pods), node, state
        if question not in self._answers:
            why = self._search(group, node)
            self._answers[question] = monotonic() + (_UNFIT_SECONDS if why else _FITTING_SECONDS), why
        return self._answers[question][1]

    def _search(self, group: Group, node: str) -> str:
        namespace, own = group.key.namespace, set(map(name_of, group.claims.values()))
        site = Site(nodes=self._nodes.list(), pods=self._pods.list(), namespaces=self._namespaces.list())
        names = {name for pod in group.wanted_pods for name in mounted_claims(pod).values()} - own
        claims = {name: claim for name in names if (claim := self._claims.get(Key(namespace, name)))}
        volumes = [self._volumes.get(Key("", claim["spec"].get("volumeName") or "")) for claim in claims.values()]
        pinned = possible_nodes(site, Storage(volumes=list(filter(None, volumes))), claims)
        if name := next((name for name in sorted(pinned) if node not in pinned[name]), ""):
            return f"they also use claim {name}, which is not available there"
        # Of two groups that a new Pod needs together, only one may move, or they would change places.
        movable = (name_of(volume) for volume in volumes if volume and is_replicated(volume))
        if node != group.node and max(movable, default="") > group.names[-1]:
            return "they also use a replicated claim on another node, which moves first"
        pods = list(map(reduced, group.wanted_pods))
        try:
            return arrange(without_drills(site), namespace, pods, pinned | {name: [node] for name in own}).obstacle
        except BackupError as error:
            return str(error)

    def peers(self, group: Group) -> Peers:
        """Return the Pods with other claims that have the controller or a disruption budget of the group's Pods."""
        namespace, own = group.key.namespace, {pod["metadata"]["uid"] for pod in group.pods}
        owners = {owner["uid"] for pod in group.pods if (owner := controller_of(pod)) and owner["kind"] != "Job"}
        selectors = (budget["spec"].get("selector") for budget in self._budgets.list(namespace))
        budgets = [selector_of(selector).matches for selector in selectors if selector]
        budgets = [selects for selects in budgets if any(selects(labels_of(pod)) for pod in group.pods)]

        def is_peer(pod: Object) -> bool:
            is_related = (controller_of(pod) or {}).get("uid") in owners or any(s(labels_of(pod)) for s in budgets)
            if not is_related or pod["metadata"]["uid"] in own or not mounted_claims(pod):
                return False
            node = self._lookout.node(pod["spec"].get("nodeName") or "")
            is_alive = node.name != group.node and node.is_reachable and node.is_ready
            return is_alive and phase(pod) == "Running" and not is_being_deleted(pod)

        running = sorted(filter(is_peer, self._pods.list(namespace)), key=name_of)
        return Peers(ready=tuple(map(name_of, filter(is_ready, running))), running=tuple(map(name_of, running)))
