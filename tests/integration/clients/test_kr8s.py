"""The kr8s client: create, patch, scale, label, watch and wait."""

import asyncio
import contextlib
from collections.abc import AsyncIterator
from typing import Any

import kr8s
import pytest
from kr8s.asyncio import objects

from tests.integration.control_plane_processes import ControlPlane
from tests.waiting import TIMEOUT

# kr8s warns about servers newer than those it was tested with.
pytestmark = pytest.mark.filterwarnings("ignore:Kubernetes version .* is not supported:UserWarning")


@pytest.fixture
async def api(plane: ControlPlane) -> AsyncIterator[Any]:
    client = await kr8s.asyncio.api(kubeconfig=str(plane.kubeconfig))
    yield client
    await client._session.aclose()  # kr8s has no public way to close its connections


def deployment(namespace: str) -> dict[str, Any]:
    pod = {"metadata": {"labels": {"app": "d"}}, "spec": {"containers": [{"name": "c", "image": "web:1"}]}}
    return {
        "apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "d", "namespace": namespace},
        "spec": {"replicas": 1, "selector": {"matchLabels": {"app": "d"}}, "template": pod},
    }  # fmt: skip


async def test_create_scale_and_label_deployment(api: Any, namespace: str) -> None:
    obj = await objects.Deployment(deployment(namespace), api=api)
    await obj.create()
    await obj.scale(2)
    await obj.label({"tier": "front"})
    await obj.annotate({"note": "hello"})

    async def pods() -> list[Any]:
        return [pod async for pod in api.get("pods", namespace=namespace, label_selector={"app": "d"})]

    async with asyncio.timeout(TIMEOUT):
        while len(await pods()) != 2:  # noqa: ASYNC110  the controller is another process
            await asyncio.sleep(0.1)
    await obj.refresh()
    assert (obj.replicas, obj.labels["tier"], obj.annotations["note"]) == (2, "front", "hello")
    await obj.delete(propagation_policy="Foreground")
    async with asyncio.timeout(TIMEOUT):
        while await obj.exists():
            for pod in await pods():  # there is no kubelet to terminate them
                if pod.metadata.get("deletionTimestamp"):  # the ReplicaSet would still replace any other
                    with contextlib.suppress(kr8s.NotFoundError):
                        await pod.delete(grace_period=0)
            await asyncio.sleep(0.1)
    assert await pods() == []


async def test_watch_and_wait_return_on_change(api: Any, namespace: str) -> None:
    config_map = await objects.ConfigMap(
        {"metadata": {"name": "c", "namespace": namespace}, "data": {"a": "1"}}, api=api
    )
    await config_map.create()
    seen = []
    async for kind, item in api.watch("configmaps", namespace=namespace):
        if item.name != "c":
            continue
        seen.append((kind, item.data["a"]))
        if kind == "ADDED":
            await config_map.patch({"data": {"a": "2"}})
        elif kind == "MODIFIED":
            await config_map.delete()
        else:
            break

    assert seen == [("ADDED", "1"), ("MODIFIED", "2"), ("DELETED", "2")]
    with pytest.raises(kr8s.NotFoundError):
        await config_map.refresh()


async def test_version_whoami_and_api_resources(api: Any, namespace: str) -> None:
    assert (await api.version())["gitVersion"].startswith("v1.36.")
    assert "admin" in await api.whoami()
    kinds = {(kind["kind"], kind["version"]) async for kind in _each(await api.api_resources())}
    assert {("Deployment", "apps/v1"), ("CustomResourceDefinition", "apiextensions.k8s.io/v1")} <= kinds


async def _each(items: list[Any]) -> Any:
    for item in items:
        yield item
