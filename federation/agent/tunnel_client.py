"""
The member's side of the tunnels: keeps one open to each federation API server and serves their requests.

Any server may need this member, and losing one server does not affect the other tunnels. Requests go to the member's
API with the agent's credentials, which replace any that they carry.
"""

import asyncio
import logging
import random
import socket
from collections.abc import Callable, Mapping

import aiohttp
from aiohttp import web
from yarl import URL

from cluster.apiserver import responses
from cluster.apiserver.proxy import headers as proxied
from cluster.apiserver.proxy.forwarding import ProxyOptions, Target, forward, new_session
from cluster.client.rest import ApiClient
from cluster.data.applications.changes import privileges
from cluster.machinery.status_errors import ApiError, ServiceUnavailable
from cluster.net.proxy_connections import connector_through, http_proxy
from cluster.waiting import Backoff
from federation.agent.login import USER_AGENT
from federation.api.resources import CLUSTERS
from federation.membership.member_clients import MEMBER_USER_HEADER
from federation.tunnel.frames import MAX_FRAME, FrameError
from federation.tunnel.tunnel import HEARTBEAT, Tunnel

log = logging.getLogger(__name__)

FIRST_PAUSE, LAST_PAUSE = 0.5, 2.0
"""Initial and maximum seconds between connection attempts. The delay doubles each time."""
CONNECT_TIMEOUT = 3.0
"""Short, so that a host that comes back is retried promptly instead of after TCP's backoff."""
POLL_SECONDS = 1.0
"""Seconds between checks of the server list."""
END_SECONDS = 0.5
"""Grace period for requests in flight when a tunnel closes. 0 would wait forever."""
_HEADERS = 8192
_HEAD_LIMIT = 64 << 10


async def serve_tunnels(
    federation: ApiClient, member: ApiClient, cluster: str, private_servers: Callable[[], Mapping[str, str]] = dict
) -> None:
    """
    Serve tunnels until cancelled. New tunnels use the current certificate and server list of `federation`.

    Many routers do not forward a port for their own network, so a server behind NAT is also tried at its private URL.
    """
    held: dict[str, asyncio.Task[None]] = {}
    async with new_session(proxy=member.config.proxy_url) as onward, asyncio.TaskGroup() as tasks:
        while True:
            servers = federation.config.servers
            for server in held.keys() - set(servers):
                held.pop(server).cancel()
            for server in servers:
                if server not in held:
                    keeping = _keep_connected(federation, server, member, cluster, onward, private_servers)
                    held[server] = tasks.create_task(keeping, name=f"tunnel to {server}")
            await asyncio.sleep(POLL_SECONDS)


async def _keep_connected(
    federation: ApiClient,
    server: str,
    member: ApiClient,
    cluster: str,
    onward: aiohttp.ClientSession,
    private_servers: Callable[[], Mapping[str, str]],
) -> None:
    """Keep a tunnel open to one server, reconnecting as needed."""
    backoff, failing = Backoff(FIRST_PAUSE, LAST_PAUSE), dict[str, str]()
    while True:
        for url in filter(None, (server, private_servers().get(server))):
            try:
                await _serve_tunnel(federation, url, member, cluster, onward)
                backoff.reset()
                failing = {}
                break
            except (aiohttp.ClientError, ApiError, OSError, TimeoutError, FrameError) as error:
                why = str(error) or type(error).__name__
                if why != failing.get(url):
                    log.warning("cannot open a tunnel to %s: %s", url, why)
                    failing[url] = why
        await asyncio.sleep(backoff.fail() * (1 + random.random()))  # noqa: S311 - jitter


async def _serve_tunnel(
    federation: ApiClient, server: str, member: ApiClient, cluster: str, onward: aiohttp.ClientSession
) -> None:
    """Serve one tunnel until it closes."""

    async def handle(request: web.BaseRequest) -> web.StreamResponse:
        try:
            return await _forward_request(request, member, onward)
        except ApiError as error:  # aiohttp would log a traceback, and send a 500 without the reason
            return responses.error(error)

    answering = web.Server(
        handle,
        access_log=None,
        handler_cancellation=True,
        keepalive_timeout=120.0,
        max_line_size=_HEAD_LIMIT,
        max_field_size=_HEAD_LIMIT,
        max_headers=_HEADERS,
        auto_decompress=False,
    )
    loop = asyncio.get_running_loop()

    async def accept(connection: socket.socket) -> None:
        await loop.connect_accepted_socket(answering, connection)

    path = CLUSTERS.path("", cluster, "tunnel")
    headers = {"User-Agent": USER_AGENT, **federation.credentials()}
    timeout = aiohttp.ClientTimeout(total=None, sock_connect=CONNECT_TIMEOUT)
    proxy = federation.config.proxy_url
    try:
        async with (
            aiohttp.ClientSession(connector=connector_through(proxy), headers=headers, timeout=timeout) as session,
            session.ws_connect(
                server + path,
                ssl=federation.context(),
                heartbeat=HEARTBEAT,
                max_msg_size=MAX_FRAME + 1,
                proxy=http_proxy(proxy),
            ) as websocket,
        ):
            log.info("a tunnel to %s is open", server)
            await Tunnel(websocket, accept).run()
            log.info("the tunnel to %s was closed", server)
    finally:
        await answering.shutdown(timeout=END_SECONDS)


async def _forward_request(
    request: web.BaseRequest, member: ApiClient, onward: aiohttp.ClientSession
) -> web.StreamResponse:
    base = URL(member.server)
    target = Target(
        base.scheme,
        base.host or "",
        base.port or 443,
        base.raw_path.rstrip("/") + request.rel_url.raw_path_qs,
        member.context() if base.scheme == "https" else None,
        server_name=member.config.tls_server_name,
        proxy=member.config.proxy_url,
    )
    headers = proxied.onward(request.headers, "")
    headers.update(member.credentials())
    if headers.popall(MEMBER_USER_HEADER, None) == [privileges.USER]:  # a tenant can send it with a request for logs
        headers[member.config.user_header] = privileges.USER
    return await forward(request, target, headers, ProxyOptions(_unreachable, session=onward))


def _unreachable(_: Target, why: str) -> ApiError:
    return ServiceUnavailable(f"the member's API server is unreachable: {why}")
