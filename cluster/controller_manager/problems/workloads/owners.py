"""Groups the Pods by the workload that a user knows them by. Pure."""

from collections import defaultdict
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field

from cluster.api.resources import DAEMON_SETS, DEPLOYMENTS, NAMESPACES, PODS, REPLICA_SETS
from cluster.controller_manager.jobs.job import JOBS
from cluster.controller_manager.pods import is_active
from cluster.controller_manager.problems.observed import Observed
from cluster.controller_manager.problems.workloads.faults import ref_to
from cluster.controller_manager.workloads.claim_retention import STATEFUL_SETS
from cluster.controller_manager.workloads.deployment_revisions import revision_of
from cluster.controller_manager.workloads.deployment_status import desired_replicas
from cluster.controller_manager.workloads.replica_set import REPLICATION_CONTROLLERS
from cluster.data.kinds import SESSION, is_drill_namespace
from cluster.machinery.objects import Object, annotations_of, controller_of, is_being_deleted, labels_of, name_of
from cluster.problems import Ref

_CONTROLLERS = (DEPLOYMENTS, STATEFUL_SETS, DAEMON_SETS, REPLICATION_CONTROLLERS)
KINDS = (*_CONTROLLERS, REPLICA_SETS, PODS, NAMESPACES)
_BUILT_IN = {(kind.api_version, kind.kind) for kind in (*_CONTROLLERS, REPLICA_SETS, JOBS)}


@dataclass(slots=True)
class Workload:
    about: Ref
    obj: Object
    """For an operator's custom kind, one of the Pods or ReplicaSets that it owns."""
    wanted: int
    pods: list[Object]
    replica_sets: list[Object] = field(default_factory=list)
    is_task: bool = False
    """Its Pods run to completion."""
    unsettled: list[Object] = field(default_factory=list)
    """The Pods that are not ready, are being deleted or have restarted twice. The others need no closer look."""

    @property
    def creator(self) -> Object:
        """The object whose controller creates the next Pod."""
        return max(self.replica_sets, key=revision_of, default=self.obj)


@dataclass(frozen=True, slots=True)
class Owners:
    workloads: list[Workload]
    """Without Jobs."""
    pods: Mapping[str, list[Object]]
    """By the UID of their controller."""
    ignored: frozenset[str]
    """The namespaces of drills, which report their own results."""

    def is_ignored(self, obj: Object) -> bool:
        """Return whether an object is going away, or belongs to Helm's hooks or to Hanse's copies of data."""
        metadata = obj["metadata"]
        if "deletionTimestamp" in metadata or metadata["namespace"] in self.ignored:
            return True
        return SESSION in labels_of(obj) or "helm.sh/hook" in annotations_of(obj)


def owners_in(observed: Observed) -> Owners:
    """Use it with `observed.shared`."""
    pods: dict[str, list[Object]] = defaultdict(list)
    unsettled = set()
    for pod in observed.all(PODS):
        owner = controller_of(pod)  # a Node owns the mirror of a static Pod
        pods[pod["metadata"]["uid"] if owner is None or owner["kind"] == "Node" else owner["uid"]].append(pod)
        if not _is_settled(pod):
            unsettled.add(id(pod))
    drills = frozenset(name_of(each) for each in observed.all(NAMESPACES) if is_drill_namespace(each))
    owners, found = Owners([], pods, drills), dict[str, Workload]()
    for kind in _CONTROLLERS:
        for obj in observed.all(kind):
            uid, status = obj["metadata"]["uid"], obj.get("status") or {}
            wanted = status.get("desiredNumberScheduled", 0) if kind is DAEMON_SETS else desired_replicas(obj)
            found[uid] = Workload(ref_to(kind.kind, obj), obj, wanted, pods.get(uid, []))
    replica_sets = {each["metadata"]["uid"]: each for each in observed.all(REPLICA_SETS)}
    for uid, replica_set in replica_sets.items():
        _add_replica_set(found, replica_set, pods.get(uid, ()))
    for uid, group in pods.items():
        if uid not in found and uid not in replica_sets and (workload := _without_controller(uid, group)):
            found[uid] = workload
    owners.workloads.extend(each for each in found.values() if not owners.is_ignored(each.obj))
    for each in owners.workloads if unsettled else ():
        each.unsettled = [pod for pod in each.pods if id(pod) in unsettled]
    return owners


def _is_settled(pod: Object) -> bool:
    """It runs for each Pod in each pass, so it makes no calls."""
    status = pod["status"]
    for name in ("containerStatuses", "initContainerStatuses"):
        for container in status.get(name) or ():
            if container.get("restartCount", 0) >= 2:
                return False
    for condition in status.get("conditions") or ():
        if condition["type"] == "Ready":
            return condition["status"] == "True" and "deletionTimestamp" not in pod["metadata"]
    return False


def _add_replica_set(found: dict[str, Workload], replica_set: Object, pods: Sequence[Object]) -> None:
    owner, metadata = controller_of(replica_set), replica_set["metadata"]
    if owner is None or (owner["apiVersion"], owner["kind"]) not in _BUILT_IN:
        about = Ref(owner["kind"], metadata["namespace"], owner["name"]) if owner else ref_to("ReplicaSet", replica_set)
        workload = found.setdefault((owner or metadata)["uid"], Workload(about, replica_set, 0, []))
        workload.wanted += desired_replicas(replica_set)
    elif owner["uid"] in found:
        workload = found[owner["uid"]]
    else:
        return
    workload.replica_sets.append(replica_set)
    workload.pods += pods


def _without_controller(uid: str, pods: list[Object]) -> Workload | None:
    """Return the workload of a bare Pod, or of an operator's Pods. It should have the Pods that exist."""
    pod, owner = pods[0], controller_of(pods[0])
    if owner is None or uid == pod["metadata"]["uid"]:
        is_task = pod["spec"].get("restartPolicy", "Always") != "Always"
        return Workload(ref_to("Pod", pod), pod, 1, pods, is_task=is_task)
    if (owner["apiVersion"], owner["kind"]) in _BUILT_IN:
        return None
    staying = [each for each in pods if not is_being_deleted(each)]
    servers = [each for each in staying if each["spec"].get("restartPolicy", "Always") == "Always"]
    if not (own := servers or staying):
        return None
    about = Ref(owner["kind"], pod["metadata"]["namespace"], owner["name"])
    return Workload(about, own[0], sum(map(is_active, own)), own, is_task=not servers)
