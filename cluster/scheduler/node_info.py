"""
A Node and the totals of its Pods. Pure.

Totals are updated incrementally and never recomputed, which keeps the cycle fast with a thousand Nodes.
"""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field

from cluster.machinery.objects import Object
from cluster.scheduler.pod_info import HostPort, PodInfo
from cluster.scheduler.requests import Requests, amounts

REGION_LABEL = "topology.kubernetes.io/region"
ZONE_LABEL = "topology.kubernetes.io/zone"
HOSTNAME_LABEL = "kubernetes.io/hostname"
UNSCHEDULABLE_TAINT: Object = {"key": "node.kubernetes.io/unschedulable", "effect": "NoSchedule"}


@dataclass(slots=True, eq=False)
class NodeInfo:
    name: str
    node: Object | None = None
    """None if Pods are bound to an unknown Node, which then accepts no more Pods."""
    labels: Mapping[str, str] = field(default_factory=dict)
    allocatable: Requests = field(default_factory=dict)
    taints: tuple[Object, ...] = ()
    unschedulable: bool = False
    images: dict[str, int] = field(default_factory=dict)
    """Bytes by image name."""
    requested: Requests = field(default_factory=dict)
    counted_cpu: int = 0
    counted_memory: int = 0
    pods: dict[str, PodInfo] = field(default_factory=dict)
    """Pods by UID."""
    with_ports: dict[str, PodInfo] = field(default_factory=dict)
    with_disks: dict[str, PodInfo] = field(default_factory=dict)

    @property
    def zone(self) -> tuple[str, str]:
        return self.labels.get(REGION_LABEL, ""), self.labels.get(ZONE_LABEL, "")

    def set_node(self, node: Object) -> None:
        metadata, spec, status = node["metadata"], node.get("spec") or {}, node.get("status") or {}
        self.node = node
        self.labels = metadata.get("labels") or {}
        self.allocatable = amounts(status.get("allocatable") or status.get("capacity"))
        self.taints = tuple(spec.get("taints") or ())
        self.unschedulable = bool(spec.get("unschedulable"))
        self.images = {
            name: int(image.get("sizeBytes") or 0)
            for image in status.get("images") or ()
            for name in image.get("names") or ()
        }

    def add(self, pod: PodInfo) -> None:
        self.pods[pod.uid] = pod
        self._count(pod, 1)
        if pod.shape.ports:
            self.with_ports[pod.uid] = pod
        if pod.shape.has_disks:
            self.with_disks[pod.uid] = pod

    def remove(self, uid: str) -> None:
        pod = self.pods.pop(uid, None)
        if pod is not None:
            self._count(pod, -1)
            self.with_ports.pop(uid, None)
            self.with_disks.pop(uid, None)

    def _count(self, pod: PodInfo, sign: int) -> None:
        requested = self.requested
        for name, value in pod.shape.wanted:
            requested[name] = requested.get(name, 0) + sign * value
        counted = pod.shape.counted
        self.counted_cpu += sign * counted["cpu"]
        self.counted_memory += sign * counted["memory"]

    def port_taken(self, wanted: HostPort) -> bool:
        return any(wanted.collides(port) for pod in self.with_ports.values() for port in pod.shape.ports)

    def copy(self, *, without: Iterable[str] = (), plus: Iterable[PodInfo] = ()) -> "NodeInfo":
        """Return a copy with some Pods removed and others added, for simulations."""
        other = NodeInfo(
            self.name,
            self.node,
            self.labels,
            self.allocatable,
            self.taints,
            self.unschedulable,
            self.images,
            dict(self.requested),
            self.counted_cpu,
            self.counted_memory,
            dict(self.pods),
            dict(self.with_ports),
            dict(self.with_disks),
        )
        for uid in without:
            other.remove(uid)
        for pod in plus:
            other.add(pod)
        return other
