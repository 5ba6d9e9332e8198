"""What a fake member lacks to run an application: scheduling, volumes, garbage collection, and the nodes' lifecycle."""

import random
from collections import Counter
from collections.abc import Callable

import msgspec

from cluster.api.node_pools import autoscaler_status
from cluster.api.quota import is_terminal
from cluster.api.resources import (
    CONFIG_MAPS,
    LEASES,
    NAMESPACES,
    NODE_LEASE_NAMESPACE,
    NODES,
    PODS,
    REPLICA_SETS,
    SERVICES,
    by_kind,
)
from cluster.api.storage.annotations import BIND_COMPLETED, PROVISIONED_BY, SELECTED_NODE
from cluster.api.storage.classes import LOCAL_PROVISIONER, LOCAL_SUBVOLUME
from cluster.api.storage.local_volumes import HOSTNAME, Role, host_of_volume
from cluster.api.storage.replicas import REPLICATED
from cluster.clock import unix_time
from cluster.controller_manager.context import ManagerSettings
from cluster.data.applications.changes.claims import VOLUMES
from cluster.data.applications.workloads import mounted_claims
from cluster.data.backups.isolation import probe
from cluster.data.kinds import CLAIMS, DRILLS, SCHEDULES
from cluster.machinery.objects import Key, Object, annotations_of, key_of, labels_of, name_of
from cluster.scheduler.cycle import Unschedulable
from tests.fakes.fake_member import FakeMember
from tests.fakes.member.controllers import JOBS
from tests.fakes.member.store import Change
from tests.fakes.virtual_time import stamp
from tests.federations.simulated.data_copies import CLASS, REPLICATED_CLASS
from tests.federations.simulated.data_objects import StoreUser, conditions_with, is_deleted
from tests.federations.simulated.data_restic import Storage
from tests.federations.simulated.data_routes import INGRESSES
from tests.federations.simulated.data_scheduling import choose_node
from tests.federations.simulated.data_workloads import BUDGETS, CRON_JOBS, DATABASES, OWNERS, Workloads
from tests.federations.simulated.drill_probes import CLUSTER_DNS, address_of

POOL = {"name": "spare", "maxNodes": 1, "labels": {"pool": "spare"}, "allocatable": {"cpu": "4", "memory": "8Gi"}}
BOOT_SECONDS, EVICTION_SECONDS = 8, 300
GRACE_SECONDS = int(ManagerSettings().node_monitor_grace_period)
"""After this long without a heartbeat, a node's Ready condition is Unknown."""
RUNTIME_SECONDS = 30
"""After this long without its runtime, a kubelet reports that its node is not ready."""
KUBELET_PORT = 10250
"""The nodes have no addresses, so each kubelet has another port above this one."""
NOT_READY = "node.kubernetes.io/not-ready"
UNREACHABLE, CORDONED = "node.kubernetes.io/unreachable", "node.kubernetes.io/unschedulable"
_PROTECTION = "kubernetes.io/pvc-protection"
_WATCHED = {kind.plural for kind in (PODS, CLAIMS, VOLUMES, NODES, BUDGETS, INGRESSES, *OWNERS)}


def _worst_order(pod: Object) -> tuple[bool, bool]:
    """Order the Pods of a crowded site: those that wait already, then the front end, as when an operator is slow."""
    is_new = not (pod.get("status") or {}).get("conditions")
    return is_new, is_new and labels_of(pod).get("app") != "web"


class Nodes(StoreUser):
    """`reconcile` makes one pass of each controller."""

    def __init__(self, member: FakeMember, storage: Storage) -> None:
        super().__init__(member)
        self._storage, self._workloads, self._chance = storage, Workloads(member), random.Random(member.name)
        self.added: Callable[[str], None] = lambda _: None
        self.has_twin = False
        """Whether another site must choose the same nodes, although only one of the two also runs copy Pods."""
        self.has_replicas = False
        """Whether a replicated volume has a directory on each of its nodes. See data_replicas.py."""
        self.without_runtime: set[str] = set()
        self._runtime_outages = Counter[str]()
        self._booting, self._is_behind = 0, True
        self._silence, self._seconds = Counter[str](), 0
        self._store.listeners.append(self._changed)
        self.create(NAMESPACES, {"name": NODE_LEASE_NAMESPACE})
        self.has_heartbeats = False
        """Whether even a single node renews its Lease. Only the replacement of a key reads that."""

    def _changed(self, change: Change) -> None:
        self._is_behind |= change.place[1] in _WATCHED or (change.place[1], change.type) == ("leases", "DELETED")

    def reconcile(self) -> None:
        """Run for a second."""
        self._monitor_nodes()
        if not self._is_behind and (int(unix_time()) % 60 or not self._store.objects(CRON_JOBS)):
            return
        self._is_behind = False
        self._workloads.reconcile()
        self._collect_garbage()
        self._protect_claims()
        self._bind_claims()
        address = self._member.behaves.load_balancer
        for ingress in self._member.objects(INGRESSES) if address else ():
            self.change(INGRESSES, ingress, "status", loadBalancer={"ingress": [{"ip": address}]})
        pods = self._member.objects(PODS)
        for pod in sorted(pods, key=_worst_order) if self.is_crowded else pods:
            if not pod["spec"].get("nodeName") and not is_deleted(pod):
                self._schedule(pod)

    # Nodes.

    @property
    def is_crowded(self) -> bool:
        """Whether another tenant takes most of the room."""
        return bool(self._member.objects(PODS, "others"))

    def add_node(self, name: str = "", **labels: str) -> None:
        """The default is the name of the site."""
        name, resources = name or self._member.name, {"cpu": "32", "memory": "64Gi", "pods": "110"}
        node = self.create(NODES, {"name": name, "labels": {**POOL["labels"], HOSTNAME: name, **labels}}, spec={})
        self.change(NODES, node, "status", allocatable=resources, conditions=conditions_with({}, "Ready", True))
        if self.has_replicas:
            port = KUBELET_PORT + len(self._store.objects(NODES))
            self.change(NODES, node, "status", daemonEndpoints={"kubeletEndpoint": {"Port": port}})
        self.added(name)

    def publish_pool(self) -> None:
        metadata = {"name": autoscaler_status.NAME, "namespace": autoscaler_status.NAMESPACE}
        self.create(CONFIG_MAPS, metadata, data={autoscaler_status.POOLS: msgspec.json.encode([POOL]).decode()})
        self.create(LEASES, metadata, spec={"renewTime": stamp().replace("Z", ".000000Z")})

    def cordon(self, name: str, *, on: bool = True) -> None:
        self.change(NODES, self._member.get(NODES, name), "spec", unschedulable=on or None)
        self.taint(name, CORDONED, *["NoSchedule"] * on)

    def taint(self, name: str, key: str, *effects: str) -> None:
        """Without effects, remove the taint."""
        node = self._member.get(NODES, name)
        taints = [taint for taint in node.get("spec", {}).get("taints", ()) if taint["key"] != key]
        taints += [{"key": key, "effect": effect, "timeAdded": stamp()} for effect in effects]
        self.change(NODES, node, "spec", taints=taints or None)

    def _monitor_nodes(self) -> None:
        names, self._seconds = [stored.key.name for stored in self._store.objects(NODES)], self._seconds + 1
        for name in names:
            if name not in self._storage.silent_nodes:
                if (len(names) > 1 or self.has_heartbeats) and (name in self._silence or self._seconds % 10 == 0):
                    spec = {"leaseDurationSeconds": 40, "renewTime": stamp().replace("Z", ".000000Z")}
                    self.create(LEASES, {"name": name, "namespace": NODE_LEASE_NAMESPACE}, spec=spec)
                if self._silence.pop(name, 0) >= GRACE_SECONDS:
                    self._set_ready(name, "True", "KubeletReady", "kubelet is posting ready status")
                    self.taint(name, UNREACHABLE)
                self._monitor_runtime(name)
                continue
            self._silence[name] += 1
            if self._silence[name] == GRACE_SECONDS:
                self._set_ready(name, "Unknown", "NodeStatusUnknown", "Kubelet stopped posting node status.")
                self.taint(name, UNREACHABLE, "NoSchedule", "NoExecute")
                self._mark_pods_not_ready(name)
            elif self._silence[name] == GRACE_SECONDS + EVICTION_SECONDS:
                for pod in self._active_pods(name):
                    self.delete(PODS, pod)

    def _monitor_runtime(self, name: str) -> None:
        if name in self.without_runtime:
            self._runtime_outages[name] += 1
            if self._runtime_outages[name] == RUNTIME_SECONDS:
                self._set_ready(name, "False", "KubeletNotReady", "container runtime is down")
                self.taint(name, NOT_READY, "NoSchedule", "NoExecute")
                self._mark_pods_not_ready(name)
        elif self._runtime_outages.pop(name, 0) >= RUNTIME_SECONDS:
            self._set_ready(name, "True", "KubeletReady", "kubelet is posting ready status")
            self.taint(name, NOT_READY)

    def _mark_pods_not_ready(self, node: str) -> None:
        for pod in self._active_pods(node):
            self.change(PODS, pod, "status", conditions=conditions_with(pod, "Ready", False))

    def _set_ready(self, name: str, status: str, reason: str, message: str) -> None:
        node = self._member.get(NODES, name)
        self.change(
            NODES, node, "status", conditions=conditions_with(node, "Ready", status, reason=reason, message=message)
        )

    def _active_pods(self, node: str) -> list[Object]:
        return [
            pod for pod in self._member.objects(PODS) if pod["spec"].get("nodeName") == node and not is_terminal(pod)
        ]

    # Garbage.

    def _collect_garbage(self) -> None:
        for kind in (REPLICA_SETS, JOBS, PODS, CLAIMS):
            for obj in self._member.objects(kind):
                owners, namespace = obj["metadata"].get("ownerReferences"), obj["metadata"]["namespace"]
                if owners and not is_deleted(obj) and not any(self._exists(owner, namespace) for owner in owners):
                    self.delete(kind, obj)
                elif (
                    kind is PODS and (node := obj["spec"].get("nodeName")) and not self._store.get(NODES, Key("", node))
                ):
                    self.delete(PODS, obj, force=True)
        for drill in self._member.objects(DRILLS):
            owners = [each for each in drill["metadata"].get("ownerReferences", ()) if each["kind"] == SCHEDULES.kind]
            if owners and not self._exists(owners[0], drill["metadata"]["namespace"]):
                self.delete(DRILLS, drill)

    def _exists(self, owner: Object, namespace: str) -> bool:
        custom = {kind.kind: kind for kind in (DATABASES, SCHEDULES)}
        kind = custom.get(owner["kind"]) or by_kind(owner["apiVersion"], owner["kind"])
        obj = kind and self._member.get(kind, owner["name"], namespace if kind.namespaced else "")
        return kind is None or (obj is not None and obj["metadata"]["uid"] == owner["uid"])

    # Volumes.

    def _protect_claims(self) -> None:
        pods = [pod for pod in self._member.objects(PODS) if pod["spec"].get("nodeName")]
        used = {Key(pod["metadata"]["namespace"], claim) for pod in pods for claim in mounted_claims(pod).values()}
        for claim in self._member.objects(CLAIMS):
            others = [name for name in claim["metadata"].get("finalizers") or () if name != _PROTECTION]
            if not is_deleted(claim):
                self.change(CLAIMS, claim, "metadata", finalizers=[_PROTECTION, *others])
            elif key_of(claim) not in used:
                self.change(CLAIMS, claim, "metadata", finalizers=others or None)
                self.delete(CLAIMS, claim)

    def _bind_claims(self) -> None:
        claims, volumes = self._member.objects(CLAIMS), {name_of(obj): obj for obj in self._member.objects(VOLUMES)}
        for claim in claims:
            if not (name := claim["spec"].get("volumeName")):
                if node := annotations_of(claim).get(SELECTED_NODE):
                    self.provision(claim, node)
            elif volumes.get(name, {}).get("spec", {}).get("claimRef", {}).get("uid") == claim["metadata"]["uid"]:
                self._complete_binding(claim, volumes[name])
            else:
                was_bound = claim["status"].get("phase") in ("Bound", "Lost")
                self.change(CLAIMS, claim, "status", phase="Lost" if was_bound else "Pending")
        uids = {claim["metadata"]["uid"] for claim in claims}
        for name, volume in volumes.items():
            is_released = volume["spec"].get("claimRef", {}).get("uid") not in (None, *uids)
            if is_released and volume["spec"]["persistentVolumeReclaimPolicy"] == "Delete":
                self._store.remove(VOLUMES, key_of(volume))
                self._storage.remove(name, host_of_volume(volume))

    def _complete_binding(self, claim: Object, volume: Object) -> None:
        """This also expands the volume."""
        size = claim["spec"]["resources"]["requests"]
        self.change(VOLUMES, volume, "spec", capacity=size)
        self.change(CLAIMS, claim, "metadata", annotations={**annotations_of(claim), BIND_COMPLETED: "yes"})
        self.change(CLAIMS, claim, "status", phase="Bound", capacity=size)

    def provision(self, claim: Object, node: str = "") -> bool:
        """Create the claim's volume as Hanse's provisioner does. Return whether the node has answered."""
        if (node := node or self._member.name) in self._storage.silent_nodes:
            self._is_behind = True
            return False
        holder = {field: claim["metadata"][field] for field in ("name", "namespace", "uid")}
        is_replicated = claim["spec"].get("storageClassName") == name_of(REPLICATED_CLASS)
        folder = LOCAL_SUBVOLUME if is_replicated or claim["spec"].get("storageClassName") == name_of(CLASS) else "data"
        term = {"matchExpressions": [{"key": HOSTNAME, "operator": "In", "values": [node]}]}
        spec = {"accessModes": claim["spec"]["accessModes"], "capacity": claim["spec"]["resources"]["requests"]}
        spec |= {"persistentVolumeReclaimPolicy": "Delete", "claimRef": holder, "local": {"path": f"/disk/{folder}"}}
        spec |= {"nodeAffinity": {"required": {"nodeSelectorTerms": [term]}}}
        metadata = {"name": f"pvc-{holder['uid']}", "annotations": {PROVISIONED_BY: LOCAL_PROVISIONER}}
        metadata |= {"labels": {REPLICATED: "true"}} if is_replicated else {}
        if is_replicated and self.has_replicas:
            spec["storageClassName"] = name_of(REPLICATED_CLASS)
            self._storage.roles[metadata["name"]] = {node: (Role.ACTIVE, "")}
        volume = self.create(VOLUMES, metadata, spec=spec)
        self.change(CLAIMS, claim, "spec", volumeName=name_of(volume))
        self._complete_binding(claim, volume)
        return True

    # Pods.

    def _schedule(self, pod: Object) -> None:
        if not self._store.objects(NODES):
            self._booting, self._is_behind = self._booting + 1, True
            if self._booting < BOOT_SECONDS:
                return
            self.add_node()
        if pod["spec"].get("schedulingGates"):
            return
        chance = random.Random(labels_of(pod).get("app", "")) if self.has_twin else self._chance
        try:
            node = choose_node(self._member, pod, chance, counts_copies=not self.has_twin)
        except Unschedulable as why:
            conditions = conditions_with(pod, "PodScheduled", False, reason="Unschedulable", message=str(why))
            self.change(PODS, pod, "status", phase="Pending", conditions=conditions)
            return
        claims = [self._member.get(CLAIMS, name, pod["metadata"]["namespace"]) for name in mounted_claims(pod).values()]
        if all(claim["spec"].get("volumeName") or self.provision(claim, node) for claim in claims):
            pod["spec"]["nodeName"] = node
            conditions = conditions_with(pod, "PodScheduled", True)
            self.change(PODS, pod, "status", phase="Pending", conditions=conditions, podIP=address_of(pod))
            if name_of(pod) == probe.CLIENT and not self._member.get(SERVICES, "kube-dns", "kube-system"):
                self.create(SERVICES, {"name": "kube-dns", "namespace": "kube-system"}, spec=CLUSTER_DNS)
