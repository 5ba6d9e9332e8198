"""ResourceQuota admission charges all quotas or none, also for concurrent requests."""

import asyncio

import pytest

from cluster.api import resources
from cluster.api.quota import SHARED_STORAGE, usage_of
from cluster.apiserver.admission.quota import batches
from cluster.controller_manager.credentials import account_of
from cluster.machinery.objects import copy_object
from cluster.machinery.status_errors import Forbidden, InternalError, TooManyRequests
from tests.unit.apiserver.admission.chain_requests import UserInfo, admit, chain, named, pod, refused, request, world

QUOTAS = resources.named("resourcequotas")


def quota(name="q", **hard):
    hard = {key.replace("_", "."): value for key, value in hard.items()}
    return named("ResourceQuota", name, "ns", spec={"hard": hard}, status={"hard": hard, "used": {}})


def pods_used(objects):
    return [existing["status"]["used"].get("pods") for existing in objects.list(QUOTAS)]


def before_each_write(objects, action):
    update = objects.update

    async def update_after_action(resource, obj, subresource=""):
        await asyncio.sleep(0)
        action(obj["metadata"]["name"])
        return await update(resource, obj, subresource)

    objects.update = update_after_action


async def test_quota_is_charged_until_exhausted() -> None:
    objects = world(quota(pods="1"))

    await admit(objects, request(pod()))

    assert objects.get(resources.named("resourcequotas"), "ns", "q")["status"]["used"] == {"pods": "1"}
    assert await refused(objects, request(pod())) == (
        'pods "x1" is forbidden: exceeded quota: q, requested: pods=1, used: pods=1, limited: pods=1'
    )


async def test_a_claim_for_a_former_nodes_writes_counts_only_as_far_as_it_is_expanded() -> None:
    def claim(size):
        spec = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": size}}}
        return named("PersistentVolumeClaim", "kept", "ns", spec=spec)

    objects, kind = world(quota(requests_storage="1Gi")), "persistentvolumeclaims"
    assert "exceeded quota" in await refused(objects, request(claim("5Gi"), resource=kind))
    user = UserInfo(f"system:serviceaccount:kube-system:{account_of('volume-replica-controller')}")
    await admit(objects, request(claim("5Gi"), resource=kind, user=user))
    assert objects.writes == []

    status = {"status": {"allocatedResources": {SHARED_STORAGE: "5Gi"}}}
    assert [usage_of(kind, claim(size) | status)["requests.storage"].value for size in ("5Gi", "6Gi")] == [0, 2**30]


async def test_compute_quota_requires_requests_and_limits() -> None:
    assert await refused(world(quota(requests_cpu="1", limits_memory="1Gi")), request(pod())) == (
        'pods "x1" is forbidden: failed quota: q: must specify limits.memory for: c; requests.cpu for: c'
    )


async def test_dry_run_does_not_charge_quota() -> None:
    objects = world(quota(pods="1"))
    requested = request(pod())
    requested.dry_run = True

    await admit(objects, requested)

    assert objects.writes == []


@pytest.mark.parametrize("limits", [("10", "1"), ("1", "10")])
async def test_refused_request_is_charged_to_no_quota(limits):
    objects = world(quota("a", pods=limits[0]), quota("b", pods=limits[1]))
    await admit(objects, request(pod()))

    assert "exceeded quota" in await refused(objects, request(pod()))
    assert pods_used(objects) == ["1", "1"]


@pytest.mark.parametrize("processes", [1, 4])
async def test_burst_fills_the_quota_exactly(processes):
    objects = world(quota("a", pods="1000"), quota("b", pods="150"))
    before_each_write(objects, lambda _: None)
    chains = [chain(objects) for _ in range(processes)]

    creates = (chains[number % processes].validate(request(pod())) for number in range(200))
    results = await asyncio.gather(*creates, return_exceptions=True)

    assert results.count(None) == 150
    assert {type(result) for result in results if result} == {Forbidden}
    assert pods_used(objects) == ["150", "150"]
    assert len(objects.writes) <= 2 * processes


async def test_charge_is_refunded_if_another_process_fills_a_later_quota():
    objects = world(quota("a", pods="5"), quota("b", pods="9"))
    full = quota("b", pods="9")
    full["status"]["used"] = {"pods": "9"}
    before_each_write(objects, lambda name: name == "b" and objects.put(full))

    assert "exceeded quota: b" in await refused(objects, request(pod()))
    assert pods_used(objects) == ["0", "9"]


async def test_deleted_quota_does_not_block_a_request():
    objects = world(quota("a", pods="5"), quota("b", pods="9"))
    before_each_write(objects, lambda name: name == "a" and objects.remove(QUOTAS, "ns", "a"))

    await admit(objects, request(pod()))

    assert pods_used(objects) == ["1"]


async def test_endless_conflicts_ask_the_client_to_retry(monkeypatch):
    monkeypatch.setattr(batches, "RETRY_SECONDS", 0.01)
    objects = world(quota(pods="5"))
    before_each_write(objects, lambda _: objects.put(copy_object(quota(pods="5"))))

    with pytest.raises(TooManyRequests):
        await admit(objects, request(pod()))


async def test_failed_write_fails_every_request_of_the_batch():
    def fail(_):
        raise InternalError("etcd is down")

    objects = world(quota(pods="5"))
    before_each_write(objects, fail)
    admission = chain(objects)

    results = await asyncio.gather(*(admission.validate(request(pod())) for _ in range(2)), return_exceptions=True)

    assert [type(result) for result in results] == [InternalError] * 2


async def test_canceled_request_is_not_charged():
    objects = world(quota(pods="5"))
    admission = chain(objects)
    canceled, other = (asyncio.create_task(admission.validate(request(pod()))) for _ in range(2))
    await asyncio.sleep(0)
    canceled.cancel()

    await other

    assert pods_used(objects) == ["1"]
