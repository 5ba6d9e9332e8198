"""Whether several applications could start on one node, one after the other, by the scheduler's own filters. Pure."""

import itertools
from collections.abc import Collection, Iterable, Sequence
from dataclasses import dataclass

from cluster.data.applications.scheduling.layout import Site
from cluster.machinery.objects import Key, Object, is_ready, key_of, labels_of, name_of
from cluster.scheduler.cluster_state import ClusterState
from cluster.scheduler.cycle import Cycle
from cluster.scheduler.devices.allocator import CannotAllocate
from cluster.scheduler.devices.dynamic_resources import DynamicResources
from cluster.scheduler.pod_info import PodInfo

_WITHOUT_SCHEDULER = {"operator": "Exists", "effect": "NoSchedule"}
"""A Pod with a `nodeName` ignores cordons and such taints."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Devices:
    """The objects of dynamic resource allocation."""

    claims: Sequence[Object] = ()
    templates: Sequence[Object] = ()
    classes: Sequence[Object] = ()
    slices: Sequence[Object] = ()


class NodeTrial:
    """The node keeps the Pods of each successful `admit`. Their claims are taken to be available there."""

    def __init__(self, site: Site, node: str, devices: Devices, replaced: Collection[str]) -> None:
        """The site has only Pods that are bound. Those whose UIDs are `replaced` have gone, and freed their devices."""
        self._node, self._state, self._numbers = node, ClusterState(), itertools.count()
        for namespace in site.namespaces:
            self._state.set_namespace(name_of(namespace), labels_of(namespace))
        for each in site.nodes:
            self._state.set_node(each)
        for pod in (PodInfo.of(pod) for pod in site.pods if pod["metadata"]["uid"] not in replaced):
            self._state.assume(pod, pod.node_name)
        self._claims = {key_of(claim): _without_users(claim, replaced) for claim in devices.claims}
        self._templates, classes = ({key_of(obj): obj for obj in own} for own in (devices.templates, devices.classes))
        self._allocated: set[Key] = set()
        self._devices = DynamicResources(self._claims.get, classes.get, lambda: devices.slices)
        self._devices.classes_changed(devices.classes)
        for claim in self._claims.values():
            self._devices.claim_changed(claim)
        self._cycle = Cycle(self._state, devices=self._devices)

    def admit(self, pods: Iterable[Object]) -> str:
        """Add all these Pods and return "", or add none and return why one does not fit."""
        if (node := self._state.ready.get(self._node)) is None or not is_ready(node.node or {}):
            return "it is not ready"
        waiting, placed, allocated = list(map(self._as_pending, pods)), list[PodInfo](), set(self._allocated)
        while waiting:  # a Pod may need to be near one that comes after it
            refusals = {pod: self._place(pod) for pod in waiting}
            placed += [pod for pod, why in refusals.items() if not why]
            if all(refusals.values()):
                for pod in placed:
                    self._state.remove_pod(pod.uid)
                    self._devices.forget(pod)
                self._allocated = allocated
                return refusals[waiting[0]]
            waiting = [pod for pod, why in refusals.items() if why]
        return ""

    def _as_pending(self, pod: Object) -> PodInfo:
        spec, uid, (namespace, _) = dict(pod["spec"]), f"pending-{next(self._numbers)}", key_of(pod)
        if spec.get("nodeName"):
            spec["tolerations"] = [*(spec.get("tolerations") or ()), _WITHOUT_SCHEDULER]
        spec["resourceClaims"] = []
        for entry in pod["spec"].get("resourceClaims") or ():
            name = entry.get("resourceClaimName") or f"{uid}/{entry['name']}"
            if template := self._templates.get(Key(namespace, entry.get("resourceClaimTemplateName") or "")):
                metadata = {"name": name, "namespace": namespace, "uid": name}
                self._claims[Key(namespace, name)] = {"metadata": metadata, "spec": template["spec"]["spec"]}
            spec["resourceClaims"].append({"name": entry["name"], "resourceClaimName": name})
        return PodInfo.of({"metadata": pod["metadata"] | {"uid": uid}, "spec": spec})

    def _place(self, pod: PodInfo) -> str:
        if pod.node_name not in ("", self._node):
            return f"the template of Pod {pod.key.name} has the nodeName {pod.node_name}"
        if why := self._refusal(pod) or self._allocate(pod):
            return f"Pod {pod.key.name} cannot be scheduled: {why}"
        self._state.assume(pod, self._node)
        return ""

    def _refusal(self, pod: PodInfo) -> str:
        """The scheduler preempts only as many Pods as it must, so later Pods cannot count on their room."""
        preempts = not pod.node_name and pod.pod["spec"].get("preemptionPolicy") != "Never"
        present = self._state.ready[self._node].pods.values()
        victims = [other for other in present if preempts and other.priority < pod.priority]
        if (refusal := self._cycle.refusal_on(pod, self._node)) is not None and victims:
            for victim in victims:
                self._state.remove_pod(victim.uid)
            refusal = self._cycle.refusal_on(pod, self._node)
            for victim in victims:
                self._state.assume(victim, self._node)
        return ", ".join(refusal.reasons) if refusal else ""

    def _allocate(self, pod: PodInfo) -> str:
        spec = pod.pod["spec"]
        keys = [(Key(pod.key.namespace, each["resourceClaimName"]), each) for each in spec["resourceClaims"]]
        if missing := next((each for key, each in keys if key not in self._claims), None):
            return f"the ResourceClaim or the template for {missing['name']} does not exist"
        spec["resourceClaims"] = [each for key, each in keys if key not in self._allocated]
        try:
            if self._devices.concerns(pod):
                self._devices.reserve(pod, self._state.ready[self._node])
        except CannotAllocate as error:
            return str(error)
        self._allocated.update(key for key, _ in keys)
        return ""


def _without_users(claim: Object, pods: Collection[str]) -> Object:
    users = (claim.get("status") or {}).get("reservedFor") or ()
    return claim | {"status": {}} if users and all(user.get("uid") in pods for user in users) else claim
