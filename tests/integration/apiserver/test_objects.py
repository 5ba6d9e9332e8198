"""Tests basic object operations on a real apiserver, with etcd and with the embedded store."""

import asyncio
import json
from typing import TYPE_CHECKING, Any

import pytest
import yaml

from tests.integration.conftest import BOTH_STORES

if TYPE_CHECKING:
    from tests.integration.conftest import Api

pytestmark = BOTH_STORES
MERGE = "application/merge-patch+json"


def config_map(name: str, **data: str) -> dict[str, Any]:
    return {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name}, "data": data}


async def test_an_object_can_be_created_read_changed_and_deleted(api: "Api") -> None:
    base = await api.namespace("t-crud")
    assert (await api.call("POST", f"{base}/configmaps", config_map("a", k="1")))[0] == 201
    status, again = await api.call("POST", f"{base}/configmaps", config_map("a", k="1"))
    assert (status, again["reason"]) == (409, "AlreadyExists")
    _, changed = await api.call("PATCH", f"{base}/configmaps/a", {"data": {"k": "2"}}, MERGE)
    _, read = await api.call("GET", f"{base}/configmaps/a")
    assert read == changed
    assert (await api.call("DELETE", f"{base}/configmaps/a"))[1]["status"] == "Success"
    assert (await api.call("GET", f"{base}/configmaps/a"))[0] == 404


async def test_no_op_write_keeps_the_resource_version(api: "Api") -> None:
    base = await api.namespace("t-noop")
    _, created = await api.call("POST", f"{base}/configmaps", config_map("a", k="1"))
    _, same = await api.call("PATCH", f"{base}/configmaps/a", {"data": {"k": "1"}}, MERGE)
    assert same["metadata"]["resourceVersion"] == created["metadata"]["resourceVersion"]


async def test_resource_version_zero_is_not_an_update_precondition(api: "Api") -> None:
    base = await api.namespace("t-zero")
    await api.call("POST", f"{base}/configmaps", config_map("a", k="1"))
    update = config_map("a", k="2")
    update["metadata"]["resourceVersion"] = "0"
    status, changed = await api.call("PUT", f"{base}/configmaps/a", update)
    assert (status, changed["data"]) == (200, {"k": "2"})


async def test_concurrent_applies_of_a_new_object_do_not_conflict(api: "Api") -> None:
    base = await api.namespace("t-apply-race")

    async def apply(name: str, manager: int) -> int:
        body = config_map(name, **{f"k{manager}": "x"})
        path = f"{base}/configmaps/{name}?fieldManager=m{manager}"
        return (await api.call("PATCH", path, body, "application/apply-patch+yaml"))[0]

    statuses = await asyncio.gather(*(apply(f"c{number}", manager) for number in range(10) for manager in range(4)))
    assert set(statuses) == {200, 201}
    _, listed = await api.call("GET", f"{base}/configmaps")
    assert all(len(item["data"]) == 4 for item in listed["items"])


async def test_a_dry_run_stores_nothing(api: "Api") -> None:
    base = await api.namespace("t-dry")
    status, _ = await api.call("POST", f"{base}/configmaps?dryRun=All", config_map("a"))
    assert status == 201
    assert (await api.call("GET", f"{base}/configmaps/a"))[0] == 404


async def test_concurrent_patches_are_all_applied(api: "Api") -> None:
    base = await api.namespace("t-race")
    await api.call("POST", f"{base}/configmaps", config_map("a"))
    patches = [api.call("PATCH", f"{base}/configmaps/a", {"data": {f"k{i}": "x"}}, MERGE) for i in range(20)]
    assert {status for status, _ in await asyncio.gather(*patches)} == {200}
    assert len((await api.call("GET", f"{base}/configmaps/a"))[1]["data"]) == 20


async def test_pages_show_one_revision_even_when_objects_change_in_between(api: "Api") -> None:
    base = await api.namespace("t-pages")
    for number in range(5):
        await api.call("POST", f"{base}/configmaps", config_map(f"c{number}"))
    _, first = await api.call("GET", f"{base}/configmaps?limit=2")
    assert first["metadata"]["remainingItemCount"] == 3
    await api.call("DELETE", f"{base}/configmaps/c3")
    await api.call("POST", f"{base}/configmaps", config_map("c9"))
    token = first["metadata"]["continue"]
    _, rest = await api.call("GET", f"{base}/configmaps?limit=10&continue={token}")
    assert [item["metadata"]["name"] for item in rest["items"]] == ["c2", "c3", "c4"]


async def test_watch_resumes_from_a_version_and_sends_each_change_once(api: "Api") -> None:
    base = await api.namespace("t-watch")
    _, created = await api.call("POST", f"{base}/configmaps", config_map("a", k="1"))
    await api.call("PATCH", f"{base}/configmaps/a", {"data": {"k": "2"}}, MERGE)
    await api.call("DELETE", f"{base}/configmaps/a")
    await api.server.cache.catch_up()
    version = created["metadata"]["resourceVersion"]
    path = f"{base}/configmaps?watch=1&timeoutSeconds=1&resourceVersion={version}"
    async with api.session.get(api.url + path) as response:
        events = [json.loads(line) async for line in response.content]
    assert [event["type"] for event in events] == ["MODIFIED", "DELETED"]
    versions = [int(event["object"]["metadata"]["resourceVersion"]) for event in events]
    assert int(version) < versions[0] < versions[1]


async def test_filtered_watch_sends_added_and_deleted_as_objects_match_and_stop_matching(api: "Api") -> None:
    base = await api.namespace("t-select")
    path = f"{base}/configmaps?watch=1&timeoutSeconds=50&labelSelector=on%3D1"
    async with api.session.get(api.url + path) as response:
        await api.call("POST", f"{base}/configmaps", config_map("a"))
        await api.call("PATCH", f"{base}/configmaps/a", {"metadata": {"labels": {"on": "1"}}}, MERGE)
        await api.call("PATCH", f"{base}/configmaps/a", {"metadata": {"labels": {"on": "0"}}}, MERGE)
        await api.call("POST", f"{base}/configmaps", {"metadata": {"name": "last", "labels": {"on": "1"}}})
        events = [json.loads(await response.content.readline()) for _ in range(3)]
    seen = [(event["type"], event["object"]["metadata"]["name"]) for event in events]
    assert seen == [("ADDED", "a"), ("DELETED", "a"), ("ADDED", "last")]


async def test_watch_list_ends_initial_events_with_a_bookmark(api: "Api") -> None:
    base = await api.namespace("t-watchlist")
    await api.call("POST", f"{base}/configmaps", config_map("a"))
    path = (
        f"{base}/configmaps?watch=1&timeoutSeconds=1&sendInitialEvents=true"
        "&resourceVersionMatch=NotOlderThan&allowWatchBookmarks=true"
    )
    async with api.session.get(api.url + path) as response:
        events = [json.loads(line) async for line in response.content]
    assert [event["type"] for event in events] == ["ADDED", "BOOKMARK"]
    assert events[1]["object"]["metadata"]["annotations"] == {"k8s.io/initial-events-end": "true"}


async def test_two_services_never_get_the_same_address_or_port(api: "Api") -> None:
    base = await api.namespace("t-services")

    def service(name: str) -> dict[str, Any]:
        spec = {"type": "NodePort", "ports": [{"port": 80}]}
        return {"apiVersion": "v1", "kind": "Service", "metadata": {"name": name}, "spec": spec}

    responses = await asyncio.gather(*(api.call("POST", f"{base}/services", service(f"s{i}")) for i in range(20)))
    assert {status for status, _ in responses} == {201}
    assert len({obj["spec"]["clusterIP"] for _, obj in responses}) == 20
    assert len({obj["spec"]["ports"][0]["nodePort"] for _, obj in responses}) == 20
    address = responses[0][1]["spec"]["clusterIP"]
    await api.call("DELETE", f"{base}/services/s0")
    assert (await api.call("GET", f"/apis/networking.k8s.io/v1/ipaddresses/{address}"))[0] == 404


async def test_pod_is_bound_once_and_its_disruption_budget_blocks_eviction(api: "Api") -> None:
    base = await api.namespace("t-pods")
    spec = {"containers": [{"name": "c", "image": "i"}]}
    metadata = {"name": "p", "labels": {"app": "p"}}
    assert (await api.call("POST", f"{base}/pods", {"kind": "Pod", "metadata": metadata, "spec": spec}))[0] == 201
    binding = {"metadata": {"name": "p"}, "target": {"kind": "Node", "name": "n"}}
    assert (await api.call("POST", f"{base}/pods/p/binding", binding))[0] == 201
    assert (await api.call("POST", f"{base}/pods/p/binding", binding))[0] == 409
    running = {"status": {"phase": "Running", "conditions": [{"type": "Ready", "status": "True"}]}}
    assert (await api.call("PATCH", f"{base}/pods/p/status", running, MERGE))[0] == 200
    budget = {"metadata": {"name": "b"}, "spec": {"minAvailable": 1, "selector": {"matchLabels": {"app": "p"}}}}
    path = "/apis/policy/v1/namespaces/t-pods/poddisruptionbudgets"
    assert (await api.call("POST", path, budget))[0] == 201
    status, rejected = await api.call("POST", f"{base}/pods/p/eviction", {"metadata": {"name": "p"}})
    assert (status, rejected["details"]["causes"][0]["reason"]) == (429, "DisruptionBudget")

    await api.call("DELETE", f"{path}/b")
    assert (await api.call("POST", f"{base}/pods/p/eviction", {"metadata": {"name": "p"}}))[0] == 201
    _, evicted = await api.call("GET", f"{base}/pods/p")
    reported = {c["type"]: (c["status"], c.get("reason")) for c in evicted["status"]["conditions"]}
    assert reported["DisruptionTarget"] == ("True", "EvictionByEvictionAPI"), "a Job's failure policy can ask for it"
    assert evicted["metadata"]["deletionTimestamp"]


async def test_deleted_object_remains_until_its_last_finalizer_is_removed(api: "Api") -> None:
    base = await api.namespace("t-final")
    obj = config_map("a")
    obj["metadata"]["finalizers"] = ["example.com/hold"]
    await api.call("POST", f"{base}/configmaps", obj)
    _, marked = await api.call("DELETE", f"{base}/configmaps/a")
    assert marked["metadata"]["deletionTimestamp"]
    await api.call("PATCH", f"{base}/configmaps/a", {"metadata": {"finalizers": None}}, MERGE)
    assert (await api.call("GET", f"{base}/configmaps/a"))[0] == 404


@pytest.mark.parametrize("name", ["a%2Fb", "a%00"])
async def test_names_that_could_escape_their_key_prefix_are_rejected(api: "Api", name: str) -> None:
    status, _ = await api.call("GET", f"/api/v1/namespaces/default/configmaps/{name}")
    assert status in (400, 404)


async def test_objects_and_errors_can_be_returned_as_yaml(api: "Api") -> None:
    base = await api.namespace("t-yaml")
    await api.call("POST", f"{base}/configmaps", config_map("a", k="yes"))
    status, text = await api.call("GET", f"{base}/configmaps/a", Accept="application/yaml")
    assert status == 200
    assert yaml.safe_load(text)["data"] == {"k": "yes"}
    status, text = await api.call("GET", f"{base}/configmaps/b", Accept="application/yaml")
    assert (status, yaml.safe_load(text)["reason"]) == (404, "NotFound")
    assert (await api.call("GET", f"{base}/configmaps?watch=1", Accept="application/yaml"))[0] == 406


async def test_rejected_or_raced_service_update_leaks_no_cluster_ip(api: "Api") -> None:
    base = await api.namespace("t-undo")
    spec = {"type": "ExternalName", "externalName": "a.example.com", "ports": [{"port": 80}]}
    obj = {"apiVersion": "v1", "kind": "Service", "metadata": {"name": "s"}, "spec": spec}
    assert (await api.call("POST", f"{base}/services", obj))[0] == 201
    change = {"spec": {"type": "ClusterIP", "externalName": None}}
    paths = [f"{base}/services/s?dryRun=All", *[f"{base}/services/s"] * 8]
    labelled = [{**change, "metadata": {"labels": {"n": str(number)}}} for number in range(len(paths))]
    responses = await asyncio.gather(
        *(api.call("PATCH", path, patch, MERGE) for path, patch in zip(paths, labelled, strict=True))
    )
    assert {status for status, _ in responses} == {200}
    _, service = await api.call("GET", f"{base}/services/s")
    _, taken = await api.call("GET", "/apis/networking.k8s.io/v1/ipaddresses")
    allocated = [a["metadata"]["name"] for a in taken["items"] if a["spec"]["parentRef"]["namespace"] == "t-undo"]
    assert allocated == [service["spec"]["clusterIP"]]


async def test_single_stack_cluster_rejects_dual_stack_service(api: "Api") -> None:
    base = await api.namespace("t-stack")
    spec = {"ipFamilyPolicy": "RequireDualStack", "ports": [{"port": 80}]}
    obj = {"apiVersion": "v1", "kind": "Service", "metadata": {"name": "s"}, "spec": spec}
    status, rejection = await api.call("POST", f"{base}/services", obj)
    assert (status, rejection["details"]["causes"][0]["field"]) == (422, "spec.ipFamilyPolicy")


async def test_create_with_a_resource_version_passes_admission_first(api: "Api") -> None:
    versioned = {"metadata": {"name": "versioned", "resourceVersion": "5"}}
    assert (await api.call("POST", "/api/v1/namespaces/missing/configmaps", versioned))[0] == 404
    status, refused = await api.call("POST", "/api/v1/namespaces/default/configmaps", versioned)
    assert (status, refused["message"]) == (500, "resourceVersion should not be set on objects to be created")
