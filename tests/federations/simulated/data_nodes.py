"""What a fake member lacks to run a database: Pods of StatefulSets, volumes, garbage collection and a node pool."""

import shutil
from collections.abc import Callable

import msgspec

from cluster.api.node_pools import autoscaler_status
from cluster.api.resources import CONFIG_MAPS, LEASES, NODES, PODS, Resource, by_kind, named
from cluster.api.storage.local_volumes import HOSTNAME
from cluster.backups.kinds import CLAIMS
from cluster.backups.standby.seeds import SELECTED_NODE
from cluster.backups.workloads import mounted_claims
from cluster.machinery.objects import Key, Object, annotations_of, copy_object, key_of, name_of
from tests.fakes.fake_member import FakeMember
from tests.fakes.member.controllers import STATEFUL_SETS
from tests.fakes.member.store import Change
from tests.fakes.virtual_time import stamp
from tests.federations.simulated.data_copies import CLASS, with_instant_copies
from tests.federations.simulated.data_restic import Storage

POOL = {"name": "spare", "maxNodes": 1, "labels": {"pool": "spare"}, "allocatable": {"cpu": "4", "memory": "8Gi"}}
VOLUMES = named("persistentvolumes")
BOOT_SECONDS = 8
_PROTECTION, _TERMINATION = "kubernetes.io/pvc-protection", "test.hanse.io/graceful-termination"
_DISK = {"accessModes": ["ReadWriteOnce"], "capacity": {"storage": "1Gi"}, "persistentVolumeReclaimPolicy": "Delete"}
_WATCHED = {"pods", "persistentvolumeclaims", "persistentvolumes", "statefulsets", "nodes"}


def _reference(owner: Object) -> Object:
    identity = {field: owner["metadata"][field] for field in ("name", "uid")}
    return {"apiVersion": owner["apiVersion"], "kind": owner["kind"], **identity, "controller": True}


class Nodes:
    """`reconcile` makes one pass of each controller. They write to the store directly, which saves CPU time."""

    def __init__(self, member: FakeMember, storage: Storage, has_stopped: Callable[[Object], bool]) -> None:
        """`has_stopped` tells whether a deleted Pod has no process left."""
        self._member, self._store, self._storage, self._has_stopped = member, member.api.store, storage, has_stopped
        self._booting, self._is_behind = 0, True
        self._store.listeners.append(self._changed)

    def _changed(self, change: Change) -> None:
        self._is_behind |= change.place[1] in _WATCHED or (change.place[1], change.type) == ("leases", "DELETED")

    def reconcile(self) -> None:
        """Run for a second."""
        if not self._is_behind:
            return
        self._is_behind = False
        for workload in self._member.objects(STATEFUL_SETS):
            self._run_replicas(workload)
        self._collect_garbage()
        self._protect_claims()
        self._bind_claims()
        self._run_pods()

    def add_node(self) -> None:
        status = {"allocatable": {**POOL["allocatable"], "pods": "110"}}
        status["conditions"] = [{"type": "Ready", "status": "True"}]
        node = self._create(
            NODES, {"name": self._member.name, "labels": {**POOL["labels"], HOSTNAME: self._member.name}}
        )
        self._store.put(NODES, {**node, "status": status})

    def publish_pool(self) -> None:
        metadata = {"name": autoscaler_status.NAME, "namespace": autoscaler_status.NAMESPACE}
        self._create(CONFIG_MAPS, metadata, data={autoscaler_status.POOLS: msgspec.json.encode([POOL]).decode()})
        self._create(LEASES, metadata, spec={"renewTime": stamp().replace("Z", ".000000Z")})

    def delete(self, kind: Resource, obj: Object) -> None:
        if not obj["metadata"].get("finalizers"):
            self._store.remove(kind, key_of(obj))
        else:
            self._change(kind, obj, "metadata", deletionTimestamp=obj["metadata"].get("deletionTimestamp") or stamp())

    def _run_replicas(self, workload: Object) -> None:
        spec, (namespace, name) = workload["spec"], key_of(workload)
        policy = spec.get("persistentVolumeClaimRetentionPolicy") or {}
        pods = {name_of(pod): pod for pod in self._member.objects(PODS, namespace)}
        for ordinal in range(max(spec["replicas"], len(pods))):
            pod = pods.get(f"{name}-{ordinal}")
            claims = {name_of(entry): f"{name_of(entry)}-{name}-{ordinal}" for entry in spec["volumeClaimTemplates"]}
            owners = [_reference(workload)] if policy.get("whenDeleted") == "Delete" else []
            if ordinal < spec["replicas"]:
                pod = pod or self._create_replica(workload, f"{name}-{ordinal}", claims)
            elif pod is not None:
                owners = [_reference(pod)] if policy.get("whenScaled") == "Delete" else owners
                self.delete(PODS, pod)
            for claim in claims.values() if pod else ():
                if existing := self._member.get(CLAIMS, claim, namespace):
                    self._change(CLAIMS, existing, "metadata", ownerReferences=owners or None)

    def _create_replica(self, workload: Object, name: str, claims: dict[str, str]) -> Object | None:
        spec, namespace = copy_object(workload["spec"]), workload["metadata"]["namespace"]
        for template in spec["volumeClaimTemplates"]:
            metadata = {**template["metadata"], "name": claims[name_of(template)], "namespace": namespace}
            metadata["labels"] = {**metadata.get("labels", {}), **spec["selector"]["matchLabels"]}
            if (claim := self._member.get(CLAIMS, metadata["name"], namespace)) is None:
                self._create(CLAIMS, metadata, spec=template["spec"])
            elif claim["metadata"].get("deletionTimestamp"):
                return None
        volumes = [{"name": volume, "persistentVolumeClaim": {"claimName": claim}} for volume, claim in claims.items()]
        template = spec["template"]
        template["spec"]["volumes"] = [*template["spec"].get("volumes", ()), *volumes]
        metadata = {**template["metadata"], "name": name, "namespace": namespace, "finalizers": [_TERMINATION]}
        return self._create(PODS, {**metadata, "ownerReferences": [_reference(workload)]}, spec=template["spec"])

    def _collect_garbage(self) -> None:
        for kind in (PODS, CLAIMS):
            for obj in self._member.objects(kind):
                owners, namespace = obj["metadata"].get("ownerReferences"), obj["metadata"]["namespace"]
                if owners and not any(self._exists(owner, namespace) for owner in owners):
                    self.delete(kind, obj)

    def _exists(self, owner: Object, namespace: str) -> bool:
        kind = by_kind(owner["apiVersion"], owner["kind"])
        obj = kind and self._member.get(kind, owner["name"], namespace)
        return kind is None or (obj is not None and obj["metadata"]["uid"] == owner["uid"])

    def _protect_claims(self) -> None:
        pods = [pod for pod in self._member.objects(PODS) if pod["spec"].get("nodeName")]
        used = {Key(pod["metadata"]["namespace"], claim) for pod in pods for claim in mounted_claims(pod).values()}
        for claim in self._member.objects(CLAIMS):
            others = [name for name in claim["metadata"].get("finalizers") or () if name != _PROTECTION]
            if not claim["metadata"].get("deletionTimestamp"):
                self._change(CLAIMS, claim, "metadata", finalizers=[_PROTECTION, *others])
            elif key_of(claim) not in used:
                self._change(CLAIMS, claim, "metadata", finalizers=others or None)
                self.delete(CLAIMS, claim)

    def _bind_claims(self) -> None:
        claims, volumes = self._member.objects(CLAIMS), {name_of(obj): obj for obj in self._member.objects(VOLUMES)}
        for claim in claims:
            if SELECTED_NODE in annotations_of(claim) and not claim["spec"].get("volumeName"):
                self._provision(claim)
            elif volume := claim["spec"].get("volumeName"):
                holder = volumes.get(volume, {}).get("spec", {}).get("claimRef", {}).get("uid")
                otherwise = "Lost" if claim["status"].get("phase") in ("Bound", "Lost") else "Pending"
                self._change(
                    CLAIMS, claim, "status", phase="Bound" if holder == claim["metadata"]["uid"] else otherwise
                )
        uids = {claim["metadata"]["uid"] for claim in claims}
        for name, volume in volumes.items():
            is_released = volume["spec"].get("claimRef", {}).get("uid") not in (None, *uids)
            if is_released and volume["spec"]["persistentVolumeReclaimPolicy"] == "Delete":
                self._store.remove(VOLUMES, key_of(volume))
                shutil.rmtree(self._storage.volume(name))
                self._storage.instant_copies.pop(name, None)

    def _provision(self, claim: Object) -> None:
        reference = {field: claim["metadata"][field] for field in ("name", "namespace", "uid")}
        name = f"pvc-{reference['uid']}"
        volume = {"metadata": {"name": name}, "spec": {**_DISK, "hostPath": {"path": "/disk"}, "claimRef": reference}}
        if claim["spec"].get("storageClassName") == name_of(CLASS):
            volume = with_instant_copies(volume, self._member.name)
        self._create(VOLUMES, volume["metadata"], spec=volume["spec"])
        self._change(CLAIMS, claim, "spec", volumeName=name)
        self._change(CLAIMS, claim, "status", phase="Bound")

    def _run_pods(self) -> None:
        for pod in self._member.objects(PODS):
            if pod["metadata"].get("deletionTimestamp"):
                self._is_behind = True
                if self._has_stopped(pod):
                    self._store.remove(PODS, key_of(pod))
            elif not pod["spec"].get("nodeName"):
                self._start(pod)

    def _start(self, pod: Object) -> None:
        if not self._store.objects(NODES):
            self._booting, self._is_behind = self._booting + 1, True
            if self._booting < BOOT_SECONDS:
                return
            self.add_node()
        if pod["spec"].get("schedulingGates"):
            return
        namespace = pod["metadata"]["namespace"]
        claims = [self._member.get(CLAIMS, name, namespace) for name in mounted_claims(pod).values()]
        if any(claim is None or claim["metadata"].get("deletionTimestamp") for claim in claims):
            return
        for claim in claims:
            if not claim["spec"].get("volumeName"):
                self._provision(claim)
        if all(claim["status"].get("phase") == "Bound" for claim in claims):
            self._change(PODS, pod, "spec", nodeName=self._member.name)
            self._change(PODS, pod, "status", phase="Running", conditions=[{"type": "Ready", "status": "True"}])

    def _create(self, kind: Resource, metadata: Object, **fields: object) -> Object:
        self._member.put(kind, {"apiVersion": kind.api_version, "kind": kind.kind, "metadata": {**metadata}, **fields})
        return self._member.get(kind, metadata["name"], metadata.get("namespace", ""))

    def _change(self, kind: Resource, obj: Object, part: str, **fields: object) -> None:
        """Set fields of the object and of the stored one. None removes a field."""
        changed = {name: value for name, value in {**obj[part], **fields}.items() if value is not None}
        if changed != obj[part]:
            obj[part] = changed
            self._store.put(kind, obj)
