"""The requests of one cluster, without sockets. Each link can be cut or slow, and a request can outlive its sender."""

import asyncio
import contextlib
import math
import random
from collections import Counter, deque
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from functools import partial
from unittest import mock

import msgspec

from cluster.api.resources import NODES, Resource
from cluster.client.kubeconfig import ClientConfig
from cluster.client.rest import ApiClient, WatchEvent
from cluster.controller_manager import heartbeats
from cluster.data.copies.instant import streams
from cluster.data.copies.instant.batches import Batch, Reply
from cluster.data.copies.instant.copies import Unreachable
from cluster.data.errors import BackupError, Reason
from cluster.data.leases import promises
from cluster.kubelet.volumes.volume import VolumeError
from cluster.machinery.objects import Key
from cluster.machinery.status_errors import ApiError, Gone, NotFound, ServiceUnavailable
from cluster.net.node_prober import PROBE_TIMEOUT, Answer
from cluster.waiting import Wait
from tests.fakes.fake_member import FakeMember
from tests.fakes.member.store import Change, place_of
from tests.federations.simulated.data_sites import _serve
from tests.replicas import pod_writes
from tests.replicas.disks import Copy
from tests.replicas.machines import Host

API, LEADER = "api", "leader"
"""The places besides the nodes."""
_CONNECT_SECONDS = 3.0
Link = tuple[str, str]
"""From the place that opens a connection to the one that accepts it."""


def address_of(node: str) -> str:
    return f"127.0.0.{node.rpartition('-')[2]}"


class Network:
    def __init__(self, member: FakeMember, has_api: Callable[[], bool], chance: random.Random) -> None:
        self.member, self._has_api, self._chance = member, has_api, chance
        self.hosts: dict[str, Host] = {}
        self.cuts, self.delays = Counter[Link](), Counter[Link]()
        self.restores = 0
        self.full_transfers: list[tuple[str, str]] = []
        """The receiving node and the volume of each stream that had no base."""
        self.late: set[asyncio.Task] = set()

    def is_open(self, source: str, target: str) -> bool:
        if API in (source, target) and not self._has_api():
            return False
        return not self.cuts[source, target] and (target == API or self.hosts[target].fences is not None)

    async def send(self, source: str, target: str, serve: Callable[[], Awaitable]):
        """A slow link delays the request, which then arrives even if its sender has given up, or else the response."""
        if delay := self.delays[source, target]:
            before = self._chance.choice((0, delay))
            self.late.add(task := asyncio.create_task(self._send(source, target, serve, before, delay - before)))
            task.add_done_callback(self._arrived)
            return await asyncio.shield(task)
        return await self._send(source, target, serve, self._chance.uniform(0.002, 0.03), 0)

    def _arrived(self, task: asyncio.Task) -> None:
        if task.cancelled() or isinstance(task.exception(), ApiError | BackupError | None):
            self.late.discard(task)

    async def _send(self, source: str, target: str, serve: Callable[[], Awaitable], before: float, after: float):
        await asyncio.sleep(before)
        if self.is_open(source, target):
            response = await serve()
            if after:
                await asyncio.sleep(after)
            if self.is_open(source, target):
                return response
        await asyncio.sleep(_CONNECT_SECONDS)
        raise ServiceUnavailable(f"no route to {target}")

    async def proxy(self, path: str, serve: Callable[[Host, list[str]], Awaitable]):
        node, _, _, *parts = path.split("/")[4:]
        if self.member.api.store.get(NODES, Key("", node)) is None:
            raise NotFound(f'nodes "{node}" not found')
        return await self.send(API, node, partial(serve, self.hosts[node], parts))

    @contextlib.contextmanager
    def installed(self) -> Iterator[None]:
        """Replace the streams of copies, the probes of hosts, and the kubelets' connections to each other."""
        with (
            mock.patch.object(heartbeats, "probe", self._probe),
            mock.patch.multiple(streams, download=self._download, upload=self._upload),
            mock.patch.object(promises, "ApiClient", lambda config, **_: _Witness(self, config)),
        ):
            yield

    async def _probe(self, address: str) -> Answer:
        host = next(host for name, host in self.hosts.items() if address_of(name) == address)
        if host.has_power and not (self.cuts[API, host.name] or self.delays[API, host.name]):
            return Answer.ACCEPTED if host.has_kubelet else Answer.REFUSED
        await asyncio.sleep(PROBE_TIMEOUT)
        return Answer.NONE

    async def _stream(self, path: str, serve: Callable[[Host, list[str]], Awaitable]):
        try:
            return await self.send(LEADER, API, partial(self.proxy, path, partial(_as_stream, serve)))
        except ApiError as error:
            raise Unreachable(str(error)) from error

    async def _download(self, _client, path: str, base: str, _key, _position="") -> AsyncIterator[bytes]:
        async def serve(host: Host, parts: list[str]) -> bytes:
            _, volume, _, name, _ = parts
            (time, files), old = host.disk.copy(volume, name), host.disk.copy(volume, base).files if base else ()
            return msgspec.json.encode((time, sorted({*files} - {*old}), sorted({*old} - {*files})))

        stream = await self._stream(path, serve)
        await asyncio.sleep(self._chance.uniform(0.05, 0.5))
        yield stream

    async def _upload(self, _client, path: str, base: str, _key, chunks: AsyncIterator[bytes]) -> None:
        time, added, removed = msgspec.json.decode(b"".join([chunk async for chunk in chunks]))

        async def serve(host: Host, parts: list[str]) -> None:
            _, volume, _, name, _ = parts
            if host.disk.is_full:
                raise BackupError(f"node {host.name}: the disk is full", reason=Reason.LIMIT_EXCEEDED)
            if host.disk.is_read_only:
                raise VolumeError("Read-only file system")
            old = host.disk.copy(volume, base).files if base else ()
            host.disk.add_copy(volume, name, Copy(time, tuple(sorted({*old, *added} - {*removed}))))
            self.full_transfers += [(host.name, volume)] * (not base)

        await self._stream(path, serve)


async def _as_stream(serve: Callable[[Host, list[str]], Awaitable], host: Host, parts: list[str]):
    try:
        return await serve(host, parts)
    except VolumeError as error:
        raise BackupError(f"node {host.name}: {error}") from error


async def _kubelet(method: str, params: dict[str, str], body: bytes | None, host: Host, parts: list[str]) -> bytes:
    def reply(call) -> Reply:
        try:
            return Reply(200, host.disk.answer(call.method, call.parts, call.params))
        except ApiError as error:
            return Reply(error.http_code, error.status)

    if parts == ["batch"]:
        return msgspec.json.encode(list(map(reply, msgspec.json.decode(body, type=Batch))))
    if parts != ["silences"]:
        return msgspec.json.encode(host.disk.answer(method, parts, params))
    try:
        return msgspec.json.encode(host.fences.silences() if method == "GET" else await host.fences.final_silences())
    except (ApiError, TimeoutError) as error:
        raise ServiceUnavailable(f"cannot read the records: {error}") from error


class _Witness:
    """A kubelet's client of another one. Its token is the name of its node."""

    def __init__(self, network: Network, config: ClientConfig) -> None:
        self._network, self._node = network, config.token
        self._witness = next(name for name in network.hosts if f"//{address_of(name)}:" in config.servers[0])

    async def request(self, _method: str, _path: str, *, body: bytes) -> bytes:
        async def serve() -> bytes:
            fences = self._network.hosts[self._witness].fences
            return msgspec.json.encode(fences.promise(self._node, msgspec.json.decode(body)))

        return await self._network.send(self._node, self._witness, serve)

    async def close(self) -> None:
        """It has no connection."""


class Client(ApiClient):
    """That of a node, or of the leading controller manager."""

    def __init__(self, network: Network, place: str) -> None:
        super().__init__(ClientConfig(servers=("http://127.0.0.1:1",), token=place))
        self._network, self._place = network, place

    async def request(self, method, path, *, params=None, body=None, **arguments) -> bytes:
        if "/proxy/hanse/" in path:
            serve = partial(self._network.proxy, path, partial(_kubelet, method, params or {}, body))
        else:
            serve = partial(self._serve, method, path, body, params=params, **arguments)
        return await self._network.send(self._place, API, serve)

    async def _serve(self, method: str, path: str, body: bytes | None, **arguments) -> bytes:
        member = self._network.member
        if path.endswith("/binding"):
            pod_writes.bind(member, msgspec.json.decode(body))
            return b"{}"
        if method == "POST" and path.endswith("/pods"):
            body = msgspec.json.encode(await pod_writes.admit(member, path.split("/")[4], msgspec.json.decode(body)))
        return await _serve(member, method, path, body=body, **arguments)

    async def wait_return(self, _known: int, seconds: float) -> None:
        await asyncio.sleep(min(seconds, 2.0))

    async def watch(
        self, resource: Resource, *, resource_version: str, field_selector: str = "", on_open: Callable, **_: object
    ) -> AsyncIterator[WatchEvent]:
        """Events wait while the link is cut."""
        network, place = self._network, place_of(resource)
        matches = network.member.api.matches(resource, {"fieldSelector": field_selector}) or (lambda _: True)
        store, restores, pending, news = network.member.api.store, network.restores, deque[Change](), asyncio.Event()

        def notify(change: Change) -> None:
            if change.place == place and matches(change.stored):
                pending.append(change)
            elif change.place == place and change.old is not None and matches(change.old):
                pending.append(change._replace(type="DELETED"))
            if pending or restores != network.restores:
                news.set()

        for change in store.since(int(resource_version)):
            notify(change)
        store.listeners.append(notify)
        try:
            on_open()
            while await news.wait():
                await asyncio.sleep(0.01 + network.delays[self._place, API])
                while not network.is_open(self._place, API):
                    await Wait(math.inf, 1.0).pause()
                if restores != network.restores:
                    raise Gone("the store was restored")
                news.clear()
                while pending:
                    yield WatchEvent((change := pending.popleft()).type, change.stored.decode(resource))
        finally:
            store.listeners.remove(notify)
