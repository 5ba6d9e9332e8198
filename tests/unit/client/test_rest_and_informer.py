"""The API client and informers against a scripted HTTP server on loopback."""

import asyncio
import contextlib
import pathlib
from collections.abc import AsyncIterator, Callable
from types import SimpleNamespace
from typing import Any

import orjson
import pytest
from aiohttp import web

from cluster.api import resources
from cluster.client import informer as informers
from cluster.client.caching.reads import CachedReads
from cluster.client.informer import Informer
from cluster.client.kubeconfig import ClientConfig
from cluster.client.rest import ApiClient
from cluster.client.served_kinds import ServedKinds
from cluster.data.kinds import SCHEDULES
from cluster.machinery.objects import Key, Object
from cluster.machinery.status_errors import Conflict, NotFound, ServiceUnavailable
from tests.waiting import cancel_and_wait, until

Handler = Callable[[web.BaseRequest], Any]


@contextlib.asynccontextmanager
async def serving(handler: Handler) -> AsyncIterator[str]:
    runner = web.ServerRunner(web.Server(handler), shutdown_timeout=0.1)
    await runner.setup()
    site = web.TCPSite(runner, "127.0.0.1", 0)
    await site.start()
    host, port = runner.addresses[0][:2]
    try:
        yield f"http://{host}:{port}"
    finally:
        await runner.cleanup()


def answer(obj: Any, status: int = 200, headers: dict[str, str] | None = None) -> web.Response:
    return web.Response(body=orjson.dumps(obj), status=status, content_type="application/json", headers=headers)


def status(code: int, reason: str, message: str) -> Object:
    return {"kind": "Status", "status": "Failure", "message": message, "reason": reason, "code": code}


def pod(name: str, version: int, uid: str = "") -> Object:
    return {"metadata": {"name": name, "namespace": "ns", "resourceVersion": str(version), "uid": uid or f"uid-{name}"}}


async def test_error_response_raises_matching_class() -> None:
    async def handler(request: web.BaseRequest) -> web.Response:
        return answer(status(404, "NotFound", 'pods "web" not found'), 404)

    async with serving(handler) as url, ApiClient(ClientConfig(servers=(url,))) as client:
        with pytest.raises(NotFound, match='pods "web" not found'):
            await client.get(resources.PODS, "web", namespace="ns")


async def test_reads_and_writes_fail_over_from_dead_server() -> None:
    seen: list[str] = []

    async def handler(request: web.BaseRequest) -> web.Response:
        seen.append(request.method)
        return answer({"metadata": {"name": "web"}})

    async with (
        serving(handler) as url,
        ApiClient(ClientConfig(servers=("http://127.0.0.1:1", url))) as client,
    ):
        await client.create(resources.PODS, pod("web", 1))
        await client.get(resources.PODS, "web", namespace="ns")

    assert seen == ["POST", "GET"]
    assert client.server == url


async def test_unreachable_servers_are_listed_in_service_unavailable() -> None:
    async with ApiClient(ClientConfig(servers=("http://127.0.0.1:1",))) as client:
        with pytest.raises(ServiceUnavailable, match=r"http://127\.0\.0\.1:1"):
            await client.get(resources.PODS, "web", namespace="ns")


async def test_too_many_requests_is_retried_after_retry_after() -> None:
    calls = 0

    async def handler(request: web.BaseRequest) -> web.Response:
        nonlocal calls
        calls += 1
        if calls < 3:
            return answer(status(429, "TooManyRequests", "slow down"), 429, {"Retry-After": "0"})
        return answer({"metadata": {"name": "web"}}, 201)

    async with serving(handler) as url, ApiClient(ClientConfig(servers=(url,))) as client:
        await client.create(resources.PODS, pod("web", 1))

    assert calls == 3


async def test_write_with_lost_response_is_not_retried() -> None:
    calls = 0

    async def handler(request: web.BaseRequest) -> web.Response:
        nonlocal calls
        calls += 1
        assert request.transport is not None
        request.transport.close()
        return web.Response()

    async with serving(handler) as url, ApiClient(ClientConfig(servers=(url,))) as client:
        with pytest.raises(ServiceUnavailable):
            await client.create(resources.PODS, pod("web", 1))

    assert calls == 1


async def test_conflict_is_not_retried() -> None:
    async def handler(request: web.BaseRequest) -> web.Response:
        return answer(status(409, "Conflict", "modified"), 409)

    async with serving(handler) as url, ApiClient(ClientConfig(servers=(url,))) as client:
        with pytest.raises(Conflict):
            await client.update(resources.PODS, pod("web", 1))


class Api:
    """Lists and watches of pods, played from a script."""

    def __init__(self) -> None:
        self.lists: list[Object] = []
        self.watches: list[list[Object]] = []
        self.watched_from: list[str] = []

    async def __call__(self, request: web.BaseRequest) -> web.StreamResponse:
        if "watch" not in request.query:
            return answer(self.lists.pop(0) if len(self.lists) > 1 else self.lists[0])
        self.watched_from.append(request.query["resourceVersion"])
        response = web.StreamResponse(headers={"Content-Type": "application/json"})
        await response.prepare(request)
        if not self.watches:
            await asyncio.sleep(60)
        for event in self.watches.pop(0):
            line = orjson.dumps(event) + b"\n"
            await response.write(line[:7])  # lines arrive in pieces
            await response.write(line[7:])
        return response


@contextlib.asynccontextmanager
async def informing(api: Api) -> AsyncIterator[tuple[Informer, list[str]]]:
    async with serving(api) as url, ApiClient(ClientConfig(servers=(url,))) as client:
        informer = Informer(client, resources.PODS)
        reported: list[str] = []
        informer.add_handler(
            lambda obj: reported.append("+" + obj["metadata"]["name"]),
            lambda old, new: reported.append("~" + new["metadata"]["name"]),
            lambda obj: reported.append("-" + obj["metadata"]["name"]),
        )
        task = asyncio.create_task(informer.run())
        try:
            yield informer, reported
        finally:
            task.cancel()
            with contextlib.suppress(asyncio.CancelledError):
                await task


async def test_paginated_list_fills_cache_and_watch_resumes_from_it() -> None:
    api = Api()
    api.lists = [
        {"metadata": {"resourceVersion": "5", "continue": "more"}, "items": [pod("a", 1)]},
        {"metadata": {"resourceVersion": "5"}, "items": [pod("b", 2)]},
    ]
    api.watches = [
        [
            {"type": "ADDED", "object": pod("c", 6)},
            {"type": "MODIFIED", "object": pod("a", 7)},
            {"type": "DELETED", "object": pod("b", 8)},
            {"type": "BOOKMARK", "object": {"metadata": {"resourceVersion": "11"}}},
        ]
    ]

    async with informing(api) as (informer, reported):
        await informer.wait_synced()
        await until(lambda: len(api.watched_from) == 2)

        assert reported == ["+a", "+b", "+c", "~a", "-b"]
        assert {key.name for key in map(Key._make, [("ns", "a"), ("ns", "c")]) if informer.get(key)} == {"a", "c"}
        assert api.watched_from == ["5", "11"]


async def test_compacted_version_causes_relist_and_notifies_differences() -> None:
    api = Api()
    api.lists = [
        {"metadata": {"resourceVersion": "5"}, "items": [pod("a", 1), pod("b", 2), pod("c", 3)]},
        {"metadata": {"resourceVersion": "9"}, "items": [pod("b", 8), pod("c", 9, uid="another")]},
    ]
    api.watches = [[{"type": "ERROR", "object": status(410, "Expired", "too old resource version")}]]

    async with informing(api) as (informer, reported):
        await until(lambda: len(api.watched_from) == 2)

        assert reported == ["+a", "+b", "+c", "-a", "~b", "-c", "+c"]
        assert informer.last_version == "9"
        assert {obj["kind"] for obj in informer.list("ns")} == {"Pod"}


async def test_watch_with_older_version_causes_relist() -> None:
    api = Api()
    api.lists = [
        {"metadata": {"resourceVersion": "5"}, "items": []},
        {"metadata": {"resourceVersion": "3"}, "items": [pod("old", 2)]},
    ]
    api.watches = [[{"type": "ADDED", "object": pod("ghost", 4)}]]

    async with informing(api) as (_, reported):
        await until(lambda: len(api.watched_from) == 2)

        assert reported == ["+old"]


class Flaky(Api):
    """Breaks each watch after it has been open long enough to count as stable. Unreachable while `away` is set."""

    def __init__(self, seconds: float) -> None:
        super().__init__()
        self._seconds = seconds
        self.lists = [{"metadata": {"resourceVersion": "1"}, "items": []}]
        self.away = False

    async def __call__(self, request: web.BaseRequest) -> web.StreamResponse:
        assert request.transport is not None
        if self.away:
            request.transport.abort()
            return web.Response()
        if "watch" not in request.query:
            return await super().__call__(request)
        self.watched_from.append(request.query["resourceVersion"])
        response = web.StreamResponse(headers={"Content-Type": "application/json"})
        await response.prepare(request)
        await asyncio.sleep(self._seconds)
        request.transport.abort()
        return response


async def test_stable_watch_resets_backoff(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(informers, "FIRST_BACKOFF", 0.05)
    monkeypatch.setattr(informers, "SHORT_WATCH", 0.04)
    api = Flaky(0.05)
    async with informing(api):
        # With exponential backoff, the ninth attempt would come after 13 seconds.
        await until(lambda: len(api.watched_from) > 8)


async def test_is_watching_reflects_watch_state() -> None:
    api = Flaky(0.3)
    async with informing(api) as (informer, _):
        assert not informer.is_watching
        await until(lambda: informer.is_watching)
        api.away = True
        await until(lambda: not informer.is_watching)
        api.away = False
        await until(lambda: informer.is_watching)


async def test_backoff_ends_when_another_request_reaches_server(
    monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    monkeypatch.setattr(informers, "FIRST_BACKOFF", 0.01)
    monkeypatch.setattr(informers, "random", SimpleNamespace(random=lambda: 1e6))  # the first backoff lasts for hours
    api = Flaky(60)
    api.away = True
    async with serving(api) as url, ApiClient(ClientConfig(servers=(url,))) as client:
        informer = Informer(client, resources.PODS)
        task = asyncio.create_task(informer.run())
        await until(lambda: "list or watch failed" in caplog.text)
        api.away = False
        await client.list(resources.PODS)
        await until(lambda: informer.is_watching)
        await cancel_and_wait(task)


async def test_compaction_during_an_outage_is_followed_by_a_list_without_backoff(monkeypatch) -> None:
    api = Api()
    # A backoff after the third watch would last for hours.
    monkeypatch.setattr(informers, "random", SimpleNamespace(random=lambda: 1e6 if len(api.watched_from) > 2 else 0))
    monkeypatch.setattr(informers, "FIRST_BACKOFF", 0.01)
    api.lists = [{"metadata": {"resourceVersion": version}, "items": []} for version in ("5", "9")]
    errors = [*[status(503, "ServiceUnavailable", "starting")] * 2, status(410, "Expired", "too old resource version")]
    api.watches = [[{"type": "ERROR", "object": error}] for error in errors]

    async with informing(api):
        await until(lambda: len(api.watched_from) == 4)

    assert api.watched_from == ["5", "5", "5", "9"]


async def test_an_index_follows_adds_changes_and_deletes() -> None:
    api = Api()
    api.lists = [{"metadata": {"resourceVersion": "5"}, "items": [pod("a", 1) | {"spec": {"nodeName": "n1"}}]}]
    api.watches = [[{"type": "MODIFIED", "object": pod("a", 6) | {"spec": {"nodeName": "n2"}}}]]

    async with informing(api) as (informer, _):
        informer.add_index("by-node", lambda obj: [obj["spec"]["nodeName"]])
        await until(lambda: len(api.watched_from) == 2)

        assert informer.by_index("by-node", "n1") == []
        assert [obj["metadata"]["name"] for obj in informer.by_index("by-node", "n2")] == ["a"]


def _kubeconfig(*servers: str) -> str:
    return orjson.dumps(
        {
            "current-context": "a",
            "contexts": [{"name": "a", "context": {"cluster": "c"}}],
            "clusters": [
                {
                    "name": "c",
                    "cluster": {
                        "server": servers[0],
                        "extensions": [{"name": "hanse.io/servers", "extension": {"servers": servers}}],
                    },
                }
            ],
        }
    ).decode()


async def test_kubeconfig_servers_are_reloaded_when_known_ones_fail(
    tmp_path: pathlib.Path,
) -> None:
    async def handler(request: web.BaseRequest) -> web.Response:
        return answer(pod("web", 1))

    path = tmp_path / "kubelet.conf"
    async with serving(handler) as new:
        path.write_text(_kubeconfig("http://127.0.0.1:1"))
        async with ApiClient.from_kubeconfig(path) as client:
            path.write_text("half a file: [")
            with pytest.raises(ServiceUnavailable):
                await client.create(resources.PODS, pod("web", 1), namespace="ns")
            path.write_text(_kubeconfig("http://127.0.0.1:2", new))

            await client.create(resources.PODS, pod("web", 1), namespace="ns")

            assert client.server == new


async def test_a_kind_is_watched_although_discovery_lists_it_later_than_its_definition() -> None:
    discovered = [[], [{"name": SCHEDULES.plural}]]

    async def handler(request: web.BaseRequest) -> web.StreamResponse:
        if request.path == SCHEDULES.root:
            return web.json_response({"resources": discovered.pop(0)})
        if "sendInitialEvents" in request.query:
            return web.json_response({}, status=422)
        if "watch" in request.query:
            await asyncio.Event().wait()
        items = [{"metadata": {"name": SCHEDULES.qualified, "uid": "1", "resourceVersion": "1"}}]
        return web.json_response({"metadata": {"resourceVersion": "1"}, "items": items})

    async with serving(handler) as url, ApiClient(ClientConfig(servers=(url,))) as client:
        kinds = ServedKinds(client, [SCHEDULES], lambda _: None)
        running = asyncio.create_task(kinds.run())
        await until(lambda: kinds.serves(SCHEDULES), "the kind is watched")
        await cancel_and_wait(running)


async def test_version_of_cached_reads_stays_equal_only_while_a_watch_shows_no_change() -> None:
    events: asyncio.Queue[Object | None] = asyncio.Queue()

    async def handler(request: web.BaseRequest) -> web.StreamResponse:
        if "watch" not in request.query:
            return answer({"metadata": {"resourceVersion": "1"}, "items": []})
        await (response := web.StreamResponse()).prepare(request)
        while event := await events.get():
            await response.write(orjson.dumps(event) + b"\n")
        await response.write(orjson.dumps({"type": "ERROR", "object": status(410, "Expired", "too old")}) + b"\n")
        return response

    async with serving(handler) as url, CachedReads(ClientConfig(servers=(url,)), [resources.PODS]) as client:
        assert client.version("ns") != client.version("ns")
        await client.list(resources.PODS, namespace="ns")
        await until(lambda: client.version("ns") == client.version("ns"), "the watch is open")
        own, other = client.version("ns"), client.version("other")

        events.put_nowait({"type": "ADDED", "object": pod("web", 2)})
        await until(lambda: client.version("ns") != own, "the change is noticed")
        assert client.version("other") == other

        events.put_nowait(None)
        await until(lambda: client.version("other") != client.version("other"), "the watch has ended")
