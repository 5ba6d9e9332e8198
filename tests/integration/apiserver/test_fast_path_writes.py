"""Tests raw writes: the fast path and the handler respond identically, and fallback passes on the complete request."""

import asyncio
import json
import re

import pytest

from cluster.apiserver.fast_path import connection, writes
from cluster.apiserver.fast_path.writes import FastWrites, WriteRequest
from tests.integration.apiserver.config_maps import PATH, fill
from tests.integration.apiserver.raw_connection import BYPASS_FAST_PATH, RawConnection, RawResponse, wire
from tests.integration.conftest import TOKEN, Api
from tests.waiting import TIMEOUT

MERGE = "application/merge-patch+json"


@pytest.fixture
def fast_path_calls(monkeypatch: pytest.MonkeyPatch) -> list[str]:
    """Record the verb of each write that starts on the fast path."""
    begun: list[str] = []
    start = FastWrites.start

    def noting(
        self: FastWrites, write: WriteRequest, data: bytes, tell: writes.ResponseCallback
    ) -> "asyncio.Task[None] | None":
        task = start(self, write, data, tell)
        if task is not None:
            begun.append(write.cached_route.route.verb)
        return task

    monkeypatch.setattr(FastWrites, "start", noting)
    return begun


def config_map(name: str, **more: object) -> bytes:
    return json.dumps({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name}, **more}).encode()


def message(method: str, path: str, body: bytes, *headers: str, media: str = "application/json") -> bytes:
    lines = [f"{method} {path} HTTP/1.1", "Host: h", f"Authorization: Bearer {TOKEN}", f"Content-Type: {media}"]
    return "\r\n".join([*lines, *headers, f"Content-Length: {len(body)}", "", ""]).encode() + body


async def send(client: RawConnection, *pieces: bytes) -> RawResponse:
    for piece in pieces:
        client.writer.write(piece)
        await client.writer.drain()
        if len(pieces) > 1:
            await asyncio.sleep(0.03)
    return await client.answer()


def normalized(response: RawResponse) -> tuple[bytes, bytes]:
    """Return the head and body without the values that differ between writes."""
    head = re.sub(rb"(Date|Content-Length): [^\r]*", rb"\1:", response.head)
    body = re.sub(rb'"(resourceVersion|\w+Timestamp|lastTransitionTime|time)":"[^"]*"', rb'"\1":""', response.body)
    return head, re.sub(rb"[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}", b"UID", body)


async def test_fast_path_and_handler_writes_return_identical_responses(api: Api, fast_path_calls: list[str]) -> None:
    path = await fill(api, "same-writes", 1)
    strict = f"{path}?fieldValidation=Strict&fieldManager=me"
    wrong_uid = {"preconditions": {"uid": "00000000-0000-4000-8000-000000000000"}}
    steps: list[tuple[str, str, bytes, str, int]] = [
        ("POST", path, config_map("w", data={"a": "b"}), "application/json", 201),
        ("POST", path, config_map("w"), "application/json", 409),
        ("POST", path, config_map("Not a name"), "application/json", 422),
        ("POST", path, config_map("v", nothing=1), "application/json", 201),
        ("POST", strict, config_map("u", nothing=1), "application/json", 400),
        ("POST", f"{path}?dryRun=All", config_map("t"), "application/json", 201),
        ("POST", f"{path}?dryRun=Some", config_map("t"), "application/json", 422),
        ("POST", path, b"{", "application/json", 400),
        ("POST", path, config_map("s"), "text/plain", 415),
        ("POST", path, b"metadata: {name: yaml}", "application/yaml", 201),
        ("POST", PATH.format("no-such-namespace"), config_map("w"), "application/json", 404),
        ("PUT", f"{path}/w", config_map("w", data={"a": "c"}), "application/json", 200),
        ("PUT", f"{path}/w", config_map("other"), "application/json", 400),
        ("PUT", f"{path}/none", config_map("none"), "application/json", 404),
        ("PATCH", f"{path}/w", b'{"data":{"d":"e"}}', MERGE, 200),
        ("PATCH", f"{path}/w", b'{"data":{"d":"e"}}', "application/json", 415),
        ("PATCH", f"{path}/none", b"{}", MERGE, 404),
        ("PATCH", f"{path}/w", b'{"metadata":{"name":"x"}}', MERGE, 400),
        ("DELETE", f"{path}/w", json.dumps(wrong_uid).encode(), "application/json", 409),
        ("DELETE", f"{path}/w", b"", "application/json", 200),
        ("DELETE", f"{path}/v", b'{"kind":"DeleteOptions","apiVersion":"v1"}', "application/json", 200),
        ("DELETE", f"{path}/yaml", b"", "application/json", 200),
        ("DELETE", f"{path}/w", b"", "application/json", 404),
    ]  # fmt: skip
    reported: dict[bool, list[tuple[bytes, bytes]]] = {}
    async with wire(api.server) as client:
        for behind in (False, True):
            before, reported[behind] = len(fast_path_calls), []
            for method, target, body, media, status in steps:
                headers = [BYPASS_FAST_PATH] if behind else []
                response = await send(client, message(method, target, body, *headers, media=media))
                assert response.status == status, (method, target, response.body)
                reported[behind].append(normalized(response))
            assert len(fast_path_calls) - before == (0 if behind else len(steps))
    for step, here, existing in zip(steps, reported[False], reported[True], strict=True):
        assert here == existing, step


async def test_fast_path_and_handler_write_bindings_and_statuses_identically(
    api: Api, fast_path_calls: list[str]
) -> None:
    path = (await fill(api, "same-parts", 1)).replace("configmaps", "pods")
    spec = {"containers": [{"name": "c", "image": "i"}], "automountServiceAccountToken": False}
    pod = {"metadata": {"name": "p"}, "spec": spec}
    binding = {"kind": "Binding", "apiVersion": "v1", "metadata": {"name": "p"}, "target": {"name": "n"}}
    phase = {"status": {"phase": "Running"}}
    steps: list[tuple[str, str, object, str, int]] = [
        ("POST", path, pod, "application/json", 201),
        ("POST", f"{path}/p/binding", {**binding, "target": {}}, "application/json", 422),
        ("POST", f"{path}/p/binding", binding, "application/json", 201),
        ("POST", f"{path}/p/binding", binding, "application/json", 409),
        ("POST", f"{path}/none/binding", binding, "application/json", 404),
        ("PATCH", f"{path}/p/status", phase, MERGE, 200),
        ("PATCH", f"{path}/status", phase, MERGE, 404),
        ("DELETE", f"{path}/p", {"gracePeriodSeconds": 0}, "application/json", 200),
    ]
    reported: dict[bool, list[tuple[bytes, bytes]]] = {False: [], True: []}
    async with wire(api.server) as client:
        for behind, responses in reported.items():
            fast_path_calls.clear()
            for method, target, body, media, status in steps:
                headers = [BYPASS_FAST_PATH] if behind else []
                response = await send(client, message(method, target, json.dumps(body).encode(), *headers, media=media))
                assert response.status == status, (method, target, response.body)
                responses.append(normalized(response))
            # A Pod that has the name of a subresource goes to the handler.
            assert len(fast_path_calls) == (0 if behind else len(steps) - 1)
    for step, here, existing in zip(steps, reported[False], reported[True], strict=True):
        assert here == existing, step


async def test_write_with_a_delayed_body_runs_once(
    api: Api, fast_path_calls: list[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(connection, "BODY_SECONDS", TIMEOUT)
    path = await fill(api, "late-writes", 1)
    fast_path_calls.clear()

    def parts(name: str) -> tuple[bytes, bytes, bytes]:
        whole = message("POST", path, config_map(name, data={"text": "x" * 900}))
        body = whole.index(b"\r\n\r\n") + 4
        return whole[:body], whole[body : body + 200], whole[body + 200 :]

    async with wire(api.server) as client:
        assert (await send(client, *parts("one"))).status == 201
        assert fast_path_calls == ["create"]
        # The body is too late for the fast path, so the handler takes over.
        with monkeypatch.context() as impatient:
            impatient.setattr(connection, "BODY_SECONDS", 0)
            assert (await send(client, *parts("two"))).status == 201
        assert fast_path_calls == ["create"]
        # A second request is pipelined in the same packet.
        head, some, rest = parts("three")
        client.writer.write(head + some)
        await asyncio.sleep(0.03)
        client.writer.write(rest + message("DELETE", f"{path}/one", b""))
        assert [(await client.answer()).status for _ in range(2)] == [201, 200]
    async with wire(api.server) as client:
        client.writer.write(parts("never")[0])
    status, listed = await api.call("GET", path)
    assert status == 200
    assert [item["metadata"]["name"] for item in listed["items"]] == ["c0", "three", "two"]


async def test_large_response_to_a_small_write_is_complete(api: Api, fast_path_calls: list[str]) -> None:
    path = await fill(api, "long-answers", 1, size=600_000)
    fast_path_calls.clear()
    async with wire(api.server) as client:
        changed = await send(client, message("PATCH", f"{path}/c0", b'{"data":{"a":"b"}}', media=MERGE))
        assert (changed.status, len(json.loads(changed.body)["data"]["text"])) == (200, 600_000)
        assert (await send(client, message("DELETE", f"{path}/c0", b""))).status == 200
    assert fast_path_calls == ["patch", "delete"]


async def test_write_is_cancelled_on_timeout_or_client_disconnect(
    api: Api, fast_path_calls: list[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    path = await fill(api, "slow-writes", 1)
    fast_path_calls.clear()
    create = api.server.writer.create

    async def slow(*args: object) -> object:
        await asyncio.sleep(30)
        return await create(*args)  # type: ignore[arg-type]

    monkeypatch.setattr(api.server.writer, "create", slow)
    async with wire(api.server) as client:
        client.writer.write(message("POST", path, config_map("slow")))
        for _ in range(5000):
            if fast_path_calls:
                break
            await asyncio.sleep(0.01)
        [task] = [running_task for running_task in asyncio.all_tasks() if "FastWrites._run" in repr(running_task)]
        assert not task.done()
        # The client disconnects.
        client.writer.transport.abort()
        await asyncio.wait([task], timeout=10)
        assert task.cancelled()
