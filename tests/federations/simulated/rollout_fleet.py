"""Three members with real controllers and simulated nodes, for the tests of rollouts. `east` is in pull mode."""

import contextlib
from collections.abc import AsyncIterator, Awaitable, Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from cluster.api.resources import PODS, Resource
from cluster.machinery.objects import Object, is_ready
from federation.api.kinds import VERSION
from federation.api.resources import CLUSTERS, PLACEMENTS
from tests.federations.simulated.installed import InstalledStack, agent, installed_apiserver
from tests.federations.simulated.objects import Objects
from tests.federations.simulated.stack import real_member
from tests.waiting import TIMEOUT, until

NAMES = ("east", "north", "west")
NEVER_READY = [{"conditionType": "example.com/never"}]
POLL_SECONDS = 0.5


async def wait_for(query: Callable[[], Awaitable[Any]], expected: Any, seconds: float = TIMEOUT) -> None:
    """Poll rarely, because a rollout takes many seconds and a query reads all members."""

    async def is_equal() -> bool:
        actual = await query()
        assert actual == expected, actual
        return True

    await until(is_equal, repr(expected), seconds, interval=POLL_SECONDS, ignore=(AssertionError,))


@dataclass(frozen=True)
class Fleet:
    stack: InstalledStack
    api: Objects
    members: dict[str, Objects]

    async def kubectl_rollout(self, *arguments: str) -> str:
        return await self.stack.kubectl("rollout", *arguments)

    async def rollout(self, placement: str) -> Object:
        return ((await self.api.get(PLACEMENTS, placement)).get("spec") or {}).get("rollout") or {}

    async def cluster_states(self, placement: str) -> list[str]:
        return [cluster["state"] for cluster in (await self.rollout(placement))["clusters"]]

    async def wait_phase(self, placement: str, phase: str) -> Object:
        async def reached() -> Object | None:
            rollout = await self.rollout(placement)
            assert rollout.get("phase") != "Halted" or phase in ("Halted", "Complete"), rollout["message"]
            return rollout if rollout.get("phase") == phase else None

        return await until(reached, f"{placement} is {phase}", interval=POLL_SECONDS)

    async def pods(self, app: str) -> list[tuple[str, Object]]:
        """Return the Pods of an application that are not terminating, each with its cluster."""
        return [
            (name, pod)
            for name, member in self.members.items()
            for pod in await member.items(PODS, f"app={app}")
            if "deletionTimestamp" not in pod["metadata"]
        ]

    async def images(self, app: str, *, ready: bool | None = None) -> list[str]:
        """Return `cluster:image` for each Pod, sorted."""
        pods = [(name, pod) for name, pod in await self.pods(app) if ready in (None, is_ready(pod))]
        return sorted(f"{name}:{pod['spec']['containers'][0]['image']}" for name, pod in pods)

    async def wait_images(self, app: str, *wanted: str, ready: bool | None = True) -> None:
        await wait_for(lambda: self.images(app, ready=ready), sorted(wanted))

    async def set_image(self, resource: Resource, name: str, image: str) -> None:
        """Change a workload's image. Pods of the image `bad` never become ready."""
        pod = {
            "containers": [{"name": "app", "image": image}],
            "readinessGates": NEVER_READY if image == "bad" else None,
        }
        await self.api.patch(resource, name, {"spec": {"template": {"spec": pod}}}, patch_type="strategic")


def workload(kind: str, name: str, pod: Object | None = None, **spec: Any) -> Object:
    template = {"metadata": {"labels": {"app": name}}, "spec": {"containers": [{"name": "app", "image": "v1"}]}}
    template["spec"] |= pod or {}
    spec = {"selector": {"matchLabels": {"app": name}}, "template": template, **spec}
    return {"apiVersion": "apps/v1", "kind": kind, "metadata": {"name": name}, "spec": spec}


def staged(name: str, *stages: Object, **rollout: Any) -> Object:
    selectors = [{"apiVersion": "apps/v1", "kind": "Deployment", "name": name}]
    spec = {"resourceSelectors": selectors, "rollout": {"stages": stages, **rollout}}
    return {"apiVersion": VERSION, "kind": "PropagationPolicy", "metadata": {"name": name}, "spec": spec}


def stage(name: str, *clusters: str, **fields: Any) -> Object:
    return {"name": name, "clusters": {"clusterNames": clusters}, **fields}


@contextlib.asynccontextmanager
async def fleet(folder: Path) -> AsyncIterator[Fleet]:
    settings = {"hollow_nodes": 2, "hollow_job_seconds": float("inf")}
    async with installed_apiserver(folder) as stack:
        clients = {"east": await stack.exits.enter_async_context(real_member(**settings))}
        clients |= await stack.add_real_members(*NAMES[1:], **settings)
        api = Objects(stack.api)

        async def have_nodes() -> list[bool]:
            return [bool(cluster.get("status", {}).get("nodes")) for cluster in await api.items(CLUSTERS)]

        async with agent(clients["east"].config, (await stack.invite("east")).arguments):
            await stack.wait_phase(*NAMES)
            await wait_for(have_nodes, [True] * len(NAMES))
            yield Fleet(stack, api, {name: Objects(client) for name, client in clients.items()})
