"""Tests the Pod, Service and Node proxy subresources with a real apiserver and a backend on this host."""

import asyncio
import uuid
from collections.abc import AsyncIterator
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any

import aiohttp
import pytest
from aiohttp import web

from tests.integration.apiserver.host_address import own_address
from tests.waiting import TIMEOUT

if TYPE_CHECKING:
    from tests.integration.conftest import Api

PAGE = b'<html><body background="/b.png"><a href="/next?x=1">n</a> <a href="far">f</a> &amp; <img src="//o/i"></body>'


@dataclass
class Backend:
    host: str
    port: int = 0
    seen: list[web.BaseRequest] = field(default_factory=list)
    received: int = 0

    async def answer(self, request: web.BaseRequest) -> web.StreamResponse:
        self.seen.append(request)
        path = request.rel_url.path
        if path == "/chat":
            socket = web.WebSocketResponse()
            await socket.prepare(request)
            async for message in socket:
                await socket.send_str(message.data.upper())
            return socket
        if path == "/away":
            return web.Response(status=302, headers={"Location": "/here?y=2"})
        if path == "/nothing":
            return web.Response(status=204)
        if path == "/half":
            response = web.StreamResponse()
            await response.prepare(request)
            await response.write(b"half of it")
            assert request.transport is not None
            request.transport.abort()
            return response
        if path == "/page":
            return web.Response(body=PAGE, content_type="text/html")
        async for chunk in request.content.iter_any():
            self.received += len(chunk)
        headers = {"Access-Control-Allow-Origin": "*", "X-Kept": "yes", "Connection": "X-Dropped", "X-Dropped": "1"}
        text = f"{request.method} {request.rel_url.raw_path_qs} {self.received}"
        return web.Response(text=text, headers=headers)


@pytest.fixture
async def backend() -> AsyncIterator[Backend]:
    application = Backend(own_address())
    server = web.Server(application.answer, auto_decompress=False)
    listener = await asyncio.get_running_loop().create_server(server, application.host, 0)
    application.port = listener.sockets[0].getsockname()[1]
    yield application
    listener.close()
    await server.shutdown(1)


@pytest.fixture
async def pod(api: "Api", backend: Backend) -> str:
    """Return the path of a Pod whose IP is the backend's address."""
    base = await api.namespace(f"pages-{uuid.uuid4().hex[:8]}")
    port = {"name": "web", "containerPort": backend.port}
    spec = {"nodeName": "n", "containers": [{"name": "c", "image": "i", "ports": [port]}]}
    created = {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "p"}, "spec": spec}
    assert (await api.call("POST", f"{base}/pods", created))[0] == 201
    await set_pod_ip(api, f"{base}/pods/p", backend.host)
    return f"{base}/pods/p"


async def set_pod_ip(api: "Api", pod: str, address: str) -> None:
    status = {"status": {"phase": "Running", "podIP": address, "podIPs": [{"ip": address}]}}
    code, response = await api.call("PATCH", f"{pod}/status", status, "application/merge-patch+json")
    assert code == 200, response


async def make_service(api: "Api", base: str, slice_: dict[str, Any], name: str = "s") -> None:
    spec = {"ports": [{"name": "web", "port": 81, "targetPort": 8081}]}
    service = {"apiVersion": "v1", "kind": "Service", "metadata": {"name": name}, "spec": spec}
    assert (await api.call("POST", f"{base}/services", service))[0] == 201
    metadata = {"name": name, "labels": {"kubernetes.io/service-name": name}}
    endpoint_slice = {
        "apiVersion": "discovery.k8s.io/v1",
        "kind": "EndpointSlice",
        "addressType": "IPv4",
        "metadata": metadata,
    }
    path = base.replace("/api/v1", "/apis/discovery.k8s.io/v1")
    code, response = await api.call("POST", f"{path}/endpointslices", {**endpoint_slice, **slice_})
    assert code == 201, response


@pytest.mark.parametrize("method", ["GET", "POST", "PUT", "PATCH", "DELETE", "OPTIONS"])
async def test_every_method_reaches_a_pod_with_its_path_and_query(
    api: "Api", pod: str, backend: Backend, method: str
) -> None:
    path = f"{pod}:{backend.port}/proxy/a%3Fb/c%20d/?q=1&q=2%26"

    assert await api.call(method, path) == (200, f"{method} /a%3Fb/c%20d/?q=1&q=2%26 0")


async def test_response_without_a_body_stays_empty(api: "Api", pod: str, backend: Backend) -> None:
    async with api.session.head(f"{api.url}{pod}/proxy/x") as response:
        assert (response.status, response.headers["Content-Length"], await response.read()) == (200, "9", b"")
    async with api.session.get(f"{api.url}{pod}/proxy/nothing") as response:
        assert (response.status, await response.read()) == (204, b"")


async def test_truncated_response_does_not_look_complete(api: "Api", pod: str, backend: Backend) -> None:
    with pytest.raises(aiohttp.ClientError):
        async with api.session.get(f"{api.url}{pod}/proxy/half") as response:
            await response.read()


async def test_credentials_and_hop_by_hop_headers_are_dropped_and_client_address_is_added(
    api: "Api", pod: str, backend: Backend
) -> None:
    requested = {"X-Own": "1", "Connection": "X-Hop", "X-Hop": "1", "Proxy-Authorization": "secret"}
    async with api.session.get(f"{api.url}{pod}:web/proxy/x", headers=requested) as response:
        assert response.headers["X-Kept"] == "yes"
        assert not {"Access-Control-Allow-Origin", "X-Dropped"} & set(response.headers)

    seen = backend.seen[-1].headers
    assert seen["X-Own"] == "1"
    assert not {"Authorization", "X-Hop", "Proxy-Authorization"} & set(seen)
    assert seen["X-Forwarded-For"] == "127.0.0.1"
    assert seen["X-Forwarded-Uri"] == f"{pod}:web/proxy/x"
    assert seen["Host"] == api.url.removeprefix("https://")


async def test_large_body_is_streamed(api: "Api", pod: str, backend: Backend) -> None:
    async def pieces() -> AsyncIterator[bytes]:
        for _ in range(64):
            yield bytes(1 << 20)

    async with api.session.post(f"{api.url}{pod}/proxy/up", data=pieces()) as response:
        assert await response.text() == f"POST /up {64 << 20}"


async def test_links_and_redirects_are_rewritten(api: "Api", pod: str, backend: Backend) -> None:
    prefix = f"{pod}:web/proxy"
    _, page = await api.call("GET", f"{prefix}/page")
    assert f'<body background="{prefix}/b.png">' in page
    assert f'<a href="{prefix}/next?x=1">n</a> <a href="far">f</a> &amp; <img src="//o/i"></body>' in page

    async with api.session.get(f"{api.url}{prefix}/away", allow_redirects=False) as response:
        assert (response.status, response.headers["Location"]) == (302, f"{prefix}/here?y=2")
    assert [request.rel_url.path for request in backend.seen] == ["/page", "/away"], "redirects are not followed"


async def test_reads_are_redirected_to_add_a_trailing_slash(api: "Api", pod: str, backend: Backend) -> None:
    async with api.session.get(f"{api.url}{pod}/proxy?a=b", allow_redirects=False) as response:
        assert (response.status, response.headers["Location"]) == (301, f"{pod}/proxy/?a=b")
    assert await api.call("POST", f"{pod}/proxy?a=b") == (200, "POST /?a=b 0")


async def test_websocket_is_tunneled_and_its_connection_is_released(api: "Api", pod: str, backend: Backend) -> None:
    async with api.session.ws_connect(f"{api.url}{pod}:web/proxy/chat") as chat:
        await chat.send_str("hello")
        assert await chat.receive_str(timeout=TIMEOUT) == "HELLO"
    async with api.session.get(f"{api.url}{pod}:web/proxy/still") as response:
        assert response.status == 200


async def test_rejected_upgrade_is_relayed(api: "Api", pod: str, backend: Backend) -> None:
    with pytest.raises(aiohttp.WSServerHandshakeError) as rejected:
        await api.session.ws_connect(f"{api.url}{pod}:web/proxy/plain")
    assert rejected.value.status == 200


@pytest.mark.parametrize("address", ["127.0.0.1", "169.254.169.254", "0.0.0.0", "224.0.0.1", "::1"])
async def test_loopback_and_link_local_addresses_are_rejected(
    api: "Api", pod: str, backend: Backend, address: str
) -> None:
    await set_pod_ip(api, pod, address)

    status, rejection = await api.call("GET", f"{pod}:{backend.port}/proxy/")

    assert (status, rejection["message"]) == (400, "address not allowed")
    assert not backend.seen


async def test_closed_pod_port_returns_service_unavailable(api: "Api", pod: str, backend: Backend) -> None:
    status, rejection = await api.call("GET", f"{pod}:1/proxy/")

    assert (status, rejection["reason"]) == (503, "ServiceUnavailable")
    assert rejection["message"] == (
        f"error trying to reach service: dial tcp {backend.host}:1: connect: connection refused"
    )


async def test_encoded_request_body_keeps_its_header(api: "Api", pod: str, backend: Backend) -> None:
    assert await api.call("POST", f"{pod}/proxy/in", b"abc", **{"Content-Encoding": "snappy"}) == (200, "POST /in 3")
    assert backend.seen[-1].headers["Content-Encoding"] == "snappy"


async def test_service_proxy_reaches_one_of_its_pods(api: "Api", pod: str, backend: Backend) -> None:
    base, _, name = pod.rpartition("/pods/")
    reference = {"kind": "Pod", "name": name, "namespace": base.rpartition("/")[2]}
    endpoint = {"addresses": [backend.host], "conditions": {"ready": True}, "targetRef": reference}
    await make_service(api, base, {"endpoints": [endpoint], "ports": [{"name": "web", "port": backend.port}]})

    for port in ("web", "81"):
        assert await api.call("GET", f"{base}/services/http:s:{port}/proxy/a?b") == (200, "GET /a?b 0")
    status, rejection = await api.call("GET", f"{base}/services/s:82/proxy/")
    assert (status, rejection["message"]) == (503, 'no service port 82 found for service "s"')


async def test_endpoint_that_is_not_a_pod_in_the_namespace_is_not_used(api: "Api", pod: str, backend: Backend) -> None:
    base = pod.rpartition("/pods/")[0]
    endpoint = {"addresses": [backend.host], "conditions": {"ready": True}}
    await make_service(api, base, {"endpoints": [endpoint], "ports": [{"name": "web", "port": backend.port}]})

    status, rejection = await api.call("GET", f"{base}/services/s:web/proxy/")

    assert (status, rejection["message"]) == (503, 'no endpoints available for service "s:web"')
    assert not backend.seen


async def test_other_node_ports_are_proxied_unless_the_address_is_loopback(api: "Api", backend: Backend) -> None:
    for name, address, expected in (("far", backend.host, 200), ("near", "127.0.0.1", 400)):
        name = f"{name}-{backend.port}"
        status = {"addresses": [{"type": "InternalIP", "address": address}]}
        node = {"apiVersion": "v1", "kind": "Node", "metadata": {"name": name}, "status": status}
        assert (await api.call("POST", "/api/v1/nodes", node))[0] == 201
        code, response = await api.call("GET", f"/api/v1/nodes/{name}:{backend.port}/proxy/x")
        assert code == expected, response


@pytest.mark.parametrize("name", ["ftp:p:1", "a:b:c:d", ":1"])
async def test_malformed_proxy_name_is_rejected(api: "Api", pod: str, name: str) -> None:
    status, rejection = await api.call("GET", f"{pod.removesuffix('p')}{name}/proxy/")

    assert (status, rejection["message"]) == (400, f'invalid pod request "{name}"')
