"""Address pools and the LoadBalancer Services that use them."""

from typing import Any

from cluster.api import resources
from cluster.machinery.objects import Object
from tests.fakes.memory_api import MemoryApi


def service(name: str, port: int = 80, annotations: dict[str, str] | None = None, **spec: Any) -> Object:
    metadata = {"name": name, "namespace": "default", "annotations": annotations or {}}
    return {"metadata": metadata, "spec": {"type": "LoadBalancer", "ports": [{"port": port}], **spec}}


def pool(*texts: str) -> Object:
    metadata = {"name": "office", "namespace": "kube-system", "labels": {"hanse.io/address-pool": ""}}
    return {"metadata": metadata, "data": {f"part-{n}": text for n, text in enumerate(texts)}}


def assigned(api: MemoryApi) -> dict[str, str]:
    balancers = {obj["metadata"]["name"]: obj["status"]["loadBalancer"] for obj in api.list(resources.SERVICES)}
    return {name: balancer["ingress"][0]["ip"] for name, balancer in balancers.items() if balancer.get("ingress")}
