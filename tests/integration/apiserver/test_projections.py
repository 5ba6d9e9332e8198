"""Node services receive reduced objects, and only the changes that affect them."""

import asyncio
import contextlib
from dataclasses import replace
from pathlib import Path

import pytest

from cluster.api.projections import HEADLESS_LABEL, NODE_NETWORK, POD_NETWORK, SLICE_NAMES, SLICE_ROUTES
from cluster.api.resources import ENDPOINT_SLICES, NODES, PODS
from cluster.client.informer import Informer
from cluster.client.kubeconfig import ClientConfig
from cluster.client.rest import ApiClient
from cluster.dns.service import has_ready
from cluster.kube_proxy.network_policy.pods import address_of, ports_named
from cluster.machinery.objects import Key
from tests.integration.conftest import TOKEN
from tests.waiting import TIMEOUT, cancel_and_wait, until

pytestmark = pytest.mark.parametrize("store_url", ["embedded"], indirect=True)


@pytest.fixture
async def client(api):
    async with ApiClient(ClientConfig(servers=(api.url,), ca_file=Path(api.server.serving[0]), token=TOKEN)) as client:
        yield client


async def create(client, resource, name, labels=None, **fields):
    metadata = {"name": name, "labels": labels or {}} | ({"namespace": "team"} if resource.namespaced else {})
    await client.create(
        resource, {"apiVersion": resource.api_version, "kind": resource.kind, "metadata": metadata} | fields
    )


async def set_status(client, resource, name, **status):
    namespace = "team" if resource.namespaced else ""
    await client.patch(resource, name, {"status": status}, namespace=namespace, subresource="status")


async def changes_until_deletion(client, resource, projection, listed):
    objects, version = [], listed["metadata"]["resourceVersion"]
    watch = client.watch(resource, resource_version=version, projection=projection)
    async with asyncio.timeout(TIMEOUT), contextlib.aclosing(watch):
        async for event in watch:
            if event.type == "DELETED":
                return objects
            if event.type != "BOOKMARK":
                objects.append(event.object)
    raise AssertionError("the watch ended")


async def test_a_node_heartbeat_reaches_no_watcher(client):
    await create(client, NODES, "a", status={"images": [{"names": ["web"]}]})
    informer, updates = Informer(client, NODES, projection=NODE_NETWORK), []
    informer.add_handler(on_update=lambda _, new: updates.append(new))
    running = asyncio.create_task(informer.run())
    try:
        await until(lambda: informer.is_watching)
        assert "images" not in informer.get(Key("", "a"))["status"]
        for minute in range(3):
            ready = {"type": "Ready", "status": "True", "lastHeartbeatTime": f"2026-01-01T00:0{minute}:00Z"}
            await set_status(client, NODES, "a", conditions=[ready])
        await client.patch(NODES, "a", {"spec": {"unschedulable": True}})
        await until(lambda: informer.get(Key("", "a"))["spec"].get("unschedulable"))
        assert [node["status"]["conditions"] for node in updates] == [[{"type": "Ready", "status": "True"}]] * 2
    finally:
        await cancel_and_wait(running)
    for options in (
        {"projection": replace(NODE_NETWORK, name="OfALaterRelease")},
        {"projection": POD_NETWORK},
        {"projection": NODE_NETWORK, "field_selector": "metadata.name=a"},
    ):
        assert (await client.list(NODES, **options))["items"][0]["status"]["images"]


async def test_all_pages_show_one_revision_and_any_server_can_continue(client):
    for name in "abdef":
        await create(client, NODES, name)
    before = await client.list(NODES, projection=NODE_NETWORK)
    first = page = await client.list(NODES, projection=NODE_NETWORK, limit=2)
    await create(client, NODES, "c")
    await client.delete(NODES, "d")
    await client.patch(NODES, "e", {"spec": {"unschedulable": True}})
    await client.patch(NODES, "e", {"spec": {"podCIDR": "10.1.0.0/24"}})
    await client.list(NODES)  # waits for the cache
    items = list(page["items"])
    while token := page["metadata"].get("continue"):
        page = await client.list(NODES, projection=NODE_NETWORK, limit=2, continue_=token)
        items += page["items"]
    assert items == before["items"]
    complete = await client.list(NODES, continue_=first["metadata"]["continue"])
    assert [node["metadata"]["name"] for node in complete["items"]] == list("def")


async def test_a_pod_is_sent_only_while_it_has_an_address(api, client):
    await api.namespace("team")
    listed = await client.list(PODS, projection=POD_NETWORK)
    container = {"name": "web", "image": "web", "ports": [{"name": "http", "containerPort": 80}]}
    await create(client, PODS, "web", {"app": "web"}, spec={"containers": [container], "nodeName": "a"})
    for status in ({"podIP": "10.1.0.2"}, {"phase": "Running"}, {"phase": "Succeeded"}):
        await set_status(client, PODS, "web", **status)
    (pod,) = await changes_until_deletion(client, PODS, POD_NETWORK, listed)
    assert (address_of(pod), ports_named(pod, "http", "tcp")) == ("10.1.0.2", [80])
    assert pod["metadata"]["labels"] == {"app": "web"}


async def test_dns_and_kube_proxy_receive_the_endpoints_that_they_use(api, client):
    await api.namespace("team")
    managed = {"endpointslice.kubernetes.io/managed-by": "endpointslice-controller.k8s.io"}
    for labels, for_dns, for_proxy in ((managed, 3, 3), (managed | {HEADLESS_LABEL: ""}, 3, 1), ({}, 3, 3)):
        names, routes = [await client.list(ENDPOINT_SLICES, projection=p) for p in (SLICE_NAMES, SLICE_ROUTES)]
        await create(client, ENDPOINT_SLICES, "web", labels, addressType="IPv4", endpoints=[])
        for states in ([True], [True, False], [True, True]):
            endpoints = [{"addresses": [f"10.1.0.{n}"], "conditions": {"ready": s}} for n, s in enumerate(states, 2)]
            await client.patch(ENDPOINT_SLICES, "web", {"endpoints": endpoints}, namespace="team")
        await client.delete(ENDPOINT_SLICES, "web", namespace="team")
        received = await changes_until_deletion(client, ENDPOINT_SLICES, SLICE_NAMES, names)
        assert list(map(has_ready, received)) == [False] + [True] * (for_dns - 1)
        assert len(await changes_until_deletion(client, ENDPOINT_SLICES, SLICE_ROUTES, routes)) == for_proxy
