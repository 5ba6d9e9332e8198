"""Nodes and claims for tests of the class `local`."""

from typing import Any

from cluster.api import resources
from cluster.api.storage import annotations
from cluster.controller_manager.volumes.protection import CLAIMS, VOLUMES
from cluster.machinery.objects import Object
from tests.fakes.memory_api import MemoryApi

GUARDS = {"persistentvolumeclaims": "kubernetes.io/pvc-protection", "persistentvolumes": "kubernetes.io/pv-protection"}


async def add_node(api: MemoryApi, name: str, *, port: int = 10250) -> None:
    labels = {"kubernetes.io/hostname": f"host-{name}"}
    node = await api.create(resources.NODES, {"metadata": {"name": name, "labels": labels}})
    node["status"] = {
        "conditions": [{"type": "Ready", "status": "True"}],
        "allocatable": {"ephemeral-storage": "100Gi"},
        "daemonEndpoints": {"kubeletEndpoint": {"Port": port}},
    }
    await api.update(resources.NODES, node, "status")


async def ask(api: MemoryApi, name: str, node: str, size: str = "1Gi", **spec: Any) -> None:
    """Create a claim with `node` as its selected Node."""
    claim_spec = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": size}}, **spec}
    metadata = {"name": name, "namespace": "default", "finalizers": [GUARDS["persistentvolumeclaims"]]}
    await api.create(CLAIMS, {"metadata": metadata, "spec": {"storageClassName": "local", **claim_spec}})
    await select(api, name, node)


async def select(api: MemoryApi, name: str, node: str) -> None:
    await api.patch(CLAIMS, "default", name, {"metadata": {"annotations": {annotations.SELECTED_NODE: node}}})


def claim(api: MemoryApi, name: str) -> Object:
    obj = api.get(CLAIMS, "default", name)
    assert obj is not None
    return obj


def volume_of(api: MemoryApi, name: str) -> Object:
    volume = api.get(VOLUMES, "", claim(api, name)["spec"]["volumeName"])
    assert volume is not None
    return volume
