"""Pods, Nodes and metrics of two real members in the federation API, including when a third is unreachable."""

import asyncio
import base64
import contextlib
import json
from typing import NamedTuple

import pytest
import pytest_asyncio

from cluster.api import resources
from cluster.api.resources import NODES, PODS, SECRETS, SERVICE_ACCOUNTS
from cluster.apiserver.metrics_api.kinds import GROUP as METRICS
from cluster.machinery.objects import is_ready
from federation.api.kinds import SYSTEM_NAMESPACE
from federation.api.resources import CLUSTERS
from federation.membership.join import join
from tests.fakes.fake_member import FakeMember
from tests.federations.simulated.installed import InstalledStack, installed_apiserver
from tests.federations.simulated.objects import Objects
from tests.federations.simulated.stack import real_member
from tests.federations.world import register
from tests.integration.federation.working_member import serve_metrics
from tests.kubectl import needs_kubectl
from tests.waiting import until, until_passes

pytestmark = [needs_kubectl, pytest.mark.asyncio(loop_scope="module")]
LABEL = "federation.hanse.io/cluster"
PATH = "/api/v1/namespaces/default/pods"
ALL = [("east", "only-east"), ("east", "same"), ("west", "only-west"), ("west", "same")]
API_SERVICES = resources.named("apiservices.apiregistration.k8s.io")
NOWHERE = "https://127.0.0.1:1"


class Federated(NamedTuple):
    """A federation without a controller manager."""

    stack: InstalledStack
    api: Objects
    members: dict[str, Objects]

    async def table(self, *arguments):
        return [row.split() for row in (await self.stack.kubectl(*arguments)).splitlines()]

    async def get(self, path):
        return await self.api.send("GET", path)

    async def version(self):
        return (await self.get(PATH)).body["metadata"]["resourceVersion"]

    async def watched(self, query):
        """Return the events of a watch that lasts a second."""
        lines = await self.api.client.request("GET", f"{PATH}?watch=1&timeoutSeconds=1&{query}")
        return [json.loads(line) for line in lines.splitlines()]

    def open_watch(self, version):
        return self.api.client.stream("GET", f"{PATH}?watch=1&resourceVersion={version}")

    @contextlib.asynccontextmanager
    async def registered(self, name, url):
        await register(self.api.client, name, url, {})
        try:
            yield
        finally:
            await self.api.delete(CLUSTERS, name)


def pod(name, **spec):
    spec = {"containers": [{"name": "main", "image": "nginx"}], **spec}
    return {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name, "labels": {"app": "web"}}, "spec": spec}


def place(obj):
    return obj["metadata"]["labels"][LABEL], obj["metadata"]["name"]


def places(response):
    return sorted(map(place, response.body["items"]))


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def federated(tmp_path_factory):
    async with installed_apiserver(tmp_path_factory.mktemp("views")) as stack:
        members = {}
        for name in ("east", "west"):
            starting = real_member(hollow_nodes=1, controllers="serviceaccount-controller", scheduler=False)
            member = members[name] = Objects(await stack.exits.enter_async_context(starting))
            await join(stack.api, name, member.client.config)
            await until(lambda member=member: member.get(SERVICE_ACCOUNTS, "default"), "the ServiceAccount")
            await member.put(pod("same", nodeName="node-1"), pod(f"only-{name}", nodeName="node-1"))

        async def are_ready():
            return all([all(map(is_ready, await member.items(PODS))) for member in members.values()])

        await until(are_ready, "the Pods to be ready")
        yield Federated(stack, Objects(stack.api), members)


@pytest_asyncio.fixture(loop_scope="module")
async def kubelet(federated):
    """A node in east whose kubelet serves only logs, and a Pod for it in both members. Yields the request heads."""
    heads = []

    async def respond(reader, writer):
        heads.append((await reader.readuntil(b"\r\n\r\n")).decode())
        writer.write(b"HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Length: 13\r\n\r\nline of east\n")
        writer.close()

    east = federated.members["east"]
    async with await asyncio.start_server(respond, "127.0.0.1", 0) as server:
        await east.put({"apiVersion": "v1", "kind": "Node", "metadata": {"name": "real"}})
        status = {
            "addresses": [{"type": "InternalIP", "address": "127.0.0.1"}],
            "daemonEndpoints": {"kubeletEndpoint": {"Port": server.sockets[0].getsockname()[1]}},
        }
        await east.patch(NODES, "real", {"status": status}, subresource="status")
        for member in federated.members.values():
            await member.put(pod("logged", nodeName="real"))
        yield heads
        for member in federated.members.values():
            await member.delete(PODS, "logged", gracePeriodSeconds=0)
        await east.delete(NODES, "real")


async def test_pods_of_all_members_form_one_list_with_a_cluster_column(federated):
    head, *rows = await federated.table("get", "pods", "--chunk-size=1")
    assert head[:4] == ["NAME", "CLUSTER", "READY", "STATUS"]
    assert sorted((row[1], row[0]) for row in rows) == ALL
    assert places(await federated.get(PATH)) == ALL
    _, *nodes = await federated.table("get", "nodes", "-L", LABEL)
    assert [(row[0], row[-1]) for row in nodes] == [("node-1", "east"), ("node-1", "west")]


async def test_label_or_parameter_selects_the_member(federated):
    assert places(await federated.get(f"{PATH}?labelSelector={LABEL}=east,app=web")) == ALL[:2]
    assert places(await federated.get(f"{PATH}?labelSelector={LABEL}!=east")) == ALL[2:]
    assert places(await federated.get(f"{PATH}?cluster=west")) == ALL[2:]
    assert places(await federated.get(f"{PATH}?labelSelector={LABEL}=north")) == []
    assert 'clusters.federation "north" not found' in (await federated.get(f"{PATH}?cluster=north")).error


async def test_unique_name_is_enough_and_ambiguous_name_needs_a_cluster_prefix(federated):
    assert (await federated.table("get", "pod", "only-west"))[1][:2] == ["only-west", "west"]
    rejected = await federated.get(f"{PATH}/same")
    assert "is in several clusters: east, west; specify one, as in east:same" in rejected.error
    assert "several clusters" in (await federated.get(f"{PATH}/same/log")).error
    viewed = await federated.api.get(PODS, "west:same")
    assert place(viewed) == ("west", "west:same")
    assert viewed["metadata"]["uid"] == (await federated.members["west"].get(PODS, "same"))["metadata"]["uid"]
    assert 'pods "nowhere" not found' in (await federated.get(f"{PATH}/nowhere")).error


async def test_streams_are_forwarded_to_the_member_and_return_its_response(federated):
    east = federated.members["east"]
    direct, forwarded = await east.send("GET", f"{PATH}/only-east/log"), await federated.get(f"{PATH}/only-east/log")
    assert (forwarded.code, forwarded.body) == (direct.code, direct.body)
    session = await federated.stack.try_kubectl("exec", "east:same", "--", "true")
    assert session.returncode != 0  # a hollow node runs no commands
    assert "several" not in session.stderr


async def test_logs_come_from_the_node_of_the_named_member(federated, kubelet):
    assert await federated.stack.kubectl("logs", "east:logged", "--tail=5") == "line of east\n"
    [head] = [head for head in kubelet if head.startswith("GET /containerLogs/")]
    assert head.startswith("GET /containerLogs/default/logged/main?")
    assert "tailLines=5" in head
    assert "authorization:" not in head.lower()  # no token was forwarded
    assert 'nodes "real" not found' in (await federated.get(f"{PATH}/west:logged/log")).error


async def test_pagination_covers_every_member_and_terminates(federated):
    path = "/api/v1/pods?limit=2"
    first = (await federated.get(path)).body
    assert [place(item)[0] for item in first["items"]] == ["east", "west"]
    second = (await federated.get(f"{path}&continue={first['metadata']['continue']}")).body
    assert len(second["items"]) == 2
    assert "continue" not in second["metadata"]
    assert len(places(await federated.get("/api/v1/pods?limit=1"))) == 1
    assert "invalid continue token" in (await federated.get(f"{path}&continue=nonsense")).error


async def test_views_are_read_only(federated):
    merge, labels = {"Content-Type": "application/merge-patch+json"}, {"metadata": {"labels": {"a": "b"}}}
    for request in (
        ("DELETE", f"{PATH}/only-east"),
        ("PATCH", f"{PATH}/only-east", labels, merge),
        ("DELETE", "/api/v1/nodes/node-1"),
    ):
        assert "a view of its member clusters" in (await federated.api.send(*request)).error, request
    rejected = (await federated.api.send("DELETE", f"/apis/{METRICS}/v1beta1/namespaces/default/pods/same")).error
    assert "not supported" in rejected.lower() or "view of its member" in rejected
    served = await federated.table("api-resources", "-o", "wide")
    verbs = {kind: row[row.index(kind) + 1] for row in served for kind in ("Pod", "PodMetrics") if kind in row}
    assert verbs["PodMetrics"] == "get,list"
    assert "get,list,watch" in verbs["Pod"]
    assert "delete" not in verbs["Pod"]
    assert await federated.stack.kubectl("auth", "can-i", "get", f"pods.{METRICS}") == "yes\n"


async def test_unreachable_member_gives_a_partial_result_and_a_warning(federated):
    async with FakeMember() as hole, federated.registered("hole", hole.url):
        hole.hang()
        not_ready = {"status": {"conditions": [{"type": "Ready", "status": "False"}]}}
        await federated.api.patch(CLUSTERS, "hole", not_ready, subresource="status")
        listed = await federated.get(PATH)
        assert places(listed) == ALL
        assert "cluster hole is omitted: it did not respond in time" in listed.warnings
        single = await federated.get(f"{PATH}/only-east")
        assert (single.code, "hole is omitted" in single.warnings) == (200, True)
        assert "was not found in any reachable cluster" in (await federated.get(f"{PATH}/nowhere")).error


async def test_member_with_missing_credentials_or_file_references_is_reported(federated):
    text = json.dumps(
        {
            "current-context": "m",
            "contexts": [{"name": "m", "context": {"cluster": "m", "user": "m"}}],
            "clusters": [{"name": "m", "cluster": {"server": NOWHERE}}],
            "users": [{"name": "m", "user": {"tokenFile": "/etc/hostname"}}],
        }
    )
    async with federated.registered("bare", NOWHERE):
        for data, message in (
            ({"kubeconfig": base64.b64encode(text.encode()).decode()}, "references files, which is not allowed"),
            ({"other": ""}, "has neither `kubeconfig` nor `token`"),
        ):
            patch = [{"op": "replace", "path": "/data", "value": data}]
            await federated.api.within(SYSTEM_NAMESPACE).patch(SECRETS, "cluster-bare", patch, patch_type="json")
            listed = await federated.get(PATH)
            assert message in listed.warnings
            assert places(listed) == ALL


async def test_watch_merges_events_from_all_members(federated):
    templates = await federated.get("/api/v1/namespaces/default/configmaps?limit=1")
    assert templates.body["kind"] == "ConfigMapList"  # a resource template, so members are not queried
    version = await federated.version()
    for name, member in federated.members.items():
        await member.patch(PODS, f"only-{name}", {"metadata": {"labels": {"seen": "yes"}}})
    events = await federated.watched(f"resourceVersion={version}")
    seen = {(event["type"], *place(event["object"])) for event in events}
    assert seen == {("MODIFIED", "east", "only-east"), ("MODIFIED", "west", "only-west")}
    assert await federated.watched(f"resourceVersion={events[-1]['object']['metadata']['resourceVersion']}") == []


async def test_watch_continues_when_a_members_token_is_replaced(federated):
    east = federated.members["east"]
    async with federated.open_watch(await federated.version()) as watch:
        await asyncio.sleep(1)
        await join(federated.api.client, "east", east.client.config)
        for _ in range(2):  # the first request replaces the member's client, and the second would close the old one
            await federated.version()

        await east.patch(PODS, "only-east", {"metadata": {"labels": {"token": "new"}}})

        event = json.loads(await asyncio.wait_for(watch.content.readline(), 10))
    assert (event["type"], *place(event["object"])) == ("MODIFIED", "east", "only-east")


async def test_watch_without_a_version_sends_initial_events_and_a_bookmark(federated):
    events = await federated.watched(
        "sendInitialEvents=true&resourceVersionMatch=NotOlderThan&allowWatchBookmarks=true"
    )
    assert [event["type"] for event in events[:5]] == ["ADDED"] * 4 + ["BOOKMARK"]
    assert events[4]["object"]["metadata"]["annotations"] == {"k8s.io/initial-events-end": "true"}
    await federated.stack.kubectl("wait", "--for=condition=Ready", "pod/only-east", "--timeout=50s")


async def test_watch_with_an_unknown_version_or_changed_membership_expires(federated):
    [event] = await federated.watched("resourceVersion=7")
    assert (event["type"], event["object"]["code"]) == ("ERROR", 410)
    async with federated.open_watch(await federated.version()) as watch, federated.registered("late", NOWHERE):
        assert json.loads(await watch.read())["object"]["reason"] == "Expired"


async def test_watch_ends_with_410_when_a_member_disconnects_and_resumes_without_it(federated):
    async with FakeMember() as north, federated.registered("north", north.url):
        async with federated.open_watch(await federated.version()) as watch:
            first = pod("first")
            first["metadata"]["namespace"] = "default"
            north.put(PODS, first)
            assert place(json.loads(await watch.content.readline())["object"]) == ("north", "first")
            await north.crash()
            last = json.loads((await watch.content.read()).splitlines()[-1])
        assert (last["type"], last["object"]["code"]) == ("ERROR", 410)
        assert "cluster north broke" in last["object"]["message"]
        # A new list shows the remaining members, and a watch from that version ignores the lost one.
        listed = await federated.get(PATH)
        assert "cluster north is omitted" in listed.warnings
        assert await federated.watched(f"resourceVersion={listed.body['metadata']['resourceVersion']}") == []


async def test_top_shows_members_with_metrics_and_warns_about_the_rest(federated):
    name, path = f"v1beta1.{METRICS}", f"/apis/{METRICS}/v1beta1/namespaces/default/pods"
    spec = {
        "group": METRICS,
        "version": "v1beta1",
        "groupPriorityMinimum": 100,
        "versionPriority": 100,
        "insecureSkipTLSVerify": True,
        "service": {"namespace": "kube-system", "name": "metrics-server", "port": 443},
    }
    unavailable = {
        "apiVersion": API_SERVICES.api_version,
        "kind": "APIService",
        "metadata": {"name": name},
        "spec": spec,
    }
    for member in federated.members.values():
        await member.client.apply(API_SERVICES, unavailable, field_manager="test")

        async def is_unavailable(member=member):
            return (await member.get(API_SERVICES, name))["status"]["conditions"][0]["status"] == "False"

        await until_passes(is_unavailable, "the metrics server to be unavailable")

    async def measure(cluster, cpu):
        await federated.members[cluster].delete(API_SERVICES, name)
        await serve_metrics(federated.members[cluster].client, pod="same", node="node-1", pod_cpu=cpu)

    assert "cluster east is omitted" in (await federated.stack.try_kubectl("top", "pods")).stderr
    await measure("east", "250m")
    partial = await federated.stack.try_kubectl("top", "pods")
    assert [row.split() for row in partial.stdout.splitlines()[1:]] == [["same", "250m", "64Mi"]]
    assert "cluster west is omitted" in partial.stderr

    await measure("west", "100m")
    assert [row[1] for row in await federated.table("top", "pods", "--sort-by=cpu")][1:] == ["250m", "100m"]
    assert places(await federated.get(path)) == [("east", "same"), ("west", "same")]
    assert places(await federated.get(f"{path}?labelSelector=app=web,{LABEL}=west")) == [("west", "same")]
    assert (await federated.table("top", "pod", "west:same"))[1][1] == "100m"
    assert "several clusters: east, west" in (await federated.get(f"{path}/same")).error
    _, node = await federated.table("top", "nodes", "-l", f"{LABEL}=east")
    assert node[:2] == ["node-1", "1250m"]
    assert "unknown" not in " ".join(node)
    table = await federated.table("get", f"pods.{METRICS}")
    assert table[:2] == [["NAME", "CLUSTER", "CPU", "MEMORY", "WINDOW"], ["same", "east", "250m", "65536Ki", "15s"]]
