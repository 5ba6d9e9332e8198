"""
The server side of the tunnels that pull-mode agents keep open, and the member clients that use them.

Only a member's own agent may open `…/clusters/NAME/tunnel`. A tunnel closes when the agent's certificate expires, the
Cluster is deleted or the server stops. A newer tunnel replaces it for new streams, and the old one closes with its last
stream.
"""

import asyncio
import logging
import socket
import ssl
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager, suppress
from functools import partial

from aiohttp import web

from cluster.apiserver.call import Call
from cluster.client.kubeconfig import ClientConfig
from cluster.client.rest import ApiClient
from cluster.clock import unix_time
from cluster.machinery.objects import Object
from cluster.machinery.status_errors import BadRequest, Forbidden, TooManyRequests
from federation.membership import agents
from federation.membership.member_clients import Member, MemberError
from federation.tunnel.frames import MAX_FRAME, FrameError
from federation.tunnel.tunnel import HEARTBEAT, Tunnel

log = logging.getLogger(__name__)

MAX_TUNNELS = 4
"""Maximum concurrent tunnels per member: one per server address, plus older ones that are draining."""
WITHOUT_CERTIFICATE = 3600.0
"""Lifetime in seconds of a tunnel whose agent presented no certificate directly to this server."""
_CLOSE_SECONDS = 2.0
Owner = tuple[str, str]
"""Name and uid of the Cluster."""


class Tunnels:
    """The open tunnels. `cluster` finds a Cluster by name, and `subscribe` registers a Cluster change callback."""

    def __init__(
        self,
        cluster: Callable[[str], Object | None],
        subscribe: Callable[[Callable[[], None]], Callable[[], None]],
    ) -> None:
        self._cluster = cluster
        self._subscribe = subscribe
        self._held: dict[Owner, list[Tunnel]] = {}
        self._members: dict[Owner, Member] = {}
        self._stopped = asyncio.Event()

    def member(self, cluster: Object) -> Member:
        """Return a member client that uses its tunnel. Raises MemberError if there is no tunnel."""
        name = cluster["metadata"]["name"]
        owner = (name, cluster["metadata"]["uid"])
        if owner not in self._held:
            raise MemberError(f"cluster {name} is in pull mode, and its agent is not connected to this server")
        return self._members[owner]

    async def serve(self, call: Call) -> web.StreamResponse:
        """Serve an agent's tunnel request. Raises Forbidden for any other user."""
        owner = self._owner(call)
        if call.http.headers.get("Upgrade", "").lower() != "websocket":
            raise BadRequest("a tunnel requires a WebSocket upgrade")
        if len(self._held.get(owner, ())) >= MAX_TUNNELS:
            raise TooManyRequests(f"cluster {owner[0]} already has {MAX_TUNNELS} tunnels", retry_after=10)
        websocket = web.WebSocketResponse(
            compress=False, heartbeat=HEARTBEAT, timeout=_CLOSE_SECONDS, max_msg_size=MAX_FRAME + 1
        )
        seconds = _seconds_left(call.http)
        await websocket.prepare(call.http)
        tunnel = Tunnel(websocket)
        async with self._registered(owner, tunnel):
            running = asyncio.create_task(self._run(tunnel, owner[0]), name=f"tunnel of {owner[0]}")
            try:
                await self._wait_until_closed(running, owner, seconds)
            finally:
                running.cancel()
                await asyncio.gather(running, return_exceptions=True)
        with suppress(ConnectionError):
            await websocket.close()
        return websocket

    async def close(self) -> None:
        """Close all tunnels at server shutdown."""
        self._stopped.set()

    def _owner(self, call: Call) -> Owner:
        name, groups = call.route.name, call.user.groups
        cluster = self._cluster(name)
        if cluster is None or agents.cluster_of(call.user.name, groups) != name:
            raise Forbidden(f"only the agent of cluster {name} may open its tunnel")
        uid = cluster["metadata"]["uid"]
        if agents.uid_of(groups) != uid or not agents.is_pull(cluster):
            raise Forbidden(f"{call.user.name} is not a current member")
        return name, uid

    @asynccontextmanager
    async def _registered(self, owner: Owner, tunnel: Tunnel) -> AsyncIterator[None]:
        """Register a tunnel. The newest is used for new streams, and the member's client closes with the last."""
        held = self._held.setdefault(owner, [])
        held.append(tunnel)
        if owner not in self._members:
            config = ClientConfig(servers=(f"http://{owner[0]}",))
            dial = partial(self._dial, owner)
            client = ApiClient(config, user_agent="federation-apiserver", connections=0, dial=dial, compression=True)
            self._members[owner] = Member(owner[0], config, client, dial)
        log.info("cluster %s has a tunnel", owner[0])
        try:
            yield
        finally:
            held.remove(tunnel)
            if not held:
                del self._held[owner]
                await self._members.pop(owner).client.close()
                log.info("cluster %s has no tunnel", owner[0])

    async def _dial(self, owner: Owner) -> socket.socket:
        held = self._held.get(owner)
        if not held:
            raise ConnectionResetError("its agent is no longer connected")
        return await held[-1].dial()

    async def _run(self, tunnel: Tunnel, cluster: str) -> None:
        try:
            await tunnel.run()
        except FrameError as error:
            log.warning("closing the tunnel of cluster %s: %s", cluster, error)

    async def _wait_until_closed(self, running: "asyncio.Task[None]", owner: Owner, seconds: float) -> None:
        left = asyncio.Event()

        def check() -> None:
            cluster = self._cluster(owner[0])
            if cluster is None or cluster["metadata"]["uid"] != owner[1]:
                left.set()

        unsubscribe = self._subscribe(check)
        ends = [asyncio.create_task(event.wait()) for event in (left, self._stopped)]
        try:
            check()
            await asyncio.wait([running, *ends], timeout=seconds, return_when=asyncio.FIRST_COMPLETED)
        finally:
            unsubscribe()
            for task in ends:
                task.cancel()
            await asyncio.gather(*ends, return_exceptions=True)


def _seconds_left(request: web.BaseRequest) -> float:
    """Return the seconds until the agent's certificate expires."""
    shown = request.transport.get_extra_info("peercert") if request.transport is not None else None
    if not shown or "notAfter" not in shown:
        return WITHOUT_CERTIFICATE
    return max(0.0, ssl.cert_time_to_seconds(shown["notAfter"]) - unix_time())
