"""Tests logs and upgraded connections through a real apiserver to a fake kubelet."""

import asyncio
import ssl
from collections.abc import AsyncIterator
from typing import TYPE_CHECKING

import pytest

from tests.waiting import TIMEOUT

if TYPE_CHECKING:
    from tests.integration.conftest import Api


async def _fake_kubelet(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    head = await reader.readuntil(b"\r\n\r\n")
    first = head.split(b"\r\n")[0]
    if b"Upgrade: SPDY/3.1" in head:
        writer.write(b"HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: SPDY/3.1\r\n\r\n")
        writer.write(first + b"\n")
        while chunk := await reader.read(1024):
            writer.write(chunk.upper())
    else:
        body = b"line one\n" + first
        writer.write(b"HTTP/1.1 200 OK\r\nContent-Type: text/plain\r\nContent-Length: %d\r\n\r\n" % len(body) + body)
    writer.close()


@pytest.fixture
async def pod(api: "Api") -> AsyncIterator[str]:
    """Return the path of a running Pod on a node with a fake kubelet."""
    context = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
    context.load_cert_chain(*api.server.serving)
    kubelet = await asyncio.start_server(_fake_kubelet, "127.0.0.1", 0, ssl=context)
    port = kubelet.sockets[0].getsockname()[1]
    status = {
        "addresses": [{"type": "InternalIP", "address": "127.0.0.1"}],
        "daemonEndpoints": {"kubeletEndpoint": {"Port": port}},
    }
    node = {"apiVersion": "v1", "kind": "Node", "metadata": {"generateName": "node-"}, "status": status}
    code, body = await api.call("POST", "/api/v1/nodes", node)
    assert code == 201
    name = body["metadata"]["name"]
    base = await api.namespace(f"t-{name}")
    spec = {"nodeName": name, "containers": [{"name": "c", "image": "i"}]}
    created = {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "p"}, "spec": spec}
    assert (await api.call("POST", f"{base}/pods", created))[0] == 201
    yield f"{base}/pods/p"
    kubelet.close()


async def test_logs_come_from_the_kubelet_of_the_pods_node(api: "Api", pod: str) -> None:
    status, text = await api.call("GET", f"{pod}/log?tailLines=3")
    namespace = pod.split("/")[4]
    assert status == 200
    assert text == f"line one\nGET /containerLogs/{namespace}/p/c?tailLines=3 HTTP/1.1"


async def test_error_names_the_missing_container(api: "Api", pod: str) -> None:
    status, rejection = await api.call("GET", f"{pod}/log?container=x")
    assert (status, rejection["message"]) == (400, "container x is not valid for pod p")


async def test_upgraded_connection_is_tunneled(api: "Api", pod: str) -> None:
    context = ssl.create_default_context(cafile=api.server.serving[0])
    reader, writer = await asyncio.open_connection(
        "127.0.0.1", api.server.port, ssl=context, server_hostname="localhost"
    )
    authorization = api.session.headers["Authorization"]
    writer.write(
        f"POST {pod}/exec?command=ls&command=-l&stdout=true HTTP/1.1\r\nHost: x\r\nAuthorization: {authorization}\r\n"
        "Connection: Upgrade\r\nUpgrade: SPDY/3.1\r\nContent-Length: 0\r\n\r\n".encode()
    )
    async with asyncio.timeout(TIMEOUT):
        head = await reader.readuntil(b"\r\n\r\n")
        assert head.startswith(b"HTTP/1.1 101")
        namespace = pod.split("/")[4]
        assert await reader.readline() == (
            f"POST /exec/{namespace}/p/c?command=ls&command=-l&output=1 HTTP/1.1\n".encode()
        )
        writer.write(b"hello")
        assert await reader.readexactly(5) == b"HELLO"
    writer.close()
    await writer.wait_closed()


async def test_get_permission_on_exec_does_not_allow_exec_over_websocket(api: "Api", pod: str) -> None:
    rules = [{"apiGroups": [""], "resources": ["pods/exec", "pods/log"], "verbs": ["get"]}]
    namespace = pod.split("/")[4]
    base = f"/apis/rbac.authorization.k8s.io/v1/namespaces/{namespace}"
    role = {"apiVersion": "rbac.authorization.k8s.io/v1", "kind": "Role", "metadata": {"name": "r"}, "rules": rules}
    assert (await api.call("POST", f"{base}/roles", role))[0] == 201
    subject = {"kind": "User", "name": "reader", "apiGroup": "rbac.authorization.k8s.io"}
    reference = {"kind": "Role", "name": "r", "apiGroup": "rbac.authorization.k8s.io"}
    binding = {**role, "kind": "RoleBinding", "subjects": [subject], "roleRef": reference}
    del binding["rules"]
    assert (await api.call("POST", f"{base}/rolebindings", binding))[0] == 201
    as_reader = {"Impersonate-User": "reader"}

    code, rejection = await api.call("GET", f"{pod}/exec?command=id&stdout=true", **as_reader)
    assert code == 403
    assert 'User "reader" cannot create resource "pods/exec"' in rejection["message"]
    assert (await api.call("GET", f"{pod}/log", **as_reader))[0] == 200
