"""The clusters and the applications with which a history begins."""

from collections.abc import Iterator
from enum import StrEnum
from typing import NamedTuple

from cluster.api.resources import DEPLOYMENTS, Resource
from cluster.api.storage.local_volumes import HOSTNAME
from cluster.data.kinds import CLAIMS
from cluster.machinery.objects import Object
from tests.federations.simulated.data_workloads import STATEFUL_SETS

NAMESPACE, APPLICATION, TWIN = "default", "db", "twin"
REPLICATED_CLASS = "replicated"


class Shape(StrEnum):
    SINGLE = "single"
    TWO_CLAIMS = "two claims"
    SHARED = "shared claim"
    QUORUM = "three replicas"
    IDLE = "idle"
    """It writes only when it starts."""


class World(NamedTuple):
    nodes: int = 4
    masters: int = 3
    shape: str = Shape.SINGLE
    zones: int = 0
    seed: int = 0
    """It decides where the Pods begin, and how long each request takes."""

    @property
    def names(self) -> list[str]:
        return [f"node-{number + 1}" for number in range(self.nodes)]


def _claim(storage_class: str, mode: str = "ReadWriteOnce") -> Object:
    return {"accessModes": [mode], "storageClassName": storage_class, "resources": {"requests": {"storage": "1Gi"}}}


def workload(name: str, replicas: int, **pod: object) -> Object:
    labels, containers = {"app": name}, [{"name": name, "image": name}]
    template = {"metadata": {"labels": labels}, "spec": {"containers": containers, **pod}}
    return {"replicas": replicas, "selector": {"matchLabels": labels}, "template": template}


def _stateful_set(name: str, replicas: int, storage_class: str, claims: list[str], **pod: object) -> Object:
    templates = [{"metadata": {"name": claim}, "spec": _claim(storage_class)} for claim in claims]
    return workload(name, replicas, **pod) | {"serviceName": name, "volumeClaimTemplates": templates}


def application(shape: str) -> Iterator[tuple[Resource, str, Object]]:
    """Yield the kind, the name and the spec of each object."""
    if shape == Shape.SHARED:
        volumes = [{"name": "data", "persistentVolumeClaim": {"claimName": "data"}}]
        yield CLAIMS, "data", _claim(REPLICATED_CLASS, "ReadWriteMany")
        yield DEPLOYMENTS, APPLICATION, workload(APPLICATION, 2, volumes=volumes)
    else:
        replicas, claims = 3 if shape == Shape.QUORUM else 1, ["data", "log"] if shape == Shape.TWO_CLAIMS else ["data"]
        yield STATEFUL_SETS, APPLICATION, _stateful_set(APPLICATION, replicas, REPLICATED_CLASS, claims)


def twin(node: str) -> tuple[Resource, str, Object]:
    """Return a database of the class `instant` on this node."""
    name = f"{TWIN}-{node}"
    return STATEFUL_SETS, name, _stateful_set(name, 1, "instant", ["data"], nodeSelector={HOSTNAME: node})
