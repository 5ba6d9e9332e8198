"""
The kubelet's ports: HTTPS 10250 (logs, exec, attach, port-forward, stats, metrics) and HTTP 10248 (healthz, loopback).

Source of paths and parameters: upstream pkg/kubelet/server/server.go.
"""

import contextlib
import logging
import ssl
from collections.abc import AsyncIterator, Awaitable, Callable
from pathlib import Path

import orjson
from aiohttp import web

from cluster.data.leases.promises import PATH as PROMISES_PATH
from cluster.kubelet.containers.log_selection import NoLog, logged_run
from cluster.kubelet.containers.logs import open_log, read_log
from cluster.kubelet.kubelet import Kubelet
from cluster.kubelet.node.serving_certificate import serving_pair
from cluster.kubelet.node.summary import only_cpu_and_memory
from cluster.kubelet.pods.accessors import find_container
from cluster.kubelet.pods.worker import PodWorker
from cluster.kubelet.runtime.interface import Container, ContainerRuntimeError, ContainerState
from cluster.kubelet.server import local_volumes, node_logs, promises
from cluster.kubelet.server.authorization import ServerAccess
from cluster.kubelet.server.configz import configz
from cluster.kubelet.server.metric_pages import MetricPages
from cluster.kubelet.server.port_forward import bridge_ports
from cluster.kubelet.server.remote_command import (
    PORT_FORWARD_TUNNEL,
    StreamOptions,
    bridge_websocket,
    pass_through_spdy,
    tunnel_websocket,
)
from cluster.kubelet.server.request_options import forwarded_ports, log_options, query_of, stream_options
from cluster.kubelet.server.spdy import StreamingError
from cluster.kubelet.volumes.volume import VolumeError
from cluster.machinery.objects import Object
from cluster.net.bounded_site import BoundedSite, exempt
from cluster.net.connection_budget import ConnectionBudget
from cluster.net.streams import ClientGone, ending_with
from cluster.process.serving_tls import RenewedContext

log = logging.getLogger(__name__)

SHUTDOWN_SECONDS = 0.2
"""Timeout per shutdown step. Log streams and terminals end with the kubelet; containers keep running."""

_ONLY_METHODS = {"pods": "GET", "runningpods": "GET", "stats": "GET", "run": "POST"}
_STREAMS = {"logs": False, "containerLogs": False, "exec": True, "attach": True, "portForward": True}
"""The routes that end with their client, and whether a Pod may first read the rest of its input."""

PendingResponse = Awaitable[web.StreamResponse]


class KubeletServer:
    def __init__(self, kubelet: Kubelet, auth: ServerAccess) -> None:
        self._kubelet, self._auth = kubelet, auth
        self.connections = ConnectionBudget()
        """The connections on which no request has been authorized yet."""
        self._pages = MetricPages(kubelet)
        self._routes: dict[str, Callable[[web.BaseRequest, list[str]], PendingResponse]] = {
            "healthz": self._healthz,
            "pods": self._pods,
            "runningpods": self._running_pods,
            "configz": self._configz,
            "logs": self._node_logs,
            "containerLogs": self._logs,
            "exec": self._exec,
            "attach": self._attach,
            "portForward": self._port_forward,
            "run": self._run,
            "metrics": self._metrics,
            "stats": self._stats,
            "hanse": self._local_volumes,
        }

    async def handle(self, request: web.BaseRequest) -> web.StreamResponse:
        first, *rest = [part for part in request.path.split("/") if part] or [""]
        route = self._routes.get(first)
        try:
            if request.path == PROMISES_PATH:
                node = await self._auth.calling_node(request)
                exempt(self.connections, request)
                return await promises.promise(self._kubelet.fences, request, node)
            await self._auth.check(request)
            exempt(self.connections, request)
            if route is None:
                raise web.HTTPNotFound(text="404 page not found\n")
            if rest and first in ("pods", "runningpods", "configz"):
                raise web.HTTPNotFound(text="404 page not found\n")
            if request.method != (allowed := _ONLY_METHODS.get(first, request.method)):
                raise web.HTTPMethodNotAllowed(request.method, [allowed])
            if first not in _STREAMS:
                return await route(request, rest)
            async with ending_with(request.transport, grace=_STREAMS[first]):
                return await route(request, rest)
        except ClientGone:
            log.debug("the client of %s disconnected", request.path)
            return web.Response(status=499)
        except web.HTTPException as rejection:
            return web.Response(status=rejection.status, text=rejection.text)
        except (ContainerRuntimeError, StreamingError, VolumeError, OSError) as error:
            log.warning("%s %s: %s", request.method, request.path, error)
            return web.Response(status=500, text=f"{error}\n")

    # --- container lookup ---

    def _worker(self, namespace: str, name: str) -> PodWorker:
        for worker in self._kubelet.workers.values():
            metadata = worker.pod["metadata"]
            if (metadata["namespace"], metadata["name"]) == (namespace, name):
                return worker
        raise web.HTTPNotFound(text="pod does not exist")

    def _container(self, parts: list[str], *, running: bool = False) -> tuple[PodWorker, Container]:
        """Resolve the path segments [namespace, pod, (uid,) container]. Raises HTTPException."""
        if len(parts) not in (3, 4):
            raise web.HTTPNotFound(text="404 page not found\n")
        worker = self._worker(parts[0], parts[1])
        run = worker.observed.latest(parts[-1])
        if run is None or (running and run.state is not ContainerState.RUNNING):
            raise web.HTTPInternalServerError(text=f'container not found ("{parts[-1]}")')
        return worker, run

    # --- logs ----------------------------------------------------------------------------------------------

    async def _logs(self, request: web.BaseRequest, parts: list[str]) -> web.StreamResponse:
        if len(parts) != 3:
            raise web.HTTPNotFound(text="404 page not found\n")
        options, previous = log_options(query_of(request), parts[1])
        worker, name = self._worker(parts[0], parts[1]), parts[2]
        if find_container(worker.pod, name) is None:
            raise web.HTTPNotFound(text=f'container "{name}" not found in pod "{parts[1]}"')
        try:
            wanted = logged_run(worker.last_status, parts[1], name, previous=previous)
        except NoLog as reason:
            raise web.HTTPBadRequest(text=str(reason)) from reason
        run = next((r for r in worker.observed.containers if r.id == wanted), None)
        if run is None or not run.log_path:
            raise web.HTTPBadRequest(text=f"unable to retrieve container logs for containerd://{wanted}")
        try:
            (await open_log(Path(run.log_path))).close()
        except OSError as error:
            text = f"failed to try resolving symlinks in path {run.log_path!r}: {error.strerror}\n"
            raise web.HTTPNotFound(text=text) from error
        response = web.StreamResponse(headers={"Content-Type": "text/plain"})
        await response.prepare(request)

        def is_running() -> bool:
            runs = worker.observed.containers
            return any(r.id == run.id and r.state is ContainerState.RUNNING for r in runs) and not worker.done

        try:
            async with contextlib.aclosing(read_log(Path(run.log_path), options, is_running)) as blocks:
                async for block in blocks:
                    await response.write(block)
            await response.write_eof()
        except ConnectionError:
            log.debug("the reader of %s disconnected", run.log_path)
        except OSError as error:  # too late for a status code: abort to signal truncation
            log.warning("cannot continue reading log %s: %s", run.log_path, error)
            if request.transport is not None:
                request.transport.abort()
        return response

    async def _node_logs(self, request: web.BaseRequest, parts: list[str]) -> web.StreamResponse:
        settings = self._kubelet.settings
        if not settings.serves_node_logs:
            raise web.HTTPMethodNotAllowed(request.method, [], text="logs endpoint is disabled.\n")
        return await node_logs.answer(request, parts, may_query=settings.serves_journal)

    # --- exec, attach, port-forward ------------------------------------------------------------------------

    async def _exec(self, request: web.BaseRequest, parts: list[str]) -> web.StreamResponse:
        _, run = self._container(parts, running=True)
        query = query_of(request)
        options, command = stream_options(query), query.texts("command")
        if not command:
            raise web.HTTPBadRequest(text="you must specify at least 1 command to execute\n")
        url = await self._kubelet.runtime.exec_url(
            run.id,
            command,
            stdin=options.stdin,
            stdout=options.stdout,
            stderr=options.stderr and not options.tty,
            tty=options.tty,
        )
        return await _stream(request, url, options)

    async def _attach(self, request: web.BaseRequest, parts: list[str]) -> web.StreamResponse:
        _, run = self._container(parts, running=True)
        options = stream_options(query_of(request))
        url = await self._kubelet.runtime.attach_url(
            run.id,
            stdin=options.stdin,
            stdout=options.stdout,
            stderr=options.stderr and not options.tty,
            tty=options.tty,
        )
        return await _stream(request, url, options)

    async def _port_forward(self, request: web.BaseRequest, parts: list[str]) -> web.StreamResponse:
        if len(parts) not in (2, 3):
            raise web.HTTPNotFound(text="404 page not found\n")
        sandbox = self._worker(parts[0], parts[1]).observed.sandbox
        if sandbox is None or not sandbox.ready:
            raise web.HTTPNotFound(text="unable to do port forwarding: the pod's sandbox is not running\n")
        ports = forwarded_ports(query_of(request))
        url = await self._kubelet.runtime.port_forward_url(sandbox.id, ports)
        if request.headers.get("Upgrade", "").lower() == "websocket":
            if PORT_FORWARD_TUNNEL in request.headers.get("Sec-WebSocket-Protocol", ""):
                return await tunnel_websocket(request, url)
            if not ports:
                raise web.HTTPBadRequest(text='query parameter "port" is required\n')
            return await bridge_ports(request, url, ports)
        return await pass_through_spdy(request, url)

    async def _run(self, request: web.BaseRequest, parts: list[str]) -> web.StreamResponse:
        _, run = self._container(parts, running=True)
        command = query_of(request).texts("cmd")
        arguments = command[0].split() if len(command) == 1 else command
        if not arguments:
            raise web.HTTPBadRequest(text="expected a cmd parameter\n")
        result = await self._kubelet.runtime.exec_sync(run.id, arguments, 60)
        status = 200 if result.exit_code == 0 else 500
        return web.Response(status=status, body=result.stdout + result.stderr, content_type="text/plain")

    # --- status and metrics ---

    async def _healthz(self, request: web.BaseRequest, parts: list[str]) -> web.StreamResponse:
        if parts not in ([], ["ping"]):
            raise web.HTTPNotFound(text="404 page not found\n")
        return web.Response(text="[+]ping ok\nhealthz check passed\n" if "verbose" in request.query else "ok")

    async def _pods(self, request: web.BaseRequest, parts: list[str]) -> web.StreamResponse:
        return _pod_list(
            [
                {"metadata": w.pod["metadata"], "spec": w.pod["spec"], "status": w.last_status}
                for w in self._kubelet.workers.values()
            ]
        )

    async def _running_pods(self, request: web.BaseRequest, parts: list[str]) -> web.StreamResponse:
        """List the pods that have running containers in the runtime."""
        return _pod_list(
            [
                {
                    "metadata": {key: w.pod["metadata"][key] for key in ("name", "namespace", "uid")},
                    "spec": {
                        "containers": [
                            {"name": run.name, "image": run.image_id, "resources": {}} for run in w.observed.running
                        ]
                    },
                }
                for w in self._kubelet.workers.values()
                if w.observed.running
            ]
        )

    async def _configz(self, request: web.BaseRequest, parts: list[str]) -> web.StreamResponse:
        return web.Response(body=orjson.dumps(configz(self._kubelet.settings)), content_type="application/json")

    async def _metrics(self, request: web.BaseRequest, parts: list[str]) -> web.StreamResponse:
        page = await self._pages.page(parts)
        if page is None:
            raise web.HTTPNotFound(text="404 page not found\n")
        return web.Response(text=page)

    async def _local_volumes(self, request: web.BaseRequest, parts: list[str]) -> web.StreamResponse:
        if parts == ["silences"]:
            return await promises.silences(self._kubelet.fences, request)
        return await local_volumes.answer(self._kubelet.local_volumes, request, parts)

    async def _stats(self, request: web.BaseRequest, parts: list[str]) -> web.StreamResponse:
        if parts != ["summary"]:
            raise web.HTTPNotFound(text="404 page not found\n")
        document = await self._pages.summary()
        if request.query.get("only_cpu_and_memory") == "true":
            document = only_cpu_and_memory(document)
        return web.Response(body=orjson.dumps(document), content_type="application/json")


def _pod_list(items: list[Object]) -> web.Response:
    body = orjson.dumps({"kind": "PodList", "apiVersion": "v1", "metadata": {}, "items": items})
    return web.Response(body=body, content_type="application/json")


async def _stream(request: web.BaseRequest, url: str, options: StreamOptions) -> web.StreamResponse:
    if request.headers.get("Upgrade", "").lower() == "websocket":
        return await bridge_websocket(request, url, options)
    if request.headers.get("Upgrade", "").lower().startswith("spdy/"):
        return await pass_through_spdy(request, url)
    raise web.HTTPBadRequest(text="you must upgrade the connection to a websocket or to SPDY/3.1\n")


def tls_context(kubelet: Kubelet) -> ssl.SSLContext:
    """Return a TLS context that reloads the certificate files, so that renewal needs no restart."""
    settings = kubelet.settings
    cert, key = serving_pair(settings, kubelet.node.host_ips)
    authority = settings.client_ca_file

    def make() -> ssl.SSLContext:
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.minimum_version = ssl.TLSVersion.TLSv1_2
        context.set_ciphers("ECDHE+AESGCM:ECDHE+CHACHA20")
        context.options |= ssl.OP_NO_RENEGOTIATION
        context.load_cert_chain(cert, key)
        if authority:
            context.load_verify_locations(authority)
            context.verify_mode = ssl.CERT_OPTIONAL
        return context

    return RenewedContext.of(make, [cert, key, *([Path(authority)] if authority else [])])


@contextlib.asynccontextmanager
async def serving(kubelet: Kubelet) -> AsyncIterator[KubeletServer]:
    """Serve both ports while the context is active."""
    settings = kubelet.settings
    auth = ServerAccess(
        kubelet.client, settings.node_name, anonymous=settings.anonymous_auth, mode=settings.authorization_mode
    )
    server = KubeletServer(kubelet, auth)
    async with contextlib.AsyncExitStack() as stack:
        if settings.port:
            context = tls_context(kubelet)
            runner = await _runner(stack, server.handle)
            await BoundedSite(runner, settings.address, settings.port, server.connections, context).start()
        if settings.healthz_port:
            runner = await _runner(stack, _plain_healthz)
            await BoundedSite(runner, settings.healthz_address, settings.healthz_port, ConnectionBudget()).start()
        yield server


async def _runner(
    stack: contextlib.AsyncExitStack, handler: Callable[[web.BaseRequest], PendingResponse]
) -> web.ServerRunner:
    runner = web.ServerRunner(web.Server(handler, access_log=None), shutdown_timeout=SHUTDOWN_SECONDS)
    await runner.setup()
    stack.push_async_callback(runner.cleanup)
    return runner


async def _plain_healthz(request: web.BaseRequest) -> web.StreamResponse:
    return web.Response(text="ok") if request.path in ("/healthz", "/livez") else web.Response(status=404)
