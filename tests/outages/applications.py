"""An application in a namespace of its own: a workload of any kind, with a Service."""

import asyncio
import contextlib
from dataclasses import dataclass

from cluster.api import resources
from cluster.api.resources import NAMESPACES, PODS, SERVICES
from cluster.machinery.objects import Object, is_being_deleted, is_ready, name_of
from cluster.machinery.status_errors import NotFound
from tests.outages.cluster import WORKERS, Cluster
from tests.waiting import until

KINDS = {
    "Deployment": "deployments.apps",
    "Recreate": "deployments.apps",
    "StatefulSet": "statefulsets.apps",
    "DaemonSet": "daemonsets.apps",
    "ReplicaSet": "replicasets.apps",
    "ReplicationController": "replicationcontrollers",
    "Pod": "pods",
}
ROLLING = ("Deployment", "Recreate", "StatefulSet", "DaemonSet")
SCALING = ("Deployment", "Recreate", "StatefulSet", "ReplicaSet", "ReplicationController")
CLAIM_SPEC = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}


def probe(name: str, **fields: int) -> Object:
    return {"exec": {"command": [name]}, "periodSeconds": 5, **fields}


def pod_spec(tag: str = "good", container: Object | None = None, **fields: object) -> Object:
    """A container that starts slowly says so in its liveness probe, as those of charts do."""
    main = {
        "name": "main",
        "image": f"registry.example/app:{tag}",
        "ports": [{"name": "http", "containerPort": 80}],
        "resources": {"requests": {"cpu": "10m"}},
        "readinessProbe": probe("ready"),
        "livenessProbe": probe("live", initialDelaySeconds=120 if tag.startswith("slow") else 5),
    }
    return {"containers": [main | (container or {})], **fields}


@dataclass
class Application:
    cluster: Cluster
    namespace: str
    kind: str
    replicas: int
    name: str = "app"

    @property
    def wanted(self) -> int:
        return {"DaemonSet": len(WORKERS), "Pod": 1}.get(self.kind, self.replicas)

    async def create(self, plural: str, name: str, metadata: Object | None = None, **fields: object) -> Object:
        kind = resources.named(plural)
        metadata = {"name": name, **({"namespace": self.namespace} if kind.namespaced else {}), **(metadata or {})}
        head = {"apiVersion": kind.api_version, "kind": kind.kind, "metadata": metadata}
        return await self.cluster.client.create(kind, head | fields)

    async def patch(self, plural: str, name: str, patch: object, patch_type: str = "merge") -> None:
        kind = resources.named(plural)
        namespace = self.namespace if kind.namespaced else ""
        await self.cluster.client.patch(kind, name, patch, namespace=namespace, patch_type=patch_type)

    async def delete(self, plural: str, name: str) -> None:
        kind = resources.named(plural)
        with contextlib.suppress(NotFound):
            await self.cluster.client.delete(kind, name, namespace=self.namespace if kind.namespaced else "")

    async def pods(self) -> list[Object]:
        listed = await self.cluster.client.list(PODS, namespace=self.namespace, label_selector=f"app={self.name}")
        return listed["items"]

    async def create_namespace(self) -> None:
        await self.create(NAMESPACES.plural, self.namespace)
        await asyncio.sleep(1)

    async def install(self, spec: Object) -> None:
        ports = [{"name": "web", "port": 80, "targetPort": "http"}]
        await self.create(SERVICES.plural, self.name, spec={"selector": {"app": self.name}, "ports": ports})
        await self._create_workload(spec)

    async def _create_workload(self, pod: Object) -> None:
        labels = {"app": self.name}
        if self.kind == "Pod":
            await self.create("pods", self.name, {"labels": labels}, spec=pod)
            return
        spec: Object = {"selector": {"matchLabels": labels}, "template": {"metadata": {"labels": labels}, "spec": pod}}
        spec |= {"replicas": self.replicas} if self.kind in SCALING else {}
        spec |= {
            "Recreate": {"strategy": {"type": "Recreate"}},
            "StatefulSet": {"volumeClaimTemplates": [{"metadata": {"name": "data"}, "spec": CLAIM_SPEC}]},
            "ReplicationController": {"selector": labels},
        }.get(self.kind, {})
        await self.create(KINDS[self.kind], self.name, spec=spec)

    async def update(self, spec: Object) -> None:
        """Replace the Pods' spec. For a kind without rollouts, also replace the Pods."""
        if self.kind != "Pod":
            replacement = [{"op": "replace", "path": "/spec/template/spec", "value": spec}]
            await self.patch(KINDS[self.kind], self.name, replacement, "json")
        if self.kind not in ROLLING:
            await asyncio.sleep(1)
            await self.delete_pods()
        if self.kind == "Pod":
            await until(self._has_no_pods, timeout=300, interval=1)
            await self._create_workload(spec)

    async def _has_no_pods(self) -> bool:
        return not await self.pods()

    async def scale(self, replicas: int) -> None:
        self.replicas = replicas
        await self.patch(KINDS[self.kind], self.name, {"spec": {"replicas": replicas}})

    async def delete_pods(self, node: str = "") -> None:
        for pod in await self.pods():
            if node in ("", pod["spec"].get("nodeName")):
                await self.delete("pods", name_of(pod))

    async def wait_whole(self, seconds: float = 900) -> None:
        """Wait until it has had exactly its Pods, all ready and equal, for two looks in a row."""
        looks = 0
        for _ in range(int(seconds / 5)):
            await asyncio.sleep(5)
            pods = await self.pods()
            is_whole = len(pods) == self.wanted and all(is_ready(pod) and not is_being_deleted(pod) for pod in pods)
            looks = looks + 1 if is_whole and len({pod["spec"]["containers"][0]["image"] for pod in pods}) < 2 else 0
            if looks == 2:
                return
        raise AssertionError(f"{self.namespace} has not recovered: {[pod['status'] for pod in await self.pods()]}")
