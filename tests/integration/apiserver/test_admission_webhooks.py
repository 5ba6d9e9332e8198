"""Tests admission webhooks with a real apiserver and real HTTPS servers."""

import asyncio
import base64
import json
from collections.abc import AsyncIterator
from pathlib import Path
from typing import TYPE_CHECKING, Any

import pytest
from aiohttp import web

from tests.integration.apiserver.webhook_server import Handler, ReviewResponse, WebhookServer, webhook_server

if TYPE_CHECKING:
    from tests.integration.conftest import Api

GROUP = "/apis/admissionregistration.k8s.io/v1"
MERGE = "application/merge-patch+json"
ALLOWED: ReviewResponse = {"allowed": True}
CONFIG_MAPS = {"operations": ["*"], "apiGroups": [""], "apiVersions": ["v1"], "resources": ["configmaps"]}


def patch(*operations: dict[str, Any]) -> ReviewResponse:
    return {
        "allowed": True,
        "patchType": "JSONPatch",
        "patch": base64.b64encode(json.dumps(operations).encode()).decode(),
    }


def label(name: str, value: str = "x") -> Handler:
    def handler(asked: dict[str, Any]) -> ReviewResponse:
        labels = {**(asked["object"]["metadata"].get("labels") or {}), name: value}
        return patch({"op": "add", "path": "/metadata/labels", "value": labels})

    return handler


def allow(requested: dict[str, Any]) -> ReviewResponse:
    return ALLOWED


def webhook(client: dict[str, Any], namespace: str = "", **more: Any) -> dict[str, Any]:
    """Return a webhook that matches ConfigMaps in one namespace, unless `more` overrides that."""
    return {
        "name": "one.hooks.example.com",
        "clientConfig": client,
        "rules": [CONFIG_MAPS],
        "sideEffects": "None",
        "admissionReviewVersions": ["v1"],
        "timeoutSeconds": 5,
        "namespaceSelector": {"matchLabels": {"kubernetes.io/metadata.name": namespace}} if namespace else {},
        **more,
    }


class Configured:
    """Creates webhook configurations and deletes them afterwards, so that they do not affect other tests."""

    def __init__(self, api: "Api") -> None:
        self._api = api
        self._paths: list[str] = []

    async def add(self, form: str, name: str, *webhooks: dict[str, Any]) -> None:
        kind = f"{form.capitalize()}WebhookConfiguration"
        path = f"{GROUP}/{kind.lower()}s"
        body = {
            "apiVersion": "admissionregistration.k8s.io/v1", "kind": kind, "metadata": {"name": name},
            "webhooks": list(webhooks),
        }  # fmt: skip
        status, created = await self._api.call("POST", path, body)
        assert status == 201, created
        self._paths.append(f"{path}/{name}")

    async def remove_all(self) -> None:
        for path in self._paths:
            await self._api.call("DELETE", path)


@pytest.fixture
async def configured(api: "Api") -> AsyncIterator[Configured]:
    configuration = Configured(api)
    yield configuration
    await configuration.remove_all()


@pytest.fixture
async def hook(tmp_path: Path) -> AsyncIterator[WebhookServer]:
    async with webhook_server(tmp_path) as server:
        yield server


def config_map(name: str = "a", **more: Any) -> dict[str, Any]:
    return {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name}, **more}


async def test_mutating_webhooks_run_in_name_order_and_validating_webhooks_see_the_result(
    api: "Api", hook: WebhookServer, configured: Configured
) -> None:
    base = await api.namespace("hooks-order")
    hook.handlers |= {"/first": label("first"), "/second": label("second"), "/check": allow}
    written = [{**CONFIG_MAPS, "operations": ["CREATE", "UPDATE"]}]
    await configured.add("mutating", "b-second", webhook(hook.client("/second"), "hooks-order", rules=written))
    await configured.add("mutating", "a-first", webhook(hook.client("/first"), "hooks-order", rules=written))
    await configured.add("validating", "check", webhook(hook.client("/check"), "hooks-order"))

    status, created = await api.call("POST", f"{base}/configmaps?fieldManager=me", config_map(data={"k": "v"}))
    assert (status, created["metadata"]["labels"]) == (201, {"first": "x", "second": "x"})
    assert "labels" not in hook.asked("/first")[0]["object"]["metadata"]
    assert hook.asked("/second")[0]["object"]["metadata"]["labels"] == {"first": "x"}
    requested = hook.asked("/check")[0]
    assert requested["object"]["metadata"]["labels"] == {"first": "x", "second": "x"}
    kind = {"group": "", "version": "v1", "kind": "ConfigMap"}
    resource = {"group": "", "version": "v1", "resource": "configmaps"}
    assert {key: requested[key] for key in requested if key not in ("uid", "object", "userInfo")} == {
        "kind": kind, "resource": resource, "requestKind": kind, "requestResource": resource, "name": "a",
        "namespace": "hooks-order", "operation": "CREATE", "oldObject": None, "dryRun": False,
        "options": {"kind": "CreateOptions", "apiVersion": "meta.k8s.io/v1", "fieldManager": "me"},
    }  # fmt: skip
    assert requested["userInfo"]["username"] == "admin"

    await api.call("PATCH", f"{base}/configmaps/a", {"data": {"k": "w"}}, MERGE)
    requested = hook.asked("/check")[-1]
    assert (requested["operation"], requested["options"]["kind"]) == ("UPDATE", "UpdateOptions")
    assert (requested["oldObject"]["data"], requested["object"]["data"]) == ({"k": "v"}, {"k": "w"})
    await api.call("DELETE", f"{base}/configmaps/a")
    requested = hook.asked("/check")[-1]
    assert (requested["operation"], requested["object"], requested["oldObject"]["data"]) == ("DELETE", None, {"k": "w"})
    _, metrics = await api.call("GET", "/metrics")
    line = 'apiserver_admission_webhook_admission_duration_seconds_count{name="one.hooks.example.com",type="validating"'
    assert f'{line},operation="CREATE",rejected="false"}} 1' in metrics


@pytest.mark.parametrize(
    ("status", "code", "reason", "message"),
    [
        ({"message": "no", "code": 409, "reason": "Conflict"}, 409, "Conflict", "denied the request: no"),
        ({"reason": "Because"}, 400, "Because", "denied the request: Because"),
        ({"code": 200}, 400, None, "denied the request without explanation"),
        (None, 400, None, "denied the request without explanation"),
    ],
)
async def test_denial_reaches_the_client_and_nothing_is_stored(
    api: "Api", hook: WebhookServer, configured: Configured, status: Any, code: int, reason: str | None, message: str
) -> None:
    base = "/api/v1/namespaces/default"
    hook.handlers["/deny"] = lambda asked: {
        "allowed": False,
        "status": status,
        "warnings": ["think again"],
        "auditAnnotations": {"why": "tested"},
    }
    await configured.add("validating", "deny", webhook(hook.client("/deny"), "default"))

    actual_status, rejected = await api.call("POST", f"{base}/configmaps", config_map("denied"))
    assert (actual_status, rejected.get("reason")) == (code, reason)
    assert rejected["message"] == f'admission webhook "one.hooks.example.com" {message}'
    assert (await api.call("GET", f"{base}/configmaps/denied"))[0] == 404
    assert len(hook.asked("/deny")) == 1


async def test_webhook_timeout_affects_only_matching_requests(
    api: "Api", hook: WebhookServer, configured: Configured
) -> None:
    base = await api.namespace("hooks-slow")
    never = asyncio.Event()

    async def unresponsive(asked: dict[str, Any]) -> ReviewResponse:
        await never.wait()
        return ALLOWED

    hook.handlers["/slow"] = unresponsive
    slow = webhook(hook.client("/slow"), "hooks-slow", timeoutSeconds=1)
    needed = {"objectSelector": {"matchLabels": {"need": "it"}}, "name": "needed.hooks.example.com"}
    await configured.add("validating", "slow", {**slow, "failurePolicy": "Ignore"}, {**slow, **needed})

    status, _ = await api.call("POST", f"{base}/configmaps", config_map())
    assert status == 201
    wanting = config_map("b")
    wanting["metadata"]["labels"] = {"need": "it"}
    status, rejected = await api.call("POST", f"{base}/configmaps", wanting)
    assert (status, rejected["reason"], rejected["message"]) == (
        500,
        "InternalError",
        'Internal error occurred: failed calling webhook "needed.hooks.example.com": failed to call webhook: '
        f'Post "{hook.url}/slow?timeout=1s": context deadline exceeded',
    )
    # Requests that match no rule are not delayed.
    assert (await api.call("POST", f"{base}/secrets", {"metadata": {"name": "s"}}))[0] == 201
    _, metrics = await api.call("GET", "/metrics")
    assert 'webhook_fail_open_count{name="one.hooks.example.com",type="validating"} 2' in metrics
    assert 'rejection_count{name="needed.hooks.example.com",type="validating",operation="CREATE"' in metrics
    never.set()


async def test_webhook_is_reinvoked_after_a_later_mutation(
    api: "Api", hook: WebhookServer, configured: Configured
) -> None:
    base = await api.namespace("hooks-again")

    def count(asked: dict[str, Any]) -> ReviewResponse:
        keys = len(asked["object"].get("data") or {})
        return patch({"op": "add", "path": "/metadata/annotations", "value": {"keys": str(keys)}})

    def add_key(asked: dict[str, Any]) -> ReviewResponse:
        return patch({"op": "add", "path": "/data", "value": {**(asked["object"].get("data") or {}), "more": "1"}})

    hook.handlers |= {"/count": count, "/once": allow, "/add": add_key}
    again = webhook(hook.client("/count"), "hooks-again", reinvocationPolicy="IfNeeded")
    once = webhook(hook.client("/once"), "hooks-again", name="once.hooks.example.com")
    await configured.add("mutating", "a", again, once)
    await configured.add("mutating", "b", webhook(hook.client("/add"), "hooks-again"))

    _, created = await api.call("POST", f"{base}/configmaps", config_map(data={"k": "v"}))
    assert created["metadata"]["annotations"] == {"keys": "2"}
    assert [len(hook.asked(path)) for path in ("/count", "/once", "/add")] == [2, 1, 1]


async def test_dry_run_calls_webhooks_and_stores_nothing(
    api: "Api", hook: WebhookServer, configured: Configured
) -> None:
    base = await api.namespace("hooks-dry")
    hook.handlers["/dry"] = label("dry")
    await configured.add("mutating", "dry", webhook(hook.client("/dry"), "hooks-dry", sideEffects="NoneOnDryRun"))

    _, created = await api.call("POST", f"{base}/configmaps?dryRun=All", config_map())
    assert created["metadata"]["labels"] == {"dry": "x"}
    assert hook.asked("/dry")[0]["dryRun"] is True
    assert (await api.call("GET", f"{base}/configmaps/a"))[0] == 404


async def test_match_conditions_and_selectors_filter_requests(
    api: "Api", hook: WebhookServer, configured: Configured
) -> None:
    base = await api.namespace("hooks-some")
    other = await api.namespace("hooks-other")
    hook.handlers |= {"/when": label("when"), "/labelled": label("labelled")}
    conditions = [
        {"name": "not-system", "expression": "!request.userInfo.username.startsWith('system:')"},
        {"name": "big", "expression": "has(object.data) && 'big' in object.data"},
    ]
    await configured.add("mutating", "when", webhook(hook.client("/when"), "hooks-some", matchConditions=conditions))
    selector = {"matchLabels": {"pick": "me"}}
    await configured.add("mutating", "z", webhook(hook.client("/labelled"), "hooks-some", objectSelector=selector))

    picked = config_map("picked", data={"big": "1"})
    picked["metadata"]["labels"] = {"pick": "me"}
    seen = {}
    for path, body in (
        (base, config_map("small")), (base, config_map("big", data={"big": "1"})), (base, picked), (other, picked),
    ):  # fmt: skip
        status, created = await api.call("POST", f"{path}/configmaps", body)
        assert status == 201, created
        seen[path == base, created["metadata"]["name"]] = set(created["metadata"].get("labels") or {})
    assert seen == {
        (True, "small"): set(), (True, "big"): {"when"}, (True, "picked"): {"pick", "when", "labelled"},
        (False, "picked"): {"pick"},
    }  # fmt: skip


async def test_match_condition_error_rejects_the_request(
    api: "Api", hook: WebhookServer, configured: Configured
) -> None:
    base = await api.namespace("hooks-broken")
    hook.handlers["/never"] = allow
    broken = [{"name": "broken", "expression": "object.data.none == '1'"}]
    await configured.add("validating", "broken", webhook(hook.client("/never"), "hooks-broken", matchConditions=broken))

    status, rejected = await api.call("POST", f"{base}/configmaps", config_map(data={}))
    assert (status, rejected["reason"]) == (403, "Forbidden")
    assert hook.asked("/never") == []


async def test_connect_requests_and_subresources_are_admitted_with_their_own_kinds(
    api: "Api", hook: WebhookServer, configured: Configured
) -> None:
    base = await api.namespace("hooks-parts")
    pod = {
        "metadata": {"name": "p"},
        "spec": {"containers": [{"name": "c", "image": "i"}], "terminationGracePeriodSeconds": 0},
    }
    assert (await api.call("POST", f"{base}/pods", pod))[0] == 201
    selector = {"matchLabels": {"a": "b"}}
    deployment = {
        "metadata": {"name": "d"},
        "spec": {"replicas": 1, "selector": selector, "template": {"metadata": {"labels": {"a": "b"}}, **pod_spec()}},
    }
    apps = base.replace("/api/v1", "/apis/apps/v1")
    assert (await api.call("POST", f"{apps}/deployments", deployment))[0] == 201

    def validate(asked: dict[str, Any]) -> ReviewResponse:
        if asked["operation"] == "CONNECT":
            return {"allowed": False, "status": {"message": "no shells", "code": 403}}
        return ALLOWED

    def halve(asked: dict[str, Any]) -> ReviewResponse:
        if asked["requestKind"]["kind"] != "Scale":
            return ALLOWED
        return patch({"op": "replace", "path": "/spec/replicas", "value": asked["object"]["spec"]["replicas"] // 2})

    hook.handlers |= {"/validate": validate, "/halve": halve}
    parts = {
        "operations": ["*"], "apiGroups": ["*"], "apiVersions": ["*"],
        "resources": ["pods/exec", "pods/eviction", "pods/binding", "deployments/scale"],
    }  # fmt: skip
    await configured.add("validating", "parts", webhook(hook.client("/validate"), "hooks-parts", rules=[parts]))
    await configured.add("mutating", "parts", webhook(hook.client("/halve"), "hooks-parts", rules=[parts]))

    status, rejected = await api.call(
        "POST", f"{base}/pods/p/exec?command=sh&command=-c&stdout=True&stdin=False&container=c"
    )
    assert (status, rejected["message"]) == (
        403,
        'admission webhook "one.hooks.example.com" denied the request: no shells',
    )
    status, scaled = await api.call("PATCH", f"{apps}/deployments/d/scale", {"spec": {"replicas": 8}}, MERGE)
    assert (status, scaled["spec"]["replicas"]) == (200, 4)
    binding = {"metadata": {"name": "p"}, "target": {"kind": "Node", "name": "n1"}}
    assert (await api.call("POST", f"{base}/pods/p/binding", binding))[0] == 201
    eviction = {"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": "p"}}
    assert (await api.call("POST", f"{base}/pods/p/eviction", eviction))[0] == 201
    seen = [
        (review["operation"], review["kind"]["kind"], review["resource"]["resource"], review["subResource"])
        for review in hook.asked("/validate")
    ]
    assert seen == [
        ("CONNECT", "PodExecOptions", "pods", "exec"),
        ("UPDATE", "Scale", "deployments", "scale"),
        ("CREATE", "Binding", "pods", "binding"),
        ("CREATE", "Eviction", "pods", "eviction"),
    ]
    assert hook.asked("/validate")[0]["object"] == {
        "kind": "PodExecOptions", "apiVersion": "v1", "stdout": True, "container": "c", "command": ["sh", "-c"],
    }  # fmt: skip


def pod_spec() -> dict[str, Any]:
    return {"spec": {"containers": [{"name": "c", "image": "i"}]}}


async def test_equivalent_rule_receives_the_object_in_the_rule_version(
    api: "Api", hook: WebhookServer, configured: Configured
) -> None:
    base = (await api.namespace("hooks-equal")).replace("/api/v1", "/apis/autoscaling/v2")

    def lower(asked: dict[str, Any]) -> ReviewResponse:
        return patch({"op": "replace", "path": "/spec/targetCPUUtilizationPercentage", "value": 30})

    hook.handlers |= {"/lower": lower, "/exact": allow}
    rule = {
        "operations": ["CREATE"], "apiGroups": ["autoscaling"], "apiVersions": ["v1"],
        "resources": ["horizontalpodautoscalers"],
    }  # fmt: skip
    await configured.add("mutating", "equal", webhook(hook.client("/lower"), "hooks-equal", rules=[rule]))
    exact = webhook(hook.client("/exact"), "hooks-equal", rules=[rule], matchPolicy="Exact")
    await configured.add("validating", "equal", exact)

    metric = {
        "type": "Resource",
        "resource": {"name": "cpu", "target": {"type": "Utilization", "averageUtilization": 50}},
    }
    target = {"apiVersion": "apps/v1", "kind": "Deployment", "name": "d"}
    autoscaler = {
        "metadata": {"name": "h"},
        "spec": {"maxReplicas": 3, "scaleTargetRef": target, "metrics": [metric]},
    }
    status, created = await api.call("POST", f"{base}/horizontalpodautoscalers", autoscaler)
    assert status == 201, created
    assert created["apiVersion"] == "autoscaling/v2"
    assert created["spec"]["metrics"][0]["resource"]["target"]["averageUtilization"] == 30
    [asked] = hook.asked("/lower")
    assert (asked["kind"]["version"], asked["requestKind"]["version"]) == ("v1", "v2")
    assert asked["object"]["spec"]["targetCPUUtilizationPercentage"] == 50
    assert hook.asked("/exact") == []


async def test_webhook_cannot_change_server_managed_fields(
    api: "Api", hook: WebhookServer, configured: Configured
) -> None:
    base = await api.namespace("hooks-own")
    uid = "other"

    def greedy(asked: dict[str, Any]) -> ReviewResponse:
        changes = [{"op": "add", "path": "/status", "value": {"phase": "Running", "podIP": "1.2.3.4"}}]
        if asked["operation"] == "UPDATE":
            changes.append({"op": "replace", "path": "/metadata/uid", "value": uid})
        sidecar = {"name": "side", "image": "i", "resources": {"requests": {"cpu": "1"}}}
        known = [c["name"] for c in asked["object"]["spec"]["containers"]]
        if "side" not in known:
            changes.append({"op": "add", "path": "/spec/containers/-", "value": sidecar})
        return patch(*changes)

    hook.handlers["/greedy"] = greedy
    rule = {"operations": ["CREATE", "UPDATE"], "apiGroups": [""], "apiVersions": ["v1"], "resources": ["pods"]}
    await configured.add("mutating", "greedy", webhook(hook.client("/greedy"), "hooks-own", rules=[rule]))

    status, created = await api.call("POST", f"{base}/pods", {"metadata": {"name": "p"}, **pod_spec()})
    assert status == 201, created
    assert created["status"] == {"phase": "Pending", "qosClass": "Burstable"}
    side = created["spec"]["containers"][1]
    assert (side["name"], side["terminationMessagePolicy"]) == ("side", "File")
    assert side["volumeMounts"], "the service account's token is mounted into what a webhook has added, too"
    status, rejected = await api.call("PATCH", f"{base}/pods/p", {"metadata": {"labels": {"a": "b"}}}, MERGE)
    assert (status, rejected["details"]["causes"][0]["field"]) == (422, "metadata.uid")
    uid = created["metadata"]["uid"]
    status, changed = await api.call("PATCH", f"{base}/pods/p", {"metadata": {"labels": {"a": "b"}}}, MERGE)
    assert (status, changed["metadata"]["uid"]) == (200, uid)
    assert changed["status"] == created["status"]


@pytest.mark.parametrize(
    ("handler", "why"),
    [
        (lambda asked: {"uid": "other"}, 'received invalid webhook response: expected response.uid="'),
        (lambda asked: web.Response(text="x" * (4 << 20)), "the response is larger than 3145728 bytes"),
        (lambda asked: web.Response(text="secret page"), "json parse error: the response is not a JSON object"),
        (lambda asked: {"allowed": True, "patch": "W10="}, "webhook returned response.patch but not"),
        (lambda asked: patch({"op": "remove", "path": "/spec/none"}), "does not apply"),
        (lambda asked: patch({"op": "add", "path": "/data", "value": "text"}), "does not apply"),
        (lambda asked: patch({"op": "replace", "path": "/kind", "value": "Secret"}), "does not apply"),
    ],
)
async def test_invalid_response_fails_closed(
    api: "Api", hook: WebhookServer, configured: Configured, handler: Handler, why: str
) -> None:
    base = "/api/v1/namespaces/default"
    hook.handlers["/odd"] = handler
    await configured.add("mutating", "odd", webhook(hook.client("/odd"), "default"))

    status, rejected = await api.call("POST", f"{base}/configmaps", config_map("odd"))
    assert (status, rejected["reason"], why in rejected["message"]) == (500, "InternalError", True), rejected
    assert (await api.call("GET", f"{base}/configmaps/odd"))[0] == 404


async def test_webhook_service_is_resolved_and_fails_closed_when_deleted(
    api: "Api", hook: WebhookServer, configured: Configured
) -> None:
    base = await api.namespace("hooks")
    hook.handlers["/named"] = allow
    service = {
        "metadata": {"name": "hook"},
        "spec": {"type": "ExternalName", "externalName": "localhost"},
    }
    status, created = await api.call("POST", f"{base}/services", service)
    assert status == 201, created
    reference = {"namespace": "hooks", "name": "hook", "path": "/named", "port": hook.port}
    client = {"service": reference, "caBundle": hook.ca_bundle}
    await configured.add("validating", "named", webhook(client, "hooks"))

    assert (await api.call("POST", f"{base}/configmaps", config_map()))[0] == 201
    assert len(hook.asked("/named")) == 1
    await api.call("DELETE", f"{base}/services/hook")
    await api.server.cache.catch_up()
    status, rejected = await api.call("POST", f"{base}/configmaps", config_map("b"))
    assert (status, rejected["message"]) == (
        500,
        'Internal error occurred: failed calling webhook "one.hooks.example.com": failed to call webhook: '
        f'Post "https://hook.hooks.svc:{hook.port}/named?timeout=5s": service "hook" not found',
    )
    # The blocking configuration can be deleted, because it is exempt from webhooks.
    everything = {"operations": ["*"], "apiGroups": ["*"], "apiVersions": ["*"], "resources": ["*/*"]}
    await configured.add("validating", "all", webhook(client, rules=[everything]))
    assert (await api.call("DELETE", f"{GROUP}/validatingwebhookconfigurations/all"))[0] == 200


async def test_webhook_certificate_from_another_ca_is_rejected(
    api: "Api", hook: WebhookServer, configured: Configured, tmp_path: Path
) -> None:
    hook.handlers["/tls"] = allow
    (tmp_path / "other").mkdir()
    async with webhook_server(tmp_path / "other") as other:
        stranger = {**hook.client("/tls"), "caBundle": other.ca_bundle}
    await configured.add("validating", "tls", webhook(stranger, "default"))

    status, rejected = await api.call("POST", "/api/v1/namespaces/default/configmaps", config_map("tls"))
    assert status == 500
    assert rejected["message"].endswith(
        "tls: failed to verify certificate: x509: certificate signed by unknown authority"
    )
    assert hook.asked("/tls") == []


@pytest.mark.parametrize("status", [301, 302, 307, 308, 404, 500])
async def test_webhook_redirects_are_not_followed_and_error_bodies_are_not_exposed(
    api: "Api", hook: WebhookServer, configured: Configured, status: int
) -> None:
    canary = "secret of the metadata service"

    def elsewhere(asked: dict[str, Any]) -> web.Response:
        return web.Response(status=status, text=canary, headers={"Location": f"{hook.url}/canary"})

    hook.handlers |= {"/elsewhere": elsewhere, "/canary": allow}
    await configured.add("validating", "elsewhere", webhook(hook.client("/elsewhere"), "default"))

    code, rejected = await api.call("POST", "/api/v1/namespaces/default/configmaps", config_map("elsewhere"))
    assert code == 500
    assert canary not in json.dumps(rejected)
    assert hook.asked("/canary") == []


async def test_webhooks_apply_to_custom_resources(api: "Api", hook: WebhookServer, configured: Configured) -> None:
    group = "admitted.example.com"
    spec = {
        "type": "object",
        "properties": {"size": {"type": "integer"}, "color": {"type": "string", "default": "red"}},
    }
    schema = {"openAPIV3Schema": {"type": "object", "properties": {"spec": spec}}}
    definition = {
        "apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
        "metadata": {"name": f"boxes.{group}"},
        "spec": {
            "group": group, "scope": "Namespaced", "names": {"plural": "boxes", "kind": "Box"},
            "versions": [{"name": "v1", "served": True, "storage": True, "schema": schema}],
        },
    }  # fmt: skip
    definitions = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions"
    assert (await api.call("POST", definitions, definition))[0] == 201
    base = f"/apis/{group}/v1/namespaces/default/boxes"
    for _ in range(2500):
        if (await api.call("GET", base))[0] == 200:
            break
        await asyncio.sleep(0.02)

    def grow(asked: dict[str, Any]) -> ReviewResponse:
        spec = {"size": asked["object"]["spec"]["size"] + 1, "unknown": 1}
        return patch({"op": "replace", "path": "/spec", "value": spec})

    hook.handlers["/grow"] = grow
    rule = {"operations": ["CREATE"], "apiGroups": [group], "apiVersions": ["*"], "resources": ["*"]}
    await configured.add("mutating", "grow", webhook(hook.client("/grow"), "default", rules=[rule]))

    box = {"apiVersion": f"{group}/v1", "kind": "Box", "metadata": {"name": "b"}, "spec": {"size": 1}}
    status, created = await api.call("POST", base, box)
    assert (status, created["spec"]) == (201, {"size": 2, "color": "red"}), created
    await api.call("DELETE", f"{definitions}/boxes.{group}")
