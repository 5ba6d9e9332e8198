"""Tests CRD conversion webhooks with a real apiserver and a real HTTPS server."""

import asyncio
import base64
import json
from collections.abc import AsyncIterator
from pathlib import Path
from typing import TYPE_CHECKING, Any

import pytest

from cluster.apiserver.app import Apiserver
from tests.integration.apiserver.crd_versions import CRDS, version
from tests.integration.apiserver.webhook_server import ReviewResponse, WebhookServer, webhook_server
from tests.integration.conftest import server_options
from tests.ports import free_port

if TYPE_CHECKING:
    from tests.integration.conftest import Api

MERGE, APPLY = "application/merge-patch+json", "application/apply-patch+yaml"
TABLE = "application/json;as=Table;v=v1;g=meta.k8s.io"


def convert(requested: dict[str, Any]) -> ReviewResponse:
    """Convert between v1 (`spec.hostPort: "host:port"`) and v2 (separate host and port)."""
    return {"result": {"status": "Success"}, "convertedObjects": [one(o, requested) for o in requested["objects"]]}


def one(obj: dict[str, Any], asked: dict[str, Any]) -> dict[str, Any]:
    desired, spec = asked["desiredAPIVersion"], dict(obj.get("spec") or {})
    if desired.endswith("/v2"):
        host, _, port = spec.pop("hostPort", ":").partition(":")
        spec |= {"host": host, "port": port}
    else:
        spec["hostPort"] = f"{spec.pop('host', '')}:{spec.pop('port', '')}"
    return {**obj, "apiVersion": desired, "spec": spec}


def definition(group: str, hook: WebhookServer, stored: str = "v1") -> dict[str, Any]:
    conversion = {"clientConfig": hook.client("/convert"), "conversionReviewVersions": ["v1"]}
    return {
        "apiVersion": "apiextensions.k8s.io/v1",
        "kind": "CustomResourceDefinition",
        "metadata": {"name": f"gates.{group}"},
        "spec": {
            "group": group,
            "scope": "Namespaced",
            "names": {"plural": "gates", "kind": "Gate"},
            "conversion": {"strategy": "Webhook", "webhook": conversion},
            "versions": [
                version("v1", "hostPort", storage=stored == "v1"),
                version("v2", "host", "port", storage=stored == "v2"),
            ],
        },
    }


def gate(group: str, name: str, version: str = "v1", **spec: str) -> dict[str, Any]:
    return {"apiVersion": f"{group}/{version}", "kind": "Gate", "metadata": {"name": name}, "spec": spec}


async def define(api: "Api", crd: dict[str, Any]) -> dict[str, Any]:
    status, created = await api.call("POST", CRDS, crd)
    assert status == 201, created
    group = crd["spec"]["group"]
    for _ in range(2500):
        if (await api.call("GET", f"/apis/{group}/v2/namespaces/default/gates"))[0] == 200:
            return dict(created)
        await asyncio.sleep(0.02)
    raise AssertionError(f"{crd['metadata']['name']} is not served")


def base(group: str, version: str) -> str:
    return f"/apis/{group}/{version}/namespaces/default/gates"


@pytest.fixture
async def hook(tmp_path: Path) -> AsyncIterator[WebhookServer]:
    async with webhook_server(tmp_path) as server:
        server.handlers["/convert"] = convert
        yield server


async def test_objects_are_read_and_written_in_a_non_storage_version(api: "Api", hook: WebhookServer) -> None:
    group = "rw.gates.example.com"
    await define(api, definition(group, hook))
    v1, v2 = base(group, "v1"), base(group, "v2")
    await api.call("POST", v1, gate(group, "a", hostPort="web:80"))
    status, written = await api.call("POST", v2, gate(group, "b", "v2", host="db", port="5432"))
    assert (status, written["apiVersion"], written["spec"]) == (201, f"{group}/v2", {"host": "db", "port": "5432"})
    assert (await api.call("GET", f"{v1}/b"))[1]["spec"] == {"hostPort": "db:5432"}
    assert (await api.call("GET", f"{v2}/a"))[1]["spec"] == {"host": "web", "port": "80"}

    _, patched = await api.call("PATCH", f"{v2}/a", {"spec": {"port": "81"}}, MERGE)
    assert (patched["apiVersion"], patched["spec"]) == (f"{group}/v2", {"host": "web", "port": "81"})
    _, put = await api.call("GET", f"{v2}/a")
    put["spec"]["host"] = "www"
    status, put = await api.call("PUT", f"{v2}/a", put)
    assert (status, put["spec"]) == (200, {"host": "www", "port": "81"})
    _, reported = await api.call("PATCH", f"{v2}/a/status", {"status": {"open": True}}, MERGE)
    assert (reported["status"], reported["spec"]["host"]) == ({"open": True}, "www")
    _, body = await api.call("GET", f"{v1}/a")
    assert (body["spec"], body["status"]) == ({"hostPort": "www:81"}, {"open": True})

    applied = gate(group, "c", "v2", host="x", port="1")
    status, written = await api.call("PATCH", f"{v2}/c?fieldManager=me", applied, APPLY)
    assert (status, written["spec"]) == (201, {"host": "x", "port": "1"})
    applied["spec"]["port"] = "2"
    status, written = await api.call("PATCH", f"{v2}/c?fieldManager=me", applied, APPLY)
    assert (status, written["spec"]) == (200, {"host": "x", "port": "2"})

    _, listed = await api.call("GET", v2)
    assert [(item["apiVersion"], item["spec"]["host"]) for item in listed["items"]] == [
        (f"{group}/v2", "www"),
        (f"{group}/v2", "db"),
        (f"{group}/v2", "x"),
    ]
    _, body = await api.call("GET", f"{v2}?fieldSelector=spec.host%3Ddb")
    assert [item["metadata"]["name"] for item in body["items"]] == ["b"]
    _, page = await api.call("GET", f"{v2}?fieldSelector=spec.host%21%3Ddb&limit=1")
    _, rest = await api.call(
        "GET", f"{v2}?fieldSelector=spec.host%21%3Ddb&limit=1&continue={page['metadata']['continue']}"
    )
    assert [item["metadata"]["name"] for item in (*page["items"], *rest["items"])] == ["a", "c"]
    _, table = await api.call("GET", v2, Accept=TABLE)
    assert [row["cells"] for row in table["rows"]] == [["a", "www"], ["b", "db"], ["c", "x"]]

    status, gone = await api.call("DELETE", f"{v2}/b")
    assert (status, gone["details"]["name"]) == (200, "b")
    await api.call("DELETE", f"{CRDS}/gates.{group}")


async def test_one_call_converts_many_objects_of_a_list(api: "Api", hook: WebhookServer) -> None:
    group = "many.gates.example.com"
    await define(api, definition(group, hook))
    for number in range(120):
        await api.call("POST", base(group, "v1"), gate(group, f"d{number:03}", hostPort=f"h{number}:1"))
    assert hook.asked("/convert") == []
    _, listed = await api.call("GET", base(group, "v2"))
    assert [item["spec"]["host"] for item in listed["items"]] == [f"h{number}" for number in range(120)]
    assert [len(requested["objects"]) for requested in hook.asked("/convert")] == [100, 20]
    await api.call("DELETE", f"{CRDS}/gates.{group}")


async def test_watches_see_converted_events_in_order(api: "Api", hook: WebhookServer) -> None:
    group = "watch.gates.example.com"
    await define(api, definition(group, hook))
    v1, v2 = base(group, "v1"), base(group, "v2")
    await api.call("POST", v1, gate(group, "first", hostPort="web:0"))
    query = "watch=1&timeoutSeconds=50&fieldSelector=spec.host%3Dweb"

    async def slow(asked: dict[str, Any]) -> ReviewResponse:
        await asyncio.sleep(0.02)
        return convert(asked)

    hook.handlers["/convert"] = slow
    async with api.session.get(f"{api.url}{v2}?{query}", timeout=None) as response:
        events = [json.loads(await response.content.readline())]
        await api.call("POST", v2, gate(group, "second", "v2", host="web", port="0"))
        for port in range(1, 6):
            await api.call("PATCH", f"{v1}/first", {"spec": {"hostPort": f"web:{port}"}}, MERGE)
        await api.call("PATCH", f"{v1}/second", {"spec": {"hostPort": "db:0"}}, MERGE)
        await api.call("DELETE", f"{v1}/first")
        while len(events) < 9:
            events.append(json.loads(await response.content.readline()))
    seen = [(e["type"], e["object"]["metadata"]["name"], e["object"]["spec"]) for e in events]
    assert seen == [
        ("ADDED", "first", {"host": "web", "port": "0"}),
        ("ADDED", "second", {"host": "web", "port": "0"}),
        *(("MODIFIED", "first", {"host": "web", "port": str(port)}) for port in range(1, 6)),
        ("DELETED", "second", {"host": "web", "port": "0"}),
        ("DELETED", "first", {"host": "web", "port": "5"}),
    ]
    revisions = [int(e["object"]["metadata"]["resourceVersion"]) for e in events]
    assert revisions == sorted(revisions)
    assert all(e["object"]["apiVersion"] == f"{group}/v2" for e in events)
    await api.call("DELETE", f"{CRDS}/gates.{group}")


async def test_storage_version_can_change_while_old_objects_remain(
    api: "Api", hook: WebhookServer, etcd_url: str, tmp_path: Path
) -> None:
    group = "move.gates.example.com"
    await define(api, definition(group, hook))
    v1, v2 = base(group, "v1"), base(group, "v2")
    await api.call("POST", v1, gate(group, "old", hostPort="web:80"))
    _, crd = await api.call("GET", f"{CRDS}/gates.{group}")
    crd["spec"]["versions"] = definition(group, hook, "v2")["spec"]["versions"]
    status, changed = await api.call("PUT", f"{CRDS}/gates.{group}", crd)
    assert (status, changed["status"]["storedVersions"]) == (200, ["v1", "v2"])
    for _ in range(2500):
        kind = api.server.registry.find(group, "v2", "gates")
        if kind is not None and kind.storage_version == f"{group}/v2":
            break
        await asyncio.sleep(0.02)
    await api.call("POST", v1, gate(group, "new", hostPort="db:1"))
    await api.server.cache.catch_up()
    assert kind is not None
    assert [entry.api_version for entry in kind.cache.entries()] == [f"{group}/v2", f"{group}/v1"]
    for path, shown in ((v1, ["db:1", "web:80"]), (v2, ["db", "web"])):
        _, listed = await api.call("GET", path)
        assert [next(iter(item["spec"].values())) for item in listed["items"]] == shown
    # Any write migrates the object, even a no-op.
    _, old = await api.call("GET", f"{v1}/old")
    await api.call("PUT", f"{v1}/old", old)
    for _ in range(2500):
        if {entry.api_version for entry in kind.cache.entries()} == {f"{group}/v2"}:
            break
        await asyncio.sleep(0.02)
    assert [entry.api_version for entry in kind.cache.entries()] == [f"{group}/v2"] * 2
    # A server that starts later returns the same objects.
    (tmp_path / "later").mkdir()
    later = Apiserver(server_options(etcd_url, tmp_path / "later"))
    async with later.run():
        url = f"https://127.0.0.1:{later.port}{v1}"
        async with api.session.get(url, ssl=False) as response:
            listed = await response.json()
    assert [item["spec"]["hostPort"] for item in listed["items"]] == ["db:1", "web:80"]
    await api.call("DELETE", f"{CRDS}/gates.{group}")


async def test_unreachable_webhook_fails_only_requests_that_need_conversion(api: "Api", tmp_path: Path) -> None:
    group = "down.gates.example.com"
    port = free_port()  # an ephemeral port could be taken while the webhook is down
    async with webhook_server(tmp_path, port) as hook:
        hook.handlers["/convert"] = convert
        await define(api, definition(group, hook))
        v1, v2 = base(group, "v1"), base(group, "v2")
        await api.call("POST", v1, gate(group, "a", hostPort="web:80"))
    why = (
        f'conversion webhook for {group}/v1, Kind=Gate failed: Post "https://127.0.0.1:{port}/convert?timeout=30s": '
        f"dial tcp 127.0.0.1:{port}: connect: connection refused"
    )
    for path in (f"{v2}/a", v2):
        status, rejected = await api.call("GET", path)
        assert (status, rejected["message"]) == (500, why)
    status, rejected = await api.call("POST", v2, gate(group, "b", "v2", host="db", port="1"))
    assert (status, rejected["message"]) == (500, why.replace("/v1, Kind", "/v2, Kind"))
    async with api.session.get(f"{api.url}{v2}?watch=1&timeoutSeconds=50") as response:
        event = json.loads(await response.content.readline())
    assert (event["type"], event["object"]["code"], event["object"]["message"]) == ("ERROR", 500, why)
    assert (await api.call("GET", f"{v1}/a"))[0] == 200
    assert (await api.call("GET", "/api/v1/namespaces"))[0] == 200
    async with webhook_server(tmp_path, port) as hook:
        hook.handlers["/convert"] = convert
        assert (await api.call("GET", f"{v2}/a"))[1]["spec"] == {"host": "web", "port": "80"}
    await api.call("DELETE", f"{CRDS}/gates.{group}")


def renamed(requested: dict[str, Any]) -> ReviewResponse:
    response = convert(requested)
    for obj in response["convertedObjects"]:
        obj["metadata"] = {**obj["metadata"], "name": "other"}
    return response


def labelled(requested: dict[str, Any]) -> ReviewResponse:
    response = convert(requested)
    for obj in response["convertedObjects"]:
        obj["metadata"] = {**obj["metadata"], "labels": {"by": "hook"}, "finalizers": ["hook.example.com/own"]}
    return response


@pytest.mark.parametrize(
    ("handler", "why"),
    [
        (lambda asked: {"result": {"status": "Failed", "message": "no idea"}}, "failed: no idea"),
        (lambda asked: {"result": {"status": "Success"}}, "returned 0 objects, expected 1"),
        (lambda asked: {"uid": "x"}, "failed: expected response.uid="),
        (
            lambda asked: {"result": {"status": "Success"}, "convertedObjects": asked["objects"]},
            "returned invalid converted object at index 0: invalid groupVersion",
        ),
        (renamed, "returned invalid converted object at index 0: must have the same name: a != other"),
    ],
)
async def test_invalid_conversion_response_is_rejected(api: "Api", hook: WebhookServer, handler: Any, why: str) -> None:
    group = "bad.gates.example.com"
    await define(api, definition(group, hook))
    await api.call("POST", base(group, "v1"), gate(group, "a", hostPort="web:80"))
    hook.handlers["/convert"] = handler
    status, rejected = await api.call("GET", f"{base(group, 'v2')}/a")
    assert (status, f"conversion webhook for {group}/v1, Kind=Gate {why}" in rejected["message"]) == (500, True), (
        rejected
    )
    await api.call("DELETE", f"{CRDS}/gates.{group}")
    for _ in range(2500):
        if (await api.call("GET", f"{CRDS}/gates.{group}"))[0] == 404:
            return
        await asyncio.sleep(0.02)
    raise AssertionError("the CRD was not deleted")


async def test_conversion_webhook_can_change_only_labels_and_annotations_in_metadata(
    api: "Api", hook: WebhookServer
) -> None:
    group = "meta.gates.example.com"
    await define(api, definition(group, hook))
    await api.call("POST", base(group, "v1"), gate(group, "a", hostPort="web:80"))
    hook.handlers["/convert"] = labelled
    _, obj = await api.call("GET", f"{base(group, 'v2')}/a")
    assert obj["metadata"]["labels"] == {"by": "hook"}
    assert "finalizers" not in obj["metadata"]
    _, listed = await api.call("GET", f"{base(group, 'v2')}?labelSelector=by%3Dhook")
    assert len(listed["items"]) == 1
    await api.call("DELETE", f"{CRDS}/gates.{group}")


async def test_admission_webhooks_receive_custom_resources_in_the_rule_version(api: "Api", hook: WebhookServer) -> None:
    group = "admit.gates.example.com"
    await define(api, definition(group, hook))

    def move(asked: dict[str, Any]) -> ReviewResponse:
        operations = [{"op": "replace", "path": "/spec/hostPort", "value": asked["object"]["spec"]["hostPort"] + "0"}]
        encoded = base64.b64encode(json.dumps(operations).encode()).decode()
        return {"allowed": True, "patchType": "JSONPatch", "patch": encoded}

    hook.handlers["/move"] = move
    rule = {"operations": ["CREATE"], "apiGroups": [group], "apiVersions": ["v1"], "resources": ["gates"]}
    configuration = {
        "apiVersion": "admissionregistration.k8s.io/v1", "kind": "MutatingWebhookConfiguration",
        "metadata": {"name": group},
        "webhooks": [{
            "name": "move.example.com", "clientConfig": hook.client("/move"), "rules": [rule],
            "sideEffects": "None", "admissionReviewVersions": ["v1"],
        }],
    }  # fmt: skip
    path = "/apis/admissionregistration.k8s.io/v1/mutatingwebhookconfigurations"
    assert (await api.call("POST", path, configuration))[0] == 201
    status, created = await api.call("POST", base(group, "v2"), gate(group, "a", "v2", host="web", port="8"))
    assert (status, created["apiVersion"], created["spec"]) == (201, f"{group}/v2", {"host": "web", "port": "80"})
    [asked] = hook.asked("/move")
    assert (asked["kind"]["version"], asked["requestKind"]["version"]) == ("v1", "v2")
    await api.call("DELETE", f"{path}/{group}")
    await api.call("DELETE", f"{CRDS}/gates.{group}")


async def test_dry_runs_are_converted_to_the_storage_version(api: "Api", hook: WebhookServer) -> None:
    group = "dry.gates.example.com"
    await define(api, definition(group, hook))
    v2 = base(group, "v2")
    await api.call("POST", v2, gate(group, "a", "v2", host="db", port="1"))
    _, patched = await api.call("PATCH", f"{v2}/a?dryRun=All", {"spec": {"port": "2"}}, MERGE)
    assert (patched["spec"]["port"], (await api.call("GET", f"{v2}/a"))[1]["spec"]["port"]) == ("2", "1")

    hook.handlers["/convert"] = lambda _: {"result": {"status": "Failure", "message": "down"}}
    assert (await api.call("POST", f"{v2}?dryRun=All", gate(group, "b", "v2", host="db", port="1")))[0] == 500
    assert (await api.call("PATCH", f"{v2}/a?dryRun=All", {"spec": {"port": "2"}}, MERGE))[0] == 500
