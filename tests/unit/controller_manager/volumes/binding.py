"""Claims and volumes for tests of the binder."""

from typing import Any

from cluster.api import resources
from cluster.controller_manager.volumes.protection import CLAIMS, VOLUMES
from cluster.machinery.objects import Object
from tests.fakes.memory_api import MemoryApi

BINDER = "persistentvolume-binder-controller"


def claim(name: str = "data", size: str = "1Gi", **spec: Any) -> Object:
    claim_spec = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": size}}, **spec}
    return {"metadata": {"name": name, "namespace": "default"}, "spec": claim_spec}


def volume(name: str, size: str = "1Gi", **spec: Any) -> Object:
    offered = {
        "capacity": {"storage": size},
        "accessModes": ["ReadWriteOnce"],
        "persistentVolumeReclaimPolicy": "Retain",
        "nfs": {"server": "files.example.com", "path": "/"},
        **spec,
    }
    return {"metadata": {"name": name}, "spec": offered}


def events(api: MemoryApi) -> dict[str, str]:
    """Messages by their reason."""
    return {event["reason"]: event["message"] for event in api.list(resources.EVENTS)}


def phases(api: MemoryApi) -> dict[str, str]:
    return {o["metadata"]["name"]: o["status"]["phase"] for kind in (CLAIMS, VOLUMES) for o in api.list(kind)}
