"""The ResourceClaim controller: creating claims for Pods and releasing them."""

import asyncio

import pytest

from cluster.api import resources
from cluster.controller_manager.devices.resource_claim import FINALIZER, RESOURCE_CLAIMS, TEMPLATES, name_prefix
from cluster.machinery.objects import Object
from tests.fakes import virtual_time
from tests.fakes.controller_world import managed, settle
from tests.fakes.memory_api import Faults, MemoryApi

CONTROLLER = "resourceclaim-controller"
DEVICES = {"devices": {"requests": [{"name": "gpu", "exactly": {"deviceClassName": "gpu.example.com"}}]}}
RESULT = {"request": "gpu", "driver": "gpu.example.com", "pool": "n1", "device": "gpu0"}
ALLOCATION = {"devices": {"results": [RESULT]}}


def pod(name: str, **claim: str) -> Object:
    spec = {"containers": [{"name": "main", "image": "v1"}], "resourceClaims": [{"name": "gpu", **claim}]}
    return {"metadata": {"name": name, "namespace": "default"}, "spec": spec}


async def allocate(api: MemoryApi, claim: Object, *users: Object) -> None:
    """Allocate a claim as the scheduler does."""
    held = {**claim, "metadata": {**claim["metadata"], "finalizers": [FINALIZER]}}
    held = await api.update(RESOURCE_CLAIMS, held)
    reserved = [{"resource": "pods", "name": u["metadata"]["name"], "uid": u["metadata"]["uid"]} for u in users]
    status = {"allocation": ALLOCATION, "reservedFor": reserved}
    await api.update(RESOURCE_CLAIMS, {**held, "status": status}, subresource="status")


@pytest.mark.parametrize("dies_after", [0, 1, 2])
def test_pod_gets_exactly_one_claim(dies_after: int) -> None:
    async def play() -> None:
        api = MemoryApi()
        await api.create(resources.PODS, pod("train", resourceClaimTemplateName="gpus"))
        if dies_after:
            async with asyncio.timeout(3600):
                await _interrupted(api, dies_after)
        async with managed(api, CONTROLLER):
            await settle(api)
            if not dies_after:
                assert api.list(RESOURCE_CLAIMS) == [], "its template is not there yet"
                await _template(api)
                await settle(api)
        [claim], [train] = api.list(RESOURCE_CLAIMS), api.list(resources.PODS)
        assert claim["metadata"]["name"].startswith("train-gpu-")
        assert claim["metadata"]["labels"] == {"team": "lab"}
        assert train["status"]["resourceClaimStatuses"] == [
            {"name": "gpu", "resourceClaimName": claim["metadata"]["name"]}
        ]

    virtual_time.run(play())


async def _template(api: MemoryApi) -> None:
    spec = {"metadata": {"labels": {"team": "lab"}}, "spec": DEVICES}
    await api.create(TEMPLATES, {"metadata": {"name": "gpus", "namespace": "default"}, "spec": spec})


async def _interrupted(api: MemoryApi, writes: int) -> None:
    await _template(api)
    async with managed(api, CONTROLLER, Faults(dies_after=writes)) as client:
        await client.dead.wait()


def test_devices_are_released_after_their_last_pod() -> None:
    async def play() -> None:
        api = MemoryApi()
        await api.create(RESOURCE_CLAIMS, {"metadata": {"name": "shared", "namespace": "default"}, "spec": DEVICES})
        users = [await api.create(resources.PODS, pod(name, resourceClaimName="shared")) for name in ("a", "b")]
        async with managed(api, CONTROLLER):
            await allocate(api, api.list(RESOURCE_CLAIMS)[0], *users)
            await settle(api)
            await api.delete(resources.PODS, "default", "a", {"gracePeriodSeconds": 0})
            await settle(api)
            [claim] = api.list(RESOURCE_CLAIMS)
            assert [user["name"] for user in claim["status"]["reservedFor"]] == ["b"]
            assert claim["status"]["allocation"]
            await api.patch(resources.PODS, "default", "b", {"status": {"phase": "Succeeded"}}, subresource="status")
            await settle(api)
            [claim] = api.list(RESOURCE_CLAIMS)
            assert not claim.get("status")
            assert not claim["metadata"].get("finalizers")

    virtual_time.run(play())


def test_generated_claim_is_deleted_when_its_pod_terminates() -> None:
    async def play() -> None:
        api = MemoryApi()
        await _template(api)
        await api.create(resources.PODS, pod("train", resourceClaimTemplateName="gpus"))
        async with managed(api, CONTROLLER):
            await settle(api)
            await allocate(api, api.list(RESOURCE_CLAIMS)[0], *api.list(resources.PODS))
            await api.patch(resources.PODS, "default", "train", {"status": {"phase": "Failed"}}, subresource="status")
            await settle(api)
        assert api.list(RESOURCE_CLAIMS) == []

    virtual_time.run(play())


def test_manually_bound_pod_reserves_an_allocated_claim() -> None:
    async def play() -> None:
        api = MemoryApi()
        await api.create(RESOURCE_CLAIMS, {"metadata": {"name": "shared", "namespace": "default"}, "spec": DEVICES})
        first = await api.create(resources.PODS, pod("first", resourceClaimName="shared"))
        second = pod("second", resourceClaimName="shared")
        second["spec"]["nodeName"] = "n1"
        await api.create(resources.PODS, second)
        async with managed(api, CONTROLLER):
            await settle(api)
            await allocate(api, api.list(RESOURCE_CLAIMS)[0], first)
            await settle(api)
        [claim] = api.list(RESOURCE_CLAIMS)
        assert [user["name"] for user in claim["status"]["reservedFor"]] == ["first", "second"]

    virtual_time.run(play())


@pytest.mark.parametrize(
    ("pod_name", "claim", "prefix"),
    [("train", "gpu", "train-gpu-"), ("p" * 60, "c" * 20, f"{'p' * 41}-{'c' * 13}")],
)
def test_claim_name_contains_the_pod_and_claim_names(pod_name: str, claim: str, prefix: str) -> None:
    assert name_prefix(pod_name, claim) == prefix
