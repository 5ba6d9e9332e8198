"""The clusters and the applications with which a history begins."""

from collections.abc import Iterator
from enum import StrEnum
from typing import NamedTuple

from cluster.api.resources import DEPLOYMENTS, Resource, named
from cluster.api.storage.classes import LOCAL_PROVISIONER, STORAGE_CLASSES
from cluster.api.storage.local_volumes import HOSTNAME
from cluster.data.kinds import CLAIMS
from cluster.machinery.objects import Object
from cluster.settings import CONTROL_PLANE_LABEL, ZONE_LABEL
from tests.federations.simulated.data_workloads import CRON_JOBS, STATEFUL_SETS

NAMESPACE, APPLICATION, TWIN, FRONT_END = "default", "db", "twin", "web"
REPLICATED_CLASS = "replicated"
RUNTIME_CLASSES = named("runtimeclasses.node.k8s.io")
_CHOSEN = {"disks": "fast"}
"""The label of the nodes that a restricted application may use."""
_PORT = {"ports": [{"containerPort": 5432, "hostPort": 5432}]}


class Shape(StrEnum):
    SINGLE = "single"
    TWO_CLAIMS = "two claims"
    SHARED = "shared claim"
    QUORUM = "three replicas"
    IDLE = "idle"
    """It writes only when it starts."""
    DEPLOYMENT = "deployment"
    CRON_JOB = "cron job"
    """It runs for a few seconds of each minute."""
    TWO_LARGE = "two large"
    """Two databases, for both of which only the last node has room."""


class Rule(StrEnum):
    """What keeps the application on the world's `homes`."""

    NONE = ""
    SELECTOR = "node selector"
    RUNTIME_CLASS = "runtime class"
    TOPOLOGIES = "allowed topologies"
    HOST_PORT = "host port"
    ANTI_AFFINITY = "anti-affinity"
    NODE_NAME = "node name"
    """The template gets it once the claim is bound."""


class World(NamedTuple):
    nodes: int = 4
    masters: int = 3
    shape: str = Shape.SINGLE
    zones: int = 0
    seed: int = 0
    """It decides where the Pods begin, and how long each request takes."""
    rule: str = Rule.NONE
    has_front_end: bool = False

    @property
    def names(self) -> list[str]:
        return [f"node-{number + 1}" for number in range(self.nodes)]

    @property
    def homes(self) -> list[str]:
        """The nodes on which the application may run. With two zones, a rule keeps it in one."""
        return self.names if self.rule in (Rule.NONE, Rule.NODE_NAME) else self.names[::-2]

    def labels_of(self, node: str) -> dict[str, str]:
        labels = {CONTROL_PLANE_LABEL: ""} if node in self.names[: self.masters] else {}
        labels |= {ZONE_LABEL: f"zone-{self.names.index(node) % self.zones}"} if self.zones else {}
        return labels | (_CHOSEN if node in self.homes else {})

    def cpus_of(self, node: str) -> int:
        return 12 if self.shape == Shape.TWO_LARGE and node != self.names[-1] else 32


def _claim(storage_class: str, mode: str = "ReadWriteOnce") -> Object:
    return {"accessModes": [mode], "storageClassName": storage_class, "resources": {"requests": {"storage": "1Gi"}}}


def workload(name: str, replicas: int, container: Object | None = None, **pod: object) -> Object:
    labels, containers = {"app": name}, [{"name": name, "image": name, **(container or {})}]
    template = {"metadata": {"labels": labels}, "spec": {"containers": containers, **pod}}
    return {"replicas": replicas, "selector": {"matchLabels": labels}, "template": template}


def _stateful_set(name: str, replicas: int, storage_class: str, claims: list[str], **pod: object) -> Object:
    templates = [{"metadata": {"name": claim}, "spec": _claim(storage_class)} for claim in claims]
    return workload(name, replicas, **pod) | {"serviceName": name, "volumeClaimTemplates": templates}


def classes(world: World) -> Iterator[tuple[Resource, str, Object]]:
    """Yield the kind, the name and the fields of each object without a namespace."""
    local = {"provisioner": LOCAL_PROVISIONER, "volumeBindingMode": "WaitForFirstConsumer"}
    terms = [{"matchLabelExpressions": [{"key": key, "values": [value]} for key, value in _CHOSEN.items()]}]
    limit = {"allowedTopologies": terms} if world.rule == Rule.TOPOLOGIES else {}
    yield STORAGE_CLASSES, REPLICATED_CLASS, local | limit
    yield STORAGE_CLASSES, "instant", local
    yield RUNTIME_CLASSES, "sandbox", {"handler": "sandbox", "scheduling": {"nodeSelector": _CHOSEN}}


def neighbours(world: World) -> Iterator[tuple[Resource, str, Object]]:
    """Yield the workloads that are there before the application."""
    if world.rule in (Rule.HOST_PORT, Rule.ANTI_AFFINITY):
        for node in sorted({*world.names} - {*world.homes}):
            spec = workload("rival", 1, _PORT, nodeName=node, tolerations=[{"operator": "Exists"}])
            yield named("pods"), f"rival-{node}", spec["template"]["spec"]
    if world.has_front_end:
        yield DEPLOYMENTS, FRONT_END, workload(FRONT_END, 1)


def _pod_fields(rule: str) -> Object:
    rivals = {"topologyKey": HOSTNAME, "labelSelector": {"matchExpressions": [{"key": "rival", "operator": "Exists"}]}}
    apart = {"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [rivals]}}
    return {
        Rule.SELECTOR: {"nodeSelector": _CHOSEN},
        Rule.RUNTIME_CLASS: {"runtimeClassName": "sandbox"},
        Rule.HOST_PORT: {"container": _PORT},
        Rule.ANTI_AFFINITY: {"affinity": apart},
    }.get(rule, {})


def application(shape: str, rule: str = Rule.NONE) -> Iterator[tuple[Resource, str, Object]]:
    """Yield the kind, the name and the spec of each object."""
    pod = _pod_fields(rule)
    if shape in (Shape.SHARED, Shape.DEPLOYMENT, Shape.CRON_JOB):
        pod["volumes"] = [{"name": "data", "persistentVolumeClaim": {"claimName": "data"}}]
        yield CLAIMS, "data", _claim(REPLICATED_CLASS, "ReadWriteMany" if shape == Shape.SHARED else "ReadWriteOnce")
    if shape == Shape.CRON_JOB:
        job = {"spec": {"template": workload(APPLICATION, 1, restartPolicy="Never", **pod)["template"]}}
        yield CRON_JOBS, APPLICATION, {"schedule": "* * * * *", "concurrencyPolicy": "Forbid", "jobTemplate": job}
    elif shape in (Shape.SHARED, Shape.DEPLOYMENT):
        strategy = {"type": "Recreate" if rule == Rule.HOST_PORT else "RollingUpdate"}
        spec = workload(APPLICATION, 2 if shape == Shape.SHARED else 1, **pod)
        yield DEPLOYMENTS, APPLICATION, spec | {"strategy": strategy}
    elif shape == Shape.TWO_LARGE:
        container = {"name": APPLICATION, "resources": {"requests": {"cpu": "9"}}}
        for name in (f"{APPLICATION}2", APPLICATION):
            yield STATEFUL_SETS, name, _stateful_set(name, 1, REPLICATED_CLASS, ["data"], container=container)
    else:
        replicas, claims = 3 if shape == Shape.QUORUM else 1, ["data", "log"] if shape == Shape.TWO_CLAIMS else ["data"]
        yield STATEFUL_SETS, APPLICATION, _stateful_set(APPLICATION, replicas, REPLICATED_CLASS, claims, **pod)


def twin(node: str) -> tuple[Resource, str, Object]:
    """Return a database of the class `instant` on this node."""
    name = f"{TWIN}-{node}"
    return STATEFUL_SETS, name, _stateful_set(name, 1, "instant", ["data"], nodeSelector={HOSTNAME: node})
