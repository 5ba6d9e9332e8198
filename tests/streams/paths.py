"""The paths that cluster/streams.md lists. Each is a context manager that takes a `Site` and yields a `Route`."""

import asyncio
import contextlib
import itertools
import ssl
import struct
import uuid
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path
from types import SimpleNamespace
from unittest import mock

import aiohttp
from aiohttp import web

from cluster.api import resources
from cluster.apiserver.proxy import headers
from cluster.apiserver.proxy.forwarding import ProxyOptions, Target, forward
from cluster.dns.server import DnsServer
from cluster.kubelet.runtime.interface import ContainerState
from cluster.kubelet.server import app, node_logs
from cluster.machinery.status_errors import ServiceUnavailable
from cluster.net.grpc import frames
from cluster.net.grpc.headers import request_block
from cluster.net.grpc.server import serving_unix
from cluster.net.server_verification import unverified_context
from cluster.pki.self_signed import make_self_signed
from federation.tunnel.tunnel import Tunnel
from tests.federations.simulated.stack import background, real_member, running_apiserver
from tests.streams.harness import BLOCK, FLOOD, FarEnd, Route

DATA = bytes(BLOCK)
OK, SWITCHING = b"HTTP/1.1 200", b"HTTP/1.1 101"
V4, V5, PORT_FORWARD = "v4.channel.k8s.io", "v5.channel.k8s.io", "portforward.k8s.io"
CHUNK = b"%x\r\n%b\r\n" % (BLOCK, DATA)
_ENDLESS = b"Transfer-Encoding: chunked\r\n\r\n"


@dataclass
class Site:
    folder: Path
    has_tls: bool = False

    def server_tls(self):
        if not self.has_tls:
            return None
        pair = self.folder / "tls.crt", self.folder / "tls.key"
        make_self_signed(*pair, ["localhost"], ["127.0.0.1"])
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.load_cert_chain(*pair)
        return context

    def client_tls(self):
        return unverified_context() if self.has_tls else None


def request(path, *lines, method="GET"):
    return "\r\n".join([f"{method} {path} HTTP/1.1", "Host: localhost", *lines, "", ""]).encode()


def websocket(protocol):
    key = "Sec-WebSocket-Key: MDEyMzQ1Njc4OWFiY2RlZg=="
    return (
        "Connection: Upgrade",
        "Upgrade: websocket",
        "Sec-WebSocket-Version: 13",
        key,
        f"Sec-WebSocket-Protocol: {protocol}",
    )


def spdy(protocol):
    return "Connection: Upgrade", "Upgrade: SPDY/3.1", f"X-Stream-Protocol-Version: {protocol}"


def message(payload, opcode=0x82):
    """A WebSocket frame whose mask is zero."""
    return struct.pack("!BBQI", opcode, 0xFF, len(payload), 0) + payload


def data_frame(stream, payload=DATA, flags=0):
    return struct.pack(">II", stream, flags << 24 | len(payload)) + payload


def switching(protocol):
    return SWITCHING + f" Switching Protocols\r\nX-Stream-Protocol-Version: {protocol}\r\n\r\n".encode()


@contextlib.asynccontextmanager
async def listening(runner, site):
    try:
        await web.TCPSite(runner, "127.0.0.1", 0, ssl_context=site.server_tls()).start()
        yield runner.addresses[0][1]
    finally:
        await runner.cleanup()


async def _no_metrics(*_):
    """The API server's scraper must keep no connection."""
    response = web.Response()
    response.force_close()
    return response


@contextlib.asynccontextmanager
async def kubelet(site, runtime_port=0, volumes=None):
    """The real server. Its one container is `c` of the Pod default/p, and logs to the file `log`."""
    (site.folder / "log").touch()
    run = SimpleNamespace(id="1", state=ContainerState.RUNNING, log_path=str(site.folder / "log"))
    worker = SimpleNamespace(
        pod={"metadata": {"namespace": "default", "name": "p"}, "spec": {"containers": [{"name": "c"}]}},
        last_status={"containerStatuses": [{"name": "c", "containerID": "containerd://1", "state": {"running": {}}}]},
        observed=SimpleNamespace(latest=lambda _: run, containers=[run], sandbox=SimpleNamespace(id="1", ready=True)),
        done=False,
    )
    url = mock.AsyncMock(return_value=f"http://127.0.0.1:{runtime_port}/stream")
    runtime = SimpleNamespace(exec_url=url, attach_url=url, port_forward_url=url)
    settings = SimpleNamespace(serves_node_logs=True, serves_journal=True)
    with mock.patch.object(app, "MetricPages"):
        server = app.KubeletServer(
            SimpleNamespace(workers={"1": worker}, runtime=runtime, settings=settings, local_volumes=volumes),
            mock.AsyncMock(),
        )
    server._routes["metrics"] = _no_metrics
    async with listening(await app._runner(contextlib.AsyncExitStack(), server.handle), site) as port:
        yield port


async def _fill_log(site):
    with (site.folder / "log").open("ab") as log:
        log.writelines(itertools.repeat(b"2026-01-01T00:00:00Z stdout F %b\n" % DATA, FLOOD // BLOCK // 2))
    await asyncio.sleep(1)


@contextlib.asynccontextmanager
async def logs(site):
    async with kubelet(site) as port:
        head = request("/containerLogs/default/p/c?follow=true")
        yield Route(port, head, OK, DATA, produce=partial(_fill_log, site), tls=site.client_tls())


@contextlib.asynccontextmanager
async def node_log(site):
    await _fill_log(site)
    with mock.patch.object(node_logs, "answer", partial(node_logs.answer, folder=site.folder)):
        async with kubelet(site) as port:
            yield Route(port, request("/logs/log"), OK, DATA, produce=mock.AsyncMock(), tls=site.client_tls())


@contextlib.asynccontextmanager
async def journal(site):
    """It starts a process, so it needs real time."""
    program = site.folder / "journalctl"
    program.write_text(f"#!/bin/sh\necho; until [ -s {site.folder}/go ]; do sleep 0.1; done; exec yes\n")
    program.chmod(0o700)

    async def produce():
        (site.folder / "go").write_text("1")
        await asyncio.sleep(1)

    with mock.patch.dict("os.environ", PATH=f"{site.folder}:/usr/bin:/bin"):
        async with kubelet(site) as port:
            yield Route(port, request("/logs/?query=a"), OK, DATA, produce=produce, tls=site.client_tls())


@contextlib.asynccontextmanager
async def _to_runtime(path, lines, protocol, block, output, site):
    async with FarEnd(switching(protocol)).listening() as far, kubelet(site, far.port) as port:
        yield Route(
            port, request(path, *lines), SWITCHING, block, output, far, carries_input=True, tls=site.client_tls()
        )


def _command(verb, lines, block):
    return partial(_to_runtime, f"/{verb}/default/p/c?command=a&input=1&output=1", lines, V4, block, data_frame(5))


def _forwarded(lines, block):
    return partial(_to_runtime, "/portForward/default/p?port=80", lines, PORT_FORWARD, block, data_frame(3))


@contextlib.asynccontextmanager
async def endless_message(site):
    """A WebSocket message that never ends."""
    with mock.patch("cluster.kubelet.server.remote_command.MAX_MESSAGE", 1 << 20):
        async with NODE["exec over WebSocket"](site) as route:
            yield replace(
                route, request=route.request + message(b"\0", 0x02), input=message(DATA, 0), carries_input=False
            )


@contextlib.asynccontextmanager
async def instant_copy(site):
    async def send(transfer, position):
        while True:
            yield DATA
            await asyncio.sleep(0)

    head = request(f"/hanse/volumes/pvc-{uuid.uuid4()}/copies/a/send", *websocket("a")) + message(b"00" * 16, 0x81)
    async with kubelet(site, volumes=mock.Mock(**{"btrfs.sender.send": send})) as port:
        yield Route(
            port, head, SWITCHING, message(DATA), produce=mock.AsyncMock(), is_endless=True, tls=site.client_tls()
        )


NODE = {
    "instant copy": instant_copy,
    "logs": logs,
    "node log": node_log,
    "exec over WebSocket": _command("exec", websocket(V5), message(b"\0" + DATA)),
    "exec over SPDY": _command("exec", spdy(V4), data_frame(3)),
    "exec with an endless message": endless_message,
    "attach over WebSocket": _command("attach", websocket(V4), message(b"\0" + DATA)),
    "attach over SPDY": _command("attach", spdy(V4), data_frame(3)),
    "port-forward over WebSocket": _forwarded(websocket(V4), message(b"\0" + DATA)),
    "port-forward over SPDY": _forwarded(spdy(PORT_FORWARD), data_frame(3)),
    "port-forward over SPDY in WebSocket": _forwarded(websocket(f"SPDY/3.1+{PORT_FORWARD}"), message(data_frame(3))),
}


def _proxy(target):
    """`forward` in a server with the settings of the API server and of the agent."""

    async def handle(incoming):
        options = ProxyOptions(lambda _, why: ServiceUnavailable(why))
        return await forward(incoming, target, headers.onward(incoming.headers, ""), options)

    return web.Server(handle, handler_cancellation=True, access_log=None)


@contextlib.asynccontextmanager
async def _running(server, site):
    runner = web.ServerRunner(server, shutdown_timeout=0.1)
    await runner.setup()
    async with listening(runner, site) as port:
        yield port


@contextlib.asynccontextmanager
async def _tunnel(target, site):
    """Yield a target that leads through a tunnel and the agent's proxy."""
    loop, agent = asyncio.get_running_loop(), _proxy(target)

    async def serve(incoming):
        socket = web.WebSocketResponse()
        await socket.prepare(incoming)
        await Tunnel(socket, partial(loop.connect_accepted_socket, agent)).run()
        return socket

    async with (
        _running(web.Server(serve), Site(site.folder)) as port,
        aiohttp.ClientSession() as session,
        session.ws_connect(f"http://127.0.0.1:{port}") as socket,
        background((tunnel := Tunnel(socket)).run()),
    ):
        yield Target("http", "member", 80, "/", dial=tunnel.dial)


@contextlib.asynccontextmanager
async def _proxied(head, greeting, block, site, *, carries_input, tunnelled=False):
    async with contextlib.AsyncExitStack() as stack:
        far = await stack.enter_async_context(FarEnd(greeting).listening(site.server_tls()))
        target = Target("https" if site.has_tls else "http", "127.0.0.1", far.port, "/", site.client_tls())
        if tunnelled:
            target = await stack.enter_async_context(_tunnel(target, site))
        port = await stack.enter_async_context(_running(_proxy(target), site))
        yield Route(port, head, greeting[:12], block, block, far, carries_input=carries_input, tls=site.client_tls())


_POST = request("/", "Transfer-Encoding: chunked", method="POST") + CHUNK
_EXCHANGES = {
    "request and response": partial(_proxied, _POST, OK + b" OK\r\n" + _ENDLESS, CHUNK, carries_input=True),
    "upgrade": partial(_proxied, request("/", *spdy(V4)), switching(V4), DATA, carries_input=True),
    "rejected upgrade": partial(
        _proxied, request("/", *spdy(V4)), OK + b" OK\r\n" + _ENDLESS, CHUNK, carries_input=False
    ),
}
PROXY = {
    **{f"proxy: {name}": path for name, path in _EXCHANGES.items()},
    **{f"tunnel: {name}": partial(path, tunnelled=True) for name, path in _EXCHANGES.items()},
}


@contextlib.asynccontextmanager
async def dns_over_tcp(site):
    """The first query gets one answer, and later ones an endless transfer."""

    def respond(data, source, send, *, datagram):
        send(b"answer" * 1000)
        return itertools.repeat(DATA) if data == b"transfer" else None

    async with DnsServer(SimpleNamespace(respond=respond, close=mock.AsyncMock()), "127.0.0.1", 0) as server:
        yield Route(
            server.port,
            b"\0\1a",
            b"\x17\x70answer",
            (b"\1\0" + bytes(256)) * 128,
            produce=mock.AsyncMock(),
            drops_slow_readers=True,
        )


@contextlib.asynccontextmanager
async def zone_transfer(site):
    async with dns_over_tcp(site) as route:
        yield replace(route, request=b"\0\x08transfer", drops_slow_readers=False, is_endless=True)


@contextlib.asynccontextmanager
async def _grpc(block, site):
    async def wait(_):
        await asyncio.Event().wait()

    opening = frames.frame(frames.HEADERS, frames.END_HEADERS, 1, request_block("/a/b", "a", secure=False))
    opening += frames.frame(frames.DATA, frames.END_STREAM, 1, bytes(5))
    async with serving_unix(site.folder / "s", {"/a/b": wait}):
        yield Route(
            0,
            frames.PREFACE + opening,
            b"\0",
            block,
            produce=mock.AsyncMock(),
            drops_slow_readers=True,
            path=str(site.folder / "s"),
        )


OTHERS = {
    "DNS over TCP": dns_over_tcp,
    "zone transfer": zone_transfer,
    "gRPC: pings": partial(_grpc, frames.frame(frames.PING, 0, 0, bytes(8)) * 2000),
    "gRPC: calls": partial(_grpc, frames.frame(frames.DATA, frames.END_STREAM, 1, bytes(5)) * 2000),
    "gRPC: headers": partial(
        _grpc, frames.frame(frames.HEADERS, 0, 3) + frames.frame(frames.CONTINUATION, 0, 3, bytes(16_000)) * 200
    ),
}


@contextlib.asynccontextmanager
async def _through_api(path, lines, inner, site, *, is_view=False):
    """A real API server in front of a path of the kubelet, and with `is_view` a federation in front of that."""
    async with contextlib.AsyncExitStack() as exits:
        stack = await exits.enter_async_context(running_apiserver(site.folder))
        client = await exits.enter_async_context(real_member(controllers="", scheduler=False))
        route = await exits.enter_async_context(inner(site, client) if inner is _events else inner(site))
        status = {"addresses": [{"type": "InternalIP", "address": "127.0.0.1"}]}
        status["daemonEndpoints"] = {"kubeletEndpoint": {"Port": route.port}}
        await client.create(resources.NODES, {"metadata": {"name": "n"}, "status": status})
        metadata = {"namespace": "default", "name": "default"}
        await client.create(resources.SERVICE_ACCOUNTS, {"metadata": metadata})
        spec = {"nodeName": "n", "containers": [{"name": "c", "image": "a"}]}
        await client.create(resources.PODS, {"metadata": {**metadata, "name": "p"}, "spec": spec})
        if is_view:
            await stack.start_manager()
            await stack.join({"east": client})
            await stack.stop_manager()
            client = stack.api
        credentials = (f"{name}: {value}" for name, value in client.credentials().items())
        head = request(f"/api/v1/{path}", *lines, *credentials)
        yield replace(
            route,
            port=int(client.server.rpartition(":")[2]),
            request=head,
            status=SWITCHING if lines else OK,
            input=route.input if route.carries_input else message(DATA),
        )


@contextlib.asynccontextmanager
async def _events(site, client):
    async def produce():
        for number in range(200):
            patch = {"metadata": {"annotations": {"a": f"{number:250000}"}}}
            await client.patch(resources.PODS, "p", patch, namespace="default")

    yield Route(1, b"", OK, DATA, produce=produce, drops_slow_readers=True, stores_output=True)


_POD = "namespaces/default/pods/p"
_EXEC, _WATCH = f"{_POD}/exec?command=a&stdin=1&stdout=1", "namespaces/default/pods?watch=1"
_SERVED = {
    "logs": (f"{_POD}/log?follow=true", (), logs),
    "logs over WebSocket": (f"{_POD}/log?follow=true", websocket("binary.k8s.io"), logs),
    "exec over WebSocket": (_EXEC, websocket(V5), NODE["exec over WebSocket"]),
    "exec over SPDY": (_EXEC, spdy(V4), NODE["exec over SPDY"]),
    "port-forward": (f"{_POD}/portforward", spdy(PORT_FORWARD), NODE["port-forward over SPDY"]),
    "node proxy": ("nodes/n/proxy/containerLogs/default/p/c?follow=true", (), logs),
    "watch": (_WATCH, (), _events),
    "watch over WebSocket": (_WATCH, websocket("a"), _events),
}
API = {
    **{f"API: {name}": partial(_through_api, *row) for name, row in _SERVED.items()},
    **{
        f"view: {name}": partial(_through_api, *_SERVED[name], is_view=True)
        for name in ("logs", "exec over WebSocket", "watch")
    },
}
"""These need virtual time, and use no TLS."""
