"""A copy of the cluster in which the scheduler's own cycle places Pods, and Nodes come and go. Pure."""

import dataclasses
import random
from collections.abc import Iterator, Sequence
from itertools import islice

from cluster.machinery.objects import Key, Object, controller_of, key_of, labels_of
from cluster.node_autoscaler.node_storage import NodeStorage
from cluster.node_autoscaler.snapshot import Snapshot, is_cordoned, is_ready
from cluster.node_autoscaler.templates import Template
from cluster.scheduler.cluster_state import ClusterState
from cluster.scheduler.cycle import Cycle, Unschedulable
from cluster.scheduler.devices.allocator import CannotAllocate
from cluster.scheduler.devices.dynamic_resources import DynamicResources
from cluster.scheduler.node_info import HOSTNAME_LABEL, NodeInfo
from cluster.scheduler.plugins.claims import Claims
from cluster.scheduler.plugins.filters import fits_labels, refusal, tolerates_node
from cluster.scheduler.pod_info import PodInfo
from cluster.scheduler.profile import FILTERS
from cluster.scheduler.volumes.binding import Supply
from cluster.scheduler.volumes.capacity import Capacities
from cluster.scheduler.volumes.free_volumes import FreeVolumes
from cluster.scheduler.volumes.limits import Attached
from cluster.scheduler.volumes.pod_volumes import Volumes

_FEW_NODES = 16
"""The number of likely Nodes that are filtered one by one, which costs less than a cycle over all Nodes."""


class Simulation:
    def __init__(self, snapshot: Snapshot) -> None:
        self.state = ClusterState()
        self.unbound: list[PodInfo] = []
        """The Pods that have no Node and are not nominated to one."""
        self._room: dict[str, tuple[int, int]] = {}
        """The free CPU and memory of each Node."""
        self._csi_nodes = _by_key(snapshot.csi_nodes)
        self._slices: dict[str, list[Object]] = {}
        for resource_slice in snapshot.resource_slices:
            self._slices.setdefault(resource_slice["spec"].get("nodeName") or "", []).append(resource_slice)
        self._claims = Claims(_by_key(snapshot.resource_claims).get, _by_key(snapshot.device_classes).get)
        self._devices = DynamicResources(self._claims.resource_claim, self._claims.device_class, self._all_slices)
        self._devices.classes_changed(snapshot.device_classes)
        for claim in snapshot.resource_claims:
            self._devices.claim_changed(claim)
        self._capacities, self.storage = Capacities(), NodeStorage(snapshot)
        self._volume_objects = _by_key(snapshot.volumes)
        self._volumes = self._volumes_of(snapshot)
        rng = random.Random(0)  # noqa: S311  (the same cluster gives the same decision)
        self._cycle = Cycle(self.state, claims=self._claims, rng=rng, devices=self._devices, volumes=self._volumes)
        self._load(snapshot)
        self._daemons = list(_daemon_pods(snapshot))

    def _load(self, snapshot: Snapshot) -> None:
        for namespace in snapshot.namespaces:
            self.state.set_namespace(namespace["metadata"]["name"], labels_of(namespace))
        for node in snapshot.nodes:
            self.state.set_node(node if is_ready(node) and not is_cordoned(node) else _closed(node))
        for pod in map(PodInfo.of, snapshot.pods):
            nominated = (pod.pod.get("status") or {}).get("nominatedNodeName") or ""
            if pod.node_name or nominated in self.state.ready:
                self.state.assume(pod, pod.node_name or nominated)
            else:
                self.unbound.append(pod)
        for name in self.state.ready:
            self._measure(name)

    def _volumes_of(self, snapshot: Snapshot) -> Volumes:
        free, capacities = FreeVolumes(), self._capacities
        for volume in snapshot.volumes:
            free.set(volume)
        for capacity in snapshot.capacities:
            capacities.set(capacity)
        claims, volumes, classes = (
            _by_key(snapshot.volume_claims),
            self._volume_objects,
            _by_key(snapshot.storage_classes),
        )
        supply = Supply(volumes.get, classes.get, _by_key(snapshot.csi_drivers).get, free, capacities)
        # A volume that is attached and unused is about to be detached, so it needs no new node.
        attached = Attached(claims.get, volumes.get, classes.get, self._csi_nodes.get, lambda _: ())
        return Volumes(self.state, claims.get, supply, attached)

    def set_volume(self, volume: Object) -> None:
        """Replace a bound volume, as the switch of a replicated claim does."""
        self._volume_objects[key_of(volume)] = volume

    def _all_slices(self) -> list[Object]:
        return [resource_slice for slices in self._slices.values() for resource_slice in slices]

    def _measure(self, name: str) -> None:
        node = self.state.ready[name]
        cpu, memory = (max(node.allocatable.get(key, 0) - node.requested.get(key, 0), 0) for key in ("cpu", "memory"))
        self._room[name] = (cpu, memory)

    # --- Nodes ---

    def preview(self, template: Template, name: str) -> NodeInfo:
        """Return a new Node with the daemon Pods that fit it, without adding it."""
        node = NodeInfo(name)
        node.set_node(template.node(name))
        for selecting, daemon in self._daemons:
            if refusal(selecting.shape, node) is None:
                node.add(dataclasses.replace(daemon, uid=f"{daemon.uid}/{name}"))
        return node

    def add_node(self, template: Template, name: str) -> None:
        """Add a Node, or make one that is still starting look as it will."""
        self.state.set_node(template.node(name))
        running = {(controller_of(pod.pod) or {}).get("uid") for pod in self.state.ready[name].pods.values()}
        for daemon in self.preview(template, name).pods.values():
            if (controller_of(daemon.pod) or {})["uid"] not in running:
                self.state.assume(daemon, name)
        limits = template.observed.volume_limits if template.observed else {}
        drivers = [{"name": driver, "allocatable": {"count": count}} for driver, count in limits.items()]
        self._csi_nodes[Key("", name)] = {"spec": {"drivers": drivers}}
        if template.slices and name not in self._slices:
            self._slices[name] = [
                {"spec": {**spec, "nodeName": name, "pool": {**spec["pool"], "name": f"{name}/{spec['pool']['name']}"}}}
                for spec in template.slices
            ]
            self._devices.slices_changed()
        self.expect_storage(template, name)
        self._measure(name)

    def expect_storage(self, template: Template, name: str) -> None:
        """Give a Node the storage capacity that has not been published for it yet."""
        for storage_class in template.storage.keys() - self.storage.free[name].keys():
            capacity = {
                "metadata": {"name": f"{name}/{storage_class}"},
                "storageClassName": storage_class,
                "nodeTopology": {"matchLabels": {HOSTNAME_LABEL: name}},
                "capacity": str(template.storage[storage_class]),
            }
            self._capacities.set(capacity)

    def remove_node(self, name: str) -> list[PodInfo]:
        """Remove a Node, if it exists, and return the Pods that it had."""
        pods = list(self.state.nodes[name].pods.values()) if name in self.state.nodes else []
        for pod in pods:
            self.state.remove_pod(pod.uid)
        self.state.remove_node(name)
        self._room.pop(name, None)
        return pods

    def restore_node(self, node: Object, pods: Sequence[PodInfo]) -> None:
        """Undo `remove_node`, and take the Pods back from where they were placed since."""
        name = node["metadata"]["name"]
        self.state.set_node(node)
        for pod in pods:
            if other := self.state.remove_pod(pod.uid):
                self._measure(other)
            self.state.assume(pod, name)
        self._measure(name)

    def close(self, name: str) -> None:
        """Let a Node accept no more Pods."""
        if name in self.state.ready and (node := self.state.ready[name].node) is not None:
            self.state.set_node(_closed(node))
            self._measure(name)

    # --- Pods ---

    def refusal(self, pod: PodInfo, name: str) -> str:
        """Return the scheduler's reasons why the Pod does not fit a Node, or "" if it fits."""
        if rejected := self._cycle.refusal_on(pod, name):
            return ", ".join(rejected.reasons)
        if not self._devices.concerns(pod):
            return ""
        if (unmet := self._claims.unmet(pod, FILTERS)) and unmet.reason:
            return unmet.reason
        try:
            rejected = self._devices.veto(pod)(self.state.ready[name], ())
        except CannotAllocate as error:
            return str(error)
        return ", ".join(rejected.reasons) if rejected else ""

    def schedule(self, pod: PodInfo) -> str:
        """Place the Pod on a Node and return its name, or "" if none fits."""
        shape, nodes = pod.shape, self.state.ready
        cpu, memory = shape.requests.get("cpu", 0), shape.requests.get("memory", 0)
        with_room = (nodes[name] for name, room in self._room.items() if room[0] >= cpu and room[1] >= memory)
        likely = (n.name for n in with_room if fits_labels(shape, n.name, n.labels) and tolerates_node(shape, n))
        name = next((name for name in islice(likely, _FEW_NODES) if not self.refusal(pod, name)), "")
        if not name and any(likely):
            try:
                name = self._cycle.choose(pod)
            except Unschedulable:
                return ""
        if name:
            self.place(pod, name)
        return name

    def place(self, pod: PodInfo, name: str) -> None:
        """Place the Pod on a Node that it fits."""
        if self._devices.concerns(pod):
            self._devices.reserve(pod, self.state.ready[name])
        if pod.shape.has_disks:
            self._volumes.reserve(pod, self.state.ready[name])
        self.state.assume(pod, name)
        self._measure(name)


def _by_key(objects: Sequence[Object]) -> dict[Key, Object]:
    return {key_of(obj): obj for obj in objects}


def _closed(node: Object) -> Object:
    """Return the Node without room for any Pod, whatever the Pod tolerates."""
    return {**node, "status": {"allocatable": {"pods": "0"}}}


def _daemon_pods(snapshot: Snapshot) -> Iterator[tuple[PodInfo, PodInfo]]:
    """
    Yield two Pods for each DaemonSet: one that selects its Nodes, and one that has its size.

    The second is a real Pod if there is one, because admission may add requests and containers.
    """
    real = {
        ((controller_of(pod) or {}).get("uid"), generation): pod
        for pod in snapshot.pods
        if (generation := labels_of(pod).get("pod-template-generation"))
    }
    for daemon_set in snapshot.daemon_sets:
        metadata, template = daemon_set["metadata"], daemon_set["spec"]["template"]
        if metadata.get("deletionTimestamp") or template["spec"].get("nodeName"):
            continue
        pod_metadata = {
            **{key: metadata[key] for key in ("name", "namespace", "uid")},
            "labels": labels_of(template),
            "ownerReferences": [{"kind": "DaemonSet", "uid": metadata["uid"], "controller": True}],
        }
        spec = dict(template["spec"])
        for kind in ("containers", "initContainers"):
            spec[kind] = [_with_default_requests(container) for container in spec.get(kind) or ()]
        selecting = PodInfo.of({"metadata": pod_metadata, "spec": spec})
        generation = (metadata.get("annotations") or {}).get("deprecated.daemonset.template.generation", "")
        sample = real.get((metadata["uid"], generation))
        yield selecting, PodInfo.of({"metadata": pod_metadata, "spec": sample["spec"]}) if sample else selecting


def _with_default_requests(container: Object) -> Object:
    resources = container.get("resources") or {}
    requests = {**(resources.get("limits") or {}), **(resources.get("requests") or {})}
    return {**container, "resources": {**resources, "requests": requests}}
