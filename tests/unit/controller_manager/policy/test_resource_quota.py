"""The resources that a quota counts, and its computed usage."""

import asyncio
import datetime
from typing import Any

import pytest

from cluster.api.quota import NODE_LOST
from cluster.api.resources import CONFIG_MAPS, PODS
from cluster.controller_manager.policy.resource_quota import QUOTAS, counted_kinds, used_of
from tests.fakes import virtual_time
from tests.fakes.controller_world import managed, settle
from tests.fakes.memory_api import MemoryApi, MemoryClient


@pytest.mark.parametrize(
    ("hard", "kinds"),
    [
        (["pods", "cpu", "limits.memory", "requests.example.com/gpu", "hugepages-2Mi"], {"pods"}),
        (["count/deployments.apps", "count/widgets.example.com"], {"deployments.apps", "widgets.example.com"}),
        (["services", "services.nodeports"], {"services"}),
        (["requests.storage", "gold.storageclass.storage.k8s.io/requests.storage"], {"persistentvolumeclaims"}),
        (
            ["secrets", "configmaps", "replicationcontrollers", "resourcequotas"],
            {"secrets", "configmaps", "replicationcontrollers", "resourcequotas"},
        ),
        ([], set()),
    ],
)
def test_quota_keys_determine_the_counted_kinds(hard: list[str], kinds: set[str]) -> None:
    assert counted_kinds(hard) == kinds


def pod(cpu: str, phase: str = "Running", **spec: Any) -> dict[str, Any]:
    containers = [{"name": "main", "image": "main", "resources": {"requests": {"cpu": cpu}} if cpu else {}}]
    return {"metadata": {"name": "p"}, "spec": {"containers": containers, **spec}, "status": {"phase": phase}}


def test_terminated_pods_count_only_as_objects() -> None:
    quota = {"spec": {"hard": {"pods": "10", "requests.cpu": "2", "count/pods": "10", "configmaps": "1"}}}
    objects = {"pods": [pod("500m"), pod("0.75"), pod("1", "Succeeded")], "configmaps": [{"metadata": {}}]}
    assert used_of(quota, objects) == {"pods": "2", "requests.cpu": "1250m", "count/pods": "3", "configmaps": "1"}


def test_scope_excludes_other_pods() -> None:
    quota = {"spec": {"hard": {"pods": "10"}, "scopes": ["BestEffort"]}}
    assert used_of(quota, {"pods": [pod("500m"), pod("")]}) == {"pods": "1"}


@pytest.mark.parametrize(
    ("operator", "values", "used"),
    [("Exists", [], "2"), ("DoesNotExist", [], "1"), ("In", ["gold"], "1"), ("NotIn", ["gold"], "3")],
)
def test_claims_are_counted_by_their_class(operator: str, values: list[str], used: str) -> None:
    scope = {"scopeName": "VolumeAttributesClass", "operator": operator, "values": values}
    quota = {"spec": {"hard": {"persistentvolumeclaims": "9"}, "scopeSelector": {"matchExpressions": [scope]}}}
    claims = [
        {"spec": {}},
        {"spec": {"volumeAttributesClassName": "silver"}},
        {"spec": {"volumeAttributesClassName": "silver"}, "status": {"currentVolumeAttributesClassName": "gold"}},
    ]

    assert used_of(quota, {"persistentvolumeclaims": claims}) == {"persistentvolumeclaims": used}


def test_devices_are_counted_by_class_at_their_maximum() -> None:
    gpus, tpus = (f"{name}.deviceclass.resource.k8s.io/devices" for name in ("gpu", "tpu"))

    def request(name: str, count: int | None) -> dict[str, Any]:
        mode = {"allocationMode": "All"} if count is None else {"allocationMode": "ExactCount", "count": count}
        return {"deviceClassName": name, **mode}

    requests = [
        {"exactly": request("gpu", 1)},
        {"firstAvailable": [request("gpu", 2), request("gpu", 3), request("tpu", None)]},
    ]
    claim = {"spec": {"devices": {"requests": requests}}}

    assert counted_kinds([gpus]) == {"resourceclaims.resource.k8s.io"}
    used = used_of({"spec": {"hard": {gpus: "9", tpus: "99"}}}, {"resourceclaims.resource.k8s.io": [claim]})
    assert used == {gpus: "4", tpus: "32"}


def test_pods_stuck_terminating_release_their_quota() -> None:
    quota = {"spec": {"hard": {"pods": "10", "count/pods": "10"}}}
    going = pod("1")
    going["metadata"] |= {"deletionTimestamp": "2026-01-01T00:00:00Z", "deletionGracePeriodSeconds": 30}

    def used(second: int) -> str:
        return used_of(quota, {"pods": [going]}, datetime.datetime(2026, 1, 1, 0, 0, second, tzinfo=datetime.UTC))[
            "pods"
        ]

    assert (used(30), used(31)) == ("1", "0")


def test_a_pod_on_a_dead_node_leaves_its_quota_to_its_stand_in_until_it_returns() -> None:
    async def play() -> None:
        api, metadata = MemoryApi(), {"name": "a", "namespace": "default"}
        await api.create(PODS, pod("1") | {"metadata": metadata})
        hard = dict.fromkeys(("pods", "count/pods", "requests.cpu"), "1")
        await api.create(QUOTAS, {"metadata": metadata, "spec": {"hard": hard}})
        async with managed(api, "resourcequota-controller"):
            for status, reason, used in (("True", "", "1"), ("False", NODE_LOST, "0"), ("False", "", "1")):
                change = {"status": {"conditions": [{"type": "Ready", "status": status, "reason": reason}]}}
                await MemoryClient(api).patch(PODS, "a", change, namespace="default", subresource="status")
                await asyncio.sleep(2)
                assert api.get(QUOTAS, "default", "a")["status"]["used"] == dict.fromkeys(hard, used)

    virtual_time.run(play())


def test_uncountable_resources_are_omitted_from_usage() -> None:
    quota = {"spec": {"hard": {"pods": "10", "count/widgets.example.com": "1"}}}
    assert used_of(quota, {"pods": []}) == {"pods": "0"}


def test_a_resource_is_watched_for_deletions_only_while_a_quota_counts_it() -> None:
    async def play() -> None:
        api, metadata = MemoryApi(), {"name": "a", "namespace": "default"}
        await api.create(CONFIG_MAPS, {"metadata": metadata})
        async with managed(api, "resourcequota-controller"):
            await settle(api)
            watches = len(api.store.listeners)
            await api.create(QUOTAS, {"metadata": metadata, "spec": {"hard": {"configmaps": "1"}}})
            await asyncio.sleep(905)
            await api.delete(CONFIG_MAPS, "default", "a")
            await asyncio.sleep(1)
            assert api.get(QUOTAS, "default", "a")["status"]["used"] == {"configmaps": "0"}
            await api.delete(QUOTAS, "default", "a")
            await settle(api)
            assert len(api.store.listeners) == watches

    virtual_time.run(play())
