"""Tests aggregated APIs with a real apiserver and a real TLS extension API server."""

import asyncio
import base64
import json
import re
from collections.abc import AsyncIterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import aiohttp
import pytest

from cluster.apiserver.aggregation import remote
from tests.fakes.extension_server import Certificates, ExtensionServer, api_service, service_objects
from tests.integration.apiserver.host_address import own_address
from tests.integration.conftest import Api, serving
from tests.waiting import TIMEOUT, until

SHIPS = {
    "name": "ships", "singularName": "ship", "namespaced": True, "kind": "Ship", "shortNames": ["sh"],
    "verbs": ["create", "delete", "get", "list", "update", "watch"],
}  # fmt: skip
SHIP_STATUS = {"name": "ships/status", "singularName": "", "namespaced": True, "kind": "Ship", "verbs": ["get"]}
AGGREGATED = {"Accept": "application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList"}
SERVICES = "/apis/apiregistration.k8s.io/v1/apiservices"
DEFINITIONS = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions"


@dataclass
class Extended:
    """An apiserver and an extension API server that is not registered yet."""

    api: Api
    server: ExtensionServer
    namespace: str
    authorities: str

    @property
    def name(self) -> str:
        return f"{self.server.version}.{self.server.group}"

    async def register(self, authorities: str | None = None, **spec: Any) -> None:
        bundle = self.authorities if authorities is None else authorities
        registration = api_service(self.server, self.namespace, bundle, **spec)
        status, response = await self.api.call("POST", SERVICES, registration)
        assert status == 201, response

    async def connect(self, host: str, port: int) -> None:
        for path, obj in service_objects(self.namespace, host, port):
            status, response = await self.api.call("POST", path, obj)
            assert status == 201, response

    async def until(self, reason: str) -> dict[str, Any]:
        """Wait until the Available condition has this reason, and return it."""
        condition: dict[str, Any] = {}

        async def is_there() -> bool:
            _, registration = await self.api.call("GET", f"{SERVICES}/{self.name}")
            condition.update(*((registration.get("status") or {}).get("conditions") or [{}]))
            return condition.get("reason") == reason

        try:
            await until(is_there)
        except TimeoutError:
            pytest.fail(f"no condition with reason {reason} but {condition}")
        return condition

    async def is_current(self) -> bool:
        return (await self.version_in_discovery() or {}).get("freshness") == "Current"

    async def version_in_discovery(self) -> dict[str, Any] | None:
        _, discovery = await self.api.call("GET", "/apis", **AGGREGATED)
        for item in discovery["items"]:
            if item["metadata"]["name"] == self.server.group:
                return dict(next((v for v in item["versions"] if v["version"] == self.server.version), {}))
        return None


@pytest.fixture
async def extended(etcd_url: str, tmp_path: Path) -> AsyncIterator[Extended]:
    certificates = Certificates(tmp_path)
    host = own_address()
    certificate, key = certificates.proxy_client()
    flags = (
        "--enable-aggregator-routing=true",
        f"--proxy-client-cert-file={certificate}",
        f"--proxy-client-key-file={key}",
    )
    unique = base64.b32encode(str(tmp_path).encode()[-12:]).decode().lower().strip("=")
    namespace = f"x{unique}"
    server = ExtensionServer(f"{namespace}.example.com", "v1", [SHIPS, SHIP_STATUS])
    context = certificates.server_context(f"extension.{namespace}.svc")
    authorities = base64.b64encode(certificates.servers.certificate_pem).decode()
    async with serving(etcd_url, tmp_path / "server", *flags) as api, server.running(host, context):
        await api.namespace(namespace)
        extension = Extended(api, server, namespace, authorities)
        yield extension
        await api.call("DELETE", f"{SERVICES}/{extension.name}")


@pytest.fixture
async def ready(extended: Extended) -> Extended:
    """Like `extended`, but registered and available."""
    await extended.connect(own_address(), extended.server.port)
    await extended.register()
    await extended.until("Passed")
    return extended


async def test_requests_are_proxied_with_the_user_identity(ready: Extended) -> None:
    path = f"{ready.server.root}/namespaces/a/ships/b%20c?x=1&x=2%26"
    sent = {
        "Impersonate-User": "jane", "Impersonate-Uid": "u1", "Impersonate-Group": "crew",
        "Impersonate-Extra-Scopes.example.com%2Fa": "read", "X-Remote-User": "root", "X-Remote-Extra-Evil": "1",
        "X-Own": "kept",
    }  # fmt: skip
    rules = [{"apiGroups": [ready.server.group], "resources": ["ships"], "verbs": ["update"]}]
    await let(ready.api, "jane", ready.namespace, rules)

    status, received = await ready.api.call("PUT", path, {"a": 1}, **sent)

    assert (status, received["method"], received["path"], received["body"]) == (200, "PUT", path, 8), received
    assert {k.lower(): sorted(v) for k, v in received["user"].items()} == {
        "x-remote-user": ["jane"],
        "x-remote-uid": ["u1"],
        "x-remote-group": ["crew", "system:authenticated"],
        "x-remote-extra-scopes.example.com%2fa": ["read"],
    }
    assert received["headers"]["X-Own"] == "kept"
    assert received["headers"]["X-Forwarded-For"] == "127.0.0.1"
    assert not {"Authorization", "Impersonate-User"} & set(received["headers"])


async def let(api: Api, user: str, name: str, rules: list[dict[str, Any]]) -> None:
    base = "/apis/rbac.authorization.k8s.io/v1"
    role = {"apiVersion": "rbac.authorization.k8s.io/v1", "kind": "ClusterRole", "metadata": {"name": name}}
    assert (await api.call("POST", f"{base}/clusterroles", {**role, "rules": rules}))[0] == 201
    binding = {
        **role,
        "kind": "ClusterRoleBinding",
        "subjects": [{"kind": "User", "name": user, "apiGroup": "rbac.authorization.k8s.io"}],
        "roleRef": {"kind": "ClusterRole", "name": name, "apiGroup": "rbac.authorization.k8s.io"},
    }
    assert (await api.call("POST", f"{base}/clusterrolebindings", binding))[0] == 201


async def test_unauthorized_requests_are_not_proxied(ready: Extended) -> None:
    before = len(ready.server.asked)

    status, rejection = await ready.api.call("GET", f"{ready.server.root}/ships", **{"Impersonate-User": "nobody"})

    assert status == 403
    assert f'cannot list resource "ships" in API group "{ready.server.group}"' in rejection["message"]
    assert not [request for request in ready.server.asked[before:] if "ships" in request[1]]


async def test_watches_are_streamed_and_upgrades_are_tunneled(ready: Extended) -> None:
    url = ready.api.url + ready.server.root
    async with ready.api.session.get(f"{url}/ships?watch=true") as response:
        events = [json.loads(line) async for line in response.content]
    assert [event["object"]["number"] for event in events] == [0, 1, 2]

    async with ready.api.session.ws_connect(f"{url}/namespaces/a/ships/b/chat") as chat:
        assert await chat.receive_str(timeout=TIMEOUT) == "admin"
        await chat.send_str("hello")
        assert await chat.receive_str(timeout=TIMEOUT) == "HELLO"


async def test_redirects_are_rejected(ready: Extended) -> None:
    status, text = await ready.api.call("GET", f"{ready.server.root}/namespaces/a/ships/away")
    assert (status, text) == (502, "the backend attempted to redirect this request, which is not permitted")

    with pytest.raises(aiohttp.WSServerHandshakeError) as rejected:
        await ready.api.session.ws_connect(f"{ready.api.url}{ready.server.root}/namespaces/a/ships/b/away")
    assert rejected.value.status == 502


async def test_ambiguous_path_is_rejected(ready: Extended) -> None:
    before = len(ready.server.asked)
    for path in ("namespaces/a/ships/../../b", "namespaces/a/ships/x/sub/..%2f..%2fy", "namespaces/a%2f..%2fb/ships/x"):
        status, response = await ready.api.call("GET", f"{ready.server.root}/{path}")
        assert status == 400, response
    assert not [request for request in ready.server.asked[before:] if ".." in request[1]]


async def test_discovery_includes_aggregated_resources(ready: Extended) -> None:
    await until(ready.is_current)

    version = await ready.version_in_discovery()
    assert version is not None
    assert version["resources"][0]["resource"] == "ships"
    _, groups = await ready.api.call("GET", "/apis")
    assert [g["name"] for g in groups["groups"]][-1] == ready.server.group, "its priority is the lowest"
    _, group = await ready.api.call("GET", f"/apis/{ready.server.group}")
    assert group["preferredVersion"] == {"groupVersion": f"{ready.server.group}/v1", "version": "v1"}
    _, listed = await ready.api.call("GET", ready.server.root)
    assert [resource["name"] for resource in listed["resources"]] == ["ships", "ships/status"]
    _, root = await ready.api.call("GET", "/")
    assert ready.server.root in root["paths"]


async def test_discovery_falls_back_to_the_legacy_format(extended: Extended) -> None:
    extended.server.aggregated = False
    await extended.connect(own_address(), extended.server.port)
    await extended.register()
    await extended.until("Passed")
    await until(extended.is_current)

    version = await extended.version_in_discovery()

    kind = {"group": extended.server.group, "version": "v1", "kind": "Ship"}
    assert version is not None
    assert version["resources"] == [
        {
            "resource": "ships", "responseKind": kind, "scope": "Namespaced", "singularResource": "ship",
            "verbs": SHIPS["verbs"], "shortNames": ["sh"],
            "subresources": [{"subresource": "status", "responseKind": kind, "verbs": ["get"]}],
        }
    ]  # fmt: skip


async def test_openapi_documents_are_merged(extended: Extended) -> None:
    server = extended.server
    root, url = server.root, f"/openapi/v3{server.root}?hash=ABC"
    server.pages["/openapi/v3"] = {
        "paths": {root[1:]: {"serverRelativeURL": url}, "api/v1": {"serverRelativeURL": "/"}}
    }
    server.pages[f"/openapi/v3{root}"] = {"openapi": "3.0.0", "paths": {}}
    ship = {"type": "object", "properties": {"metadata": {"$ref": "#/definitions/Meta"}}}
    server.pages["/openapi/v2"] = {
        "swagger": "2.0",
        "paths": {f"{root}/ships": {"get": {"schema": {"$ref": "#/definitions/Ship"}}}, "/version": {}},
        "definitions": {"Ship": ship, "Meta": {"type": "object"}, "Unused": {}},
    }
    await extended.connect(own_address(), server.port)
    await extended.register()
    await extended.until("Passed")

    async def is_merged() -> bool:
        return f"{root}/ships" in (await extended.api.call("GET", "/openapi/v2"))[1]["paths"]

    await until(is_merged)
    _, index = await extended.api.call("GET", "/openapi/v3")
    assert index["paths"][root[1:]] == {"serverRelativeURL": url}
    assert index["paths"]["api/v1"]["serverRelativeURL"] != "/"
    assert await extended.api.call("GET", url) == (200, {"openapi": "3.0.0", "paths": {}})
    _, whole = await extended.api.call("GET", "/openapi/v2")
    assert whole["definitions"]["Ship"] == ship
    assert "Unused" not in whole["definitions"]
    assert "/api/v1/pods" in whole["paths"]


async def test_available_condition_reports_each_problem_until_all_are_fixed(extended: Extended) -> None:
    name, namespace = extended.name, extended.namespace
    await extended.register()

    condition = await extended.until("ServiceNotFound")
    assert (condition["status"], condition["message"]) == (
        "False",
        f'service/extension in "{namespace}" is not present',
    )
    assert await extended.api.call("GET", f"{extended.server.root}/ships") == (503, "service unavailable\n")
    gauge = f'aggregator_unavailable_apiservice{{name="{name}"}}'
    assert f"{gauge} 1\n" in (await extended.api.call("GET", "/metrics"))[1]

    (services, service), (slices, slice_) = service_objects(namespace, own_address(), extended.server.port)
    assert (await extended.api.call("POST", services, service))[0] == 201
    condition = await extended.until("EndpointsNotFound")
    assert condition["message"] == f'cannot find endpointslices for service/extension in "{namespace}"'
    endpoint = {"addresses": [own_address()], "conditions": {"ready": False}}
    assert (await extended.api.call("POST", slices, {**slice_, "endpoints": [endpoint]}))[0] == 201
    await extended.until("MissingEndpoints")

    extended.server.fails = True
    assert (await extended.api.call("PUT", f"{slices}/extension-1", slice_))[0] == 200
    condition = await extended.until("FailedDiscoveryCheck")
    assert "bad status from https://" in condition["message"]
    extended.server.fails = False
    condition = await extended.until("Passed")
    assert (condition["status"], condition["message"]) == ("True", "all checks passed")
    assert (await extended.api.call("GET", f"{extended.server.root}/ships"))[0] == 200
    assert f"{gauge} 0\n" in (await extended.api.call("GET", "/metrics"))[1]


async def test_certificate_from_unknown_ca_is_rejected(extended: Extended) -> None:
    other = Certificates(Path("/nonexistent"))
    await extended.connect(own_address(), extended.server.port)
    await extended.register(base64.b64encode(other.servers.certificate_pem).decode())
    await extended.until("Passed")

    status, text = await extended.api.call("GET", f"{extended.server.root}/ships")

    assert status == 503
    assert text.startswith("error trying to reach service: tls: ")
    assert not [request for request in extended.server.asked if "ships" in request[1]]


async def test_stopped_server_is_unavailable_and_its_discovery_is_stale(ready: Extended) -> None:
    await until(ready.is_current)
    path = f"/apis/discovery.k8s.io/v1/namespaces/{ready.namespace}/endpointslices/extension-1"
    (_, _), (_, slice_) = service_objects(ready.namespace, own_address(), 1)

    assert (await ready.api.call("PUT", path, slice_))[0] == 200
    await ready.api.server.cache.catch_up()

    status, text = await ready.api.call("GET", f"{ready.server.root}/ships")
    assert (status, text.rstrip().rpartition(": ")[2]) in ((503, "connection refused"), (503, "service unavailable"))
    condition = await ready.until("FailedDiscoveryCheck")
    assert "connect: connection refused" in condition["message"]
    version = await ready.version_in_discovery()
    assert version is not None
    assert (version["freshness"], version["resources"][0]["resource"]) == ("Stale", "ships")


async def test_slow_server_times_out_and_does_not_block_other_requests(
    extended: Extended, monkeypatch: pytest.MonkeyPatch
) -> None:
    await extended.connect(own_address(), extended.server.port)
    await extended.register()
    await extended.until("Passed")
    monkeypatch.setattr(remote, "DISCOVERY_SECONDS", 0.3)
    monkeypatch.setattr(remote, "REQUEST_SECONDS", 0.3)
    extended.server.slow = True

    for path in (extended.server.root, f"{extended.server.root}/ships"):
        late, local = await asyncio.gather(extended.api.call("GET", path), extended.api.call("GET", "/api/v1/nodes"))
        assert late == (503, "error trying to reach service: context deadline exceeded\n")
        assert local[0] == 200


async def test_proxied_request_does_not_hold_a_seat(ready: Extended) -> None:
    ready.server.slow = True
    waiting = asyncio.create_task(ready.api.call("GET", f"{ready.server.root}/namespaces/a/ships/slow"))

    async def has_arrived() -> bool:
        return any("ships/slow" in path for _, path, _ in ready.server.asked)

    await until(has_arrived)
    _, reported = await ready.api.call("GET", "/metrics")
    waiting.cancel()
    await asyncio.gather(waiting, return_exceptions=True)

    seats = re.findall(r"^apiserver_flowcontrol_current_executing_seats.* (\d+)$", reported, re.MULTILINE)
    assert sum(map(int, seats)) == 1, "only the metrics request holds a seat"


async def test_service_that_resolves_to_this_host_is_rejected(extended: Extended) -> None:
    (path, service), _ = service_objects(extended.namespace, own_address(), extended.server.port)
    service["spec"] = {"type": "ExternalName", "externalName": "localhost"}
    assert (await extended.api.call("POST", path, service))[0] == 201
    # Without --enable-aggregator-routing, an ExternalName is dialed directly.
    extended.api.server.services._to_endpoints = False
    await extended.register()

    assert (await extended.until("FailedDiscoveryCheck"))["message"] == "address not allowed"
    assert (await extended.api.call("GET", f"{extended.server.root}/ships"))[0] == 503
    assert not extended.server.asked


async def test_crds_get_an_api_service_unless_the_name_is_taken(extended: Extended) -> None:
    group, api = extended.server.group, extended.api
    definition = {
        "apiVersion": "apiextensions.k8s.io/v1",
        "kind": "CustomResourceDefinition",
        "metadata": {"name": f"ships.{group}"},
        "spec": {
            "group": group,
            "names": {"plural": "ships", "kind": "Ship"},
            "scope": "Namespaced",
            "versions": [
                {"name": v, "served": True, "storage": v == "v1", "schema": {"openAPIV3Schema": {"type": "object"}}}
                for v in ("v1", "v2")
            ],
        },
    }
    await extended.connect(own_address(), extended.server.port)
    await extended.register()
    await extended.until("Passed")
    assert (await api.call("POST", DEFINITIONS, definition))[0] == 201

    async def is_registered() -> bool:
        return bool(((await api.call("GET", f"{SERVICES}/v2.{group}"))[1].get("status") or {}).get("conditions"))

    async def is_gone() -> bool:
        return (await api.call("GET", f"{SERVICES}/v2.{group}"))[0] == 404

    async def is_ours(version: str) -> bool:
        status, body = await api.call("GET", f"/apis/{group}/{version}/ships")
        return status == 200 and bool(body["kind"] == "ShipList")

    await until(is_registered)
    _, local = await api.call("GET", f"{SERVICES}/v2.{group}")
    assert local["metadata"]["labels"] == {"kube-aggregator.kubernetes.io/automanaged": "true"}
    assert (local["spec"]["groupPriorityMinimum"], local["spec"]["versionPriority"]) == (1000, 100)
    assert local["status"]["conditions"][0]["reason"] == "Local"
    assert (await api.call("GET", f"/apis/{group}/v1/ships"))[1]["kind"] == "Heard", "the other server comes first"
    await until(lambda: is_ours("v2"))

    assert (await api.call("DELETE", f"{SERVICES}/v1.{group}"))[0] == 200
    await until(lambda: is_ours("v1"))
    assert (await api.call("DELETE", f"{DEFINITIONS}/ships.{group}"))[0] == 200
    await until(is_gone)


async def test_apiregistration_group_is_never_delegated(extended: Extended) -> None:
    server = ExtensionServer("apiregistration.k8s.io", "v1", [])
    registration = api_service(server, extended.namespace)
    assert (await extended.api.call("POST", SERVICES, registration))[0] == 201
    try:
        assert (await extended.api.call("GET", SERVICES))[1]["kind"] == "APIServiceList"
    finally:
        assert (await extended.api.call("DELETE", f"{SERVICES}/v1.apiregistration.k8s.io"))[0] == 200
