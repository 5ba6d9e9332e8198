"""A cluster in virtual time that acts on the autoscaler's decisions, and schedules its Pods with the real cycle."""

import contextlib
import itertools
import json
import random
from dataclasses import replace
from typing import Any

from cluster.machinery.objects import Object
from cluster.node_autoscaler.decision import decide
from cluster.node_autoscaler.history import History
from cluster.node_autoscaler.model import Decision, Member, MemberPhase, Policy, Pool
from cluster.node_autoscaler.snapshot import Snapshot, is_ready
from cluster.scheduler.cluster_state import ClusterState
from cluster.scheduler.cycle import Cycle, Unschedulable
from cluster.scheduler.node_info import HOSTNAME_LABEL, ZONE_LABEL
from cluster.scheduler.pod_info import PodInfo

GPU = "nvidia.com/gpu"
SIZE = {"cpu": "4", "memory": "16Gi", "pods": "110"}
STEP_SECONDS = 100


def pool(name: str = "web", minimum: int = 0, maximum: int = 10, **fields: Any) -> Pool:
    return Pool(name=name, minimum=minimum, maximum=maximum, **{"labels": {"pool": name}, "allocatable": SIZE} | fields)


def apart(app: str) -> Object:
    term = {"topologyKey": HOSTNAME_LABEL, "labelSelector": {"matchLabels": {"app": app}}}
    return {"affinity": {"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [term]}}}


def spread(app: str) -> Object:
    rule = {"topologyKey": ZONE_LABEL, "maxSkew": 1, "whenUnsatisfiable": "DoNotSchedule"}
    return {"topologySpreadConstraints": [{**rule, "labelSelector": {"matchLabels": {"app": app}}}]}


class SimulatedCluster:
    def __init__(self, *pools: Pool, seed: int = 0) -> None:
        self.pools = {pool.name: pool for pool in pools}
        self.members: dict[str, tuple[str, Member]] = {}
        self.nodes: dict[str, Object] = {}
        self.pods: list[Object] = []
        self.objects: dict[str, list[Object]] = {"daemon_sets": []}
        """The other fields of the snapshot."""
        self.real_sizes: dict[str, dict[str, str]] = {}
        """What the Nodes of a pool report, if it is not the pool's estimate."""
        self.broken_pools: set[str] = set()
        """The pools whose machines never join."""
        self.history, self.policy = History(), Policy()
        self.now = 1_767_225_600.0  # when the Pods are created
        self._rng, self._numbers = random.Random(seed), itertools.count(1)

    def add_pods(
        self, count: int = 1, cpu: str = "1", *, app: str = "app", requests: Object | None = None, **spec: Any
    ) -> list[Object]:
        container = {"name": "main", "resources": {"requests": {"cpu": cpu, **(requests or {})}}}
        for _ in range(count):
            name = f"{app}-{next(self._numbers)}"
            metadata = {
                "name": name, "namespace": "default", "uid": name, "labels": {"app": app},
                "creationTimestamp": "2026-01-01T00:00:00Z",
                "ownerReferences": [{"kind": "ReplicaSet", "name": app, "uid": app, "controller": True}],
            }  # fmt: skip
            status = {"conditions": [{"type": "PodScheduled", "status": "False", "reason": "Unschedulable"}]}
            self.pods.append({"metadata": metadata, "spec": {"containers": [container], **spec}, "status": status})
        return self.pods[-count:]

    def add_daemon_set(self, cpu: str, **spec: Any) -> None:
        name = f"daemon-{next(self._numbers)}"
        container = {"name": "main", "resources": {"limits": {"cpu": cpu}}}
        template = {
            "metadata": {},
            "spec": {"containers": [container], "tolerations": [{"operator": "Exists"}], **spec},
        }
        metadata = {"name": name, "namespace": "default", "uid": name}
        self.objects["daemon_sets"].append({"metadata": metadata, "spec": {"template": template}})

    def add_nodes(self, count: int = 1, pool_name: str = "web", zone: str = "") -> list[str]:
        names = [self._create(pool_name, zone) for _ in range(count)]
        for name in names:
            self.join(name)
        return names

    def _create(self, pool_name: str, zone: str) -> str:
        name = f"{pool_name}-{next(self._numbers)}"
        self.members[name] = (pool_name, Member(name=name, zone=zone, phase=MemberPhase.JOINING))
        return name

    def join(self, name: str) -> None:
        pool_name, member = self.members[name]
        settings = self.pools[pool_name]
        labels = {**settings.labels, HOSTNAME_LABEL: name} | ({ZONE_LABEL: member.zone} if member.zone else {})
        self.nodes[name] = {
            "metadata": {"name": name, "uid": name, "labels": labels},
            "spec": {"taints": list(settings.taints)},
            "status": {"allocatable": dict(self.real_sizes.get(pool_name, settings.allocatable))},
        }
        self.set_ready(name, ready=True)
        self.update(name, phase=MemberPhase.READY)
        for daemon_set in self.objects["daemon_sets"]:
            spec = daemon_set["spec"]["template"]["spec"]
            if spec.get("nodeSelector", {}).items() <= labels.items():
                cpu = spec["containers"][0]["resources"]["limits"]["cpu"]
                (daemon,) = self.add_pods(1, cpu, app=daemon_set["metadata"]["uid"], nodeName=name)
                daemon["metadata"]["ownerReferences"][0]["kind"] = "DaemonSet"

    def set_ready(self, *names: str, ready: bool) -> None:
        for name in names:
            self.nodes[name]["status"]["conditions"] = [{"type": "Ready", "status": "True" if ready else "Unknown"}]

    def update(self, name: str, **fields: Any) -> None:
        pool_name, member = self.members[name]
        self.members[name] = (pool_name, replace(member, **fields))

    def delete(self, name: str) -> None:
        del self.members[name]
        self.nodes.pop(name, None)
        for pod in [pod for pod in self.pods if pod["spec"].get("nodeName") == name]:
            del pod["spec"]["nodeName"]
            if pod["metadata"]["labels"]["app"].startswith("daemon"):
                self.pods.remove(pod)

    def pending(self) -> list[Object]:
        return [pod for pod in self.pods if not pod["spec"].get("nodeName")]

    def members_of(self, pool_name: str) -> tuple[Member, ...]:
        return tuple(member for owner, member in self.members.values() if owner == pool_name)

    def scheduler_state(self) -> ClusterState:
        state = ClusterState()
        for node in self.nodes.values():
            state.set_node(node if is_ready(node) else {**node, "spec": {"unschedulable": True}})
        for pod in self.pods:
            if pod["spec"].get("nodeName"):
                state.set_pod(PodInfo.of(pod))
        return state

    def schedule(self) -> None:
        """Schedule the pending Pods in random order, until no more fit."""
        while pending := self.pending():
            state = self.scheduler_state()
            cycle = Cycle(state, rng=self._rng)
            for pod in map(PodInfo.of, self._rng.sample(pending, len(pending))):
                with contextlib.suppress(Unschedulable):
                    pod.pod["spec"]["nodeName"] = cycle.choose(pod)
                    state.assume(pod, pod.pod["spec"]["nodeName"])
            if len(self.pending()) == len(pending):
                return

    def decide(self) -> Decision:
        """Make a decision and record it, as the service does."""
        pools = [replace(pool, members=self.members_of(name)) for name, pool in self.pools.items()]
        snapshot = Snapshot(nodes=list(self.nodes.values()), pods=self.pods, **self.objects)
        decision = decide(snapshot, pools, self.history, self.policy, self.now)
        for addition in decision.additions:
            self._create(addition.pool, addition.zone)
        for removal in decision.removals:
            self.update(removal.member, phase=MemberPhase.LEAVING)
        assert all(len(self.members_of(name)) <= pool.maximum for name, pool in self.pools.items())
        return decision

    def advance(self) -> None:
        """Let machines join and leave, and schedule."""
        self.now += STEP_SECONDS
        for name, (pool_name, member) in list(self.members.items()):
            if member.phase is MemberPhase.LEAVING:
                self.delete(name)
            elif member.phase is MemberPhase.JOINING and pool_name not in self.broken_pools:
                self.join(name)
        self.schedule()

    def run(self, seconds: int) -> Decision:
        """Return all changes of this period, with the last explanations and notices."""
        total = Decision()
        for _ in range(seconds // STEP_SECONDS):
            last = self.decide()
            total = replace(last, additions=total.additions + last.additions, removals=total.removals + last.removals)
            self.advance()
        return total

    def restart_autoscaler(self) -> None:
        self.history = History.from_json(json.loads(json.dumps(self.history.to_json())))


def add_volume(cluster, key, values, name="data", driver="example.com"):
    """Add a bound claim, and return the fields of a Pod that uses it."""
    term = {"matchExpressions": [{"key": key, "operator": "In", "values": values}]}
    claim = {"name": name, "namespace": "default", "uid": name}
    spec = {
        "csi": {"driver": driver, "volumeHandle": name},
        "claimRef": claim,
        "storageClassName": "local",
        "capacity": {"storage": "8Gi"},
        "nodeAffinity": {"required": {"nodeSelectorTerms": [term]}},
    }
    cluster.objects.setdefault("volumes", []).append({"metadata": {"name": name}, "spec": spec})
    cluster.objects.setdefault("volume_claims", []).append(
        {"metadata": {**claim, "annotations": {"pv.kubernetes.io/bind-completed": "yes"}}, "spec": {"volumeName": name}}
    )
    return {"volumes": [{"name": name, "persistentVolumeClaim": {"claimName": name}}]}


def with_one_movable_pod():
    cluster = SimulatedCluster(pool())
    busy, idle = cluster.add_nodes(2)
    cluster.add_pods(1, "2", app="busy", nodeName=busy)
    return cluster, idle, cluster.add_pods(nodeName=idle)[0]
