"""The Pods that use the claims of a group, or would, and the other replicas of their workloads."""

from collections.abc import Hashable, Iterable
from functools import partial

from cluster.api import resources
from cluster.client.informer import Index
from cluster.controller_manager.context import Context
from cluster.controller_manager.pods import phase
from cluster.controller_manager.replicas.lookout import Lookout
from cluster.data.applications.scheduling.successors import Admission, Successors, claim_patterns, successors_of
from cluster.data.applications.workloads import mounted_claims
from cluster.data.kinds import WORKLOADS
from cluster.data.replicas.facts import Peers
from cluster.data.replicas.groups import Group
from cluster.machinery.labels import selector_of
from cluster.machinery.objects import Key, Object, controller_of, is_being_deleted, is_ready, key_of, labels_of, name_of

_NONE = Successors(is_idle=True)


class Users:
    """Call `follow` before each round of decisions."""

    def __init__(self, context: Context, lookout: Lookout) -> None:
        of, named, self._lookout = context.informers.of, resources.named, lookout
        self._pods, self._budgets = of(resources.PODS), of(named("poddisruptionbudgets.policy"))
        self._admission = Admission(
            runtime_class=of(named("runtimeclasses.node.k8s.io")).get,
            priority_classes=of(named("priorityclasses.scheduling.k8s.io")).list,
            limit_ranges=of(named("limitranges")).list,
        )
        self._workloads = Index(lambda obj: [f"{key_of(obj).namespace}/{each}" for each in claim_patterns(obj)])
        for informer in map(of, WORKLOADS):
            informer.add_handler(partial(self._replace, None), self._replace, partial(self._replace, new=None))
        self._successors: dict[tuple[str, ...], tuple[Hashable, Successors]] = {}
        """Those of each group, with the versions of the objects from which they come."""

    def _replace(self, old: Object | None, new: Object | None) -> None:
        if old is not None:
            self._workloads.replace(Key("", old["metadata"]["uid"]), old, None)
        if new is not None:
            self._workloads.replace(Key("", new["metadata"]["uid"]), None, new)

    def follow(self, groups: Iterable[Group]) -> None:
        known, self._successors = self._successors, {}
        for group in groups:
            namespace, claims = group.key.namespace, list(map(name_of, group.claims.values()))
            patterns = {*claims, *(claim.rstrip("0123456789") for claim in claims)}
            found = (each for pattern in patterns for each in self._workloads.get(f"{namespace}/{pattern}"))
            workloads = list({each["metadata"]["uid"]: each for each in found if not is_being_deleted(each)}.values())
            pods = group.wanted_pods
            versions = frozenset(each["metadata"]["resourceVersion"] for each in (*pods, *workloads))
            if (entry := known.get(group.names)) is None or entry[0] != versions:
                found_now = successors_of(claims, pods, workloads, self._admission)
                entry = versions, entry[1] if entry and entry[1] == found_now else found_now
            self._successors[group.names] = entry

    def successors(self, group: Group) -> Successors:
        """The result stays the same object until it changes."""
        return self._successors.get(group.names, (None, _NONE))[1]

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
