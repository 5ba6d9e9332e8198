"""An application's namespace in one member. Every method raises ApiError, or the error of `connect`."""

import asyncio
import contextlib
from collections.abc import Callable, Collection, Iterable
from dataclasses import dataclass

from cluster.api.quota import is_terminal
from cluster.api.resources import PODS, Resource, by_kind
from cluster.client.discovery import served_resources
from cluster.client.rest import ApiClient
from cluster.data.applications.dead_nodes import dead_nodes
from cluster.data.applications.selection import list_all
from cluster.data.kinds import CLAIMS, WORKLOADS
from cluster.data.waiting import wait_until
from cluster.machinery.objects import Object, is_ready, key_of, name_of
from cluster.machinery.status_errors import NotFound
from federation.api.refs import Ref, ref_of
from federation.applications.decisions.stopping import is_stopped
from federation.applications.members.workloads import Workloads
from federation.placement.kind_rules import KindPaths


@dataclass(frozen=True, slots=True)
class Site:
    name: str
    namespace: str
    connect: Callable[[str], ApiClient]
    """Called on each use, because a rollback must work after the target has left the federation."""

    @property
    def client(self) -> ApiClient:
        return self.connect(self.name)

    async def claims(self) -> dict[str, Object]:
        return {name_of(claim): claim for claim in await list_all(self.client, CLAIMS, self.namespace)}

    async def pods(self) -> list[Object]:
        return await list_all(self.client, PODS, self.namespace)

    async def workloads(self, silent_nodes: Collection[str] = ()) -> Workloads:
        """Read the workloads and Pods. `silent_nodes` count as dead, although the cluster may not know that yet."""
        pods, *lists = await asyncio.gather(
            *(list_all(self.client, kind, self.namespace) for kind in (PODS, *WORKLOADS))
        )
        # The node controller marks the Pods of a dead node as not ready.
        is_well = all(
            is_terminal(pod) or (is_ready(pod) and "deletionTimestamp" not in pod["metadata"]) for pod in pods
        )
        dead = set() if is_well else await dead_nodes(self.client)
        return Workloads((workload for listed in lists for workload in listed), pods, {*dead, *silent_nodes})

    async def why_not_stopped(self, workloads: Iterable[tuple[Resource, str, KindPaths]]) -> str:
        """Name a workload or a custom resource that may still create Pods."""
        for resource, name, paths in workloads:
            with contextlib.suppress(NotFound):
                if not is_stopped(await self.client.get(resource, name, namespace=self.namespace), paths):
                    return f"{resource.kind} {name} has not stopped yet"
        return ""

    async def delete_stuck_pods(self, running: Workloads, stopped: Collection[Ref]) -> None:
        """Delete the Pods that a stopped StatefulSet leaves running, because it waits for one on a dead node."""
        for pod in running.stuck(stopped):
            await self.delete(pod)

    async def delete_spawned_pods(self, running: Workloads, claims: Collection[str]) -> None:
        """Delete the Pods that a program has created on the claims, because they have no workload to stop."""
        for pod in running.spawned(claims):
            await self.delete(pod)

    async def delete_jobs_without(self, lost_claims: Collection[str]) -> None:
        """Delete the Jobs that suspended CronJobs have left. Their Pods would start on a half-restored claim."""
        for job in (await self.workloads()).jobs_without(lost_claims) if lost_claims else ():
            await self.delete(job)

    async def served(self) -> dict[tuple[str, str], Resource]:
        """Return the resources by apiVersion and kind."""
        served, _ = await served_resources(self.client)
        return {(resource.api_version, resource.kind): resource for resource in served}

    async def resource_of(self, obj: Object) -> Resource:
        kind = obj["apiVersion"], obj["kind"]
        if (resource := by_kind(*kind) or (await self.served()).get(kind)) is None:
            raise NotFound(f"{self.name} does not serve {obj['kind']} in {obj['apiVersion']}")
        return resource

    async def find(self, obj: Object) -> Object | None:
        """Return this cluster's object of the same kind and name."""
        with contextlib.suppress(NotFound):
            return await self.client.get(await self.resource_of(obj), name_of(obj), namespace=key_of(obj).namespace)
        return None

    async def find_namespace(self) -> Object | None:
        return await self.find({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": self.namespace}})

    async def patch(self, obj: Object, patch: Object) -> Object:
        return await self.client.patch(
            await self.resource_of(obj), name_of(obj), patch, namespace=key_of(obj).namespace
        )

    async def delete(self, obj: Object, *preconditions: str) -> None:
        """Delete an object that was read from this cluster, if it has the same UID and other fields of metadata."""
        expected = {field: obj["metadata"][field] for field in ("uid", *preconditions)}
        options = {"propagationPolicy": "Background", "preconditions": expected}
        with contextlib.suppress(NotFound):
            resource = await self.resource_of(obj)
            await self.client.delete(resource, name_of(obj), namespace=key_of(obj).namespace, options=options)

    async def wait_until_gone(self, obj: Object, seconds: float) -> None:
        async def obstacle() -> str:
            current = await self.find(obj)
            exists = current is not None and current["metadata"]["uid"] == obj["metadata"]["uid"]
            return f"{ref_of(obj)} is still being deleted in {self.name}" if exists else ""

        await wait_until(obstacle, seconds)
