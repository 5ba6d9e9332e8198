"""
Large and hostile requests are rejected or served without holding up other clients. See
docs/reference/apiserver-limits.md.
"""

import asyncio
import ssl
import threading
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import pytest
import yaml

from cluster.api.resources import named
from cluster.apiserver import rules
from cluster.apiserver.limits import list_lengths, unauthenticated, watch_budgets
from cluster.client.rest import ApiClient
from cluster.machinery.kubeconfig.client_config import ClientConfig
from cluster.machinery.status_errors import CAUSE_LIMIT
from tests.integration.apiserver.raw_connection import BYPASS_FAST_PATH, RawConnection, leave, request, wire
from tests.integration.conftest import TOKEN, Api, serving
from tests.waiting import TIMEOUT, until

CONFIG_MAPS = "/api/v1/namespaces/default/configmaps"
MERGE = "application/merge-patch+json"


@pytest.fixture
async def api(tmp_path: Path) -> AsyncIterator[Api]:
    async with serving("embedded://:memory:", tmp_path) as api:
        yield api


async def connect(api: Api) -> RawConnection:
    context = ssl.create_default_context(cafile=api.server.serving[0])
    return RawConnection(*await asyncio.open_connection("127.0.0.1", api.server.port, ssl=context))


async def test_other_requests_are_served_while_a_large_object_is_validated(
    api: Api, monkeypatch: pytest.MonkeyPatch
) -> None:
    validating, proceed, validate = threading.Event(), threading.Event(), rules.validate_create

    def slowly(resource: Any, obj: Any) -> Any:
        if obj["metadata"]["name"] == "large":
            validating.set()
            assert proceed.wait(TIMEOUT)
        return validate(resource, obj)

    monkeypatch.setattr(rules, "validate_create", slowly)
    large = {"metadata": {"name": "large"}, "data": {f"k{at}": "" for at in range(5000)}}
    creating = asyncio.create_task(api.call("POST", CONFIG_MAPS, large))
    await until(validating.is_set)
    assert (await api.call("POST", CONFIG_MAPS, {"metadata": {"name": "small"}}))[0] == 201
    assert not creating.done()
    proceed.set()
    assert (await creating)[0] == 201


async def test_errors_and_warnings_are_truncated(api: Api) -> None:
    labels = {f"-{at}": "" for at in range(3000)}
    status, body = await api.call("POST", CONFIG_MAPS, {"metadata": {"name": "a", "labels": labels}})
    assert (status, len(body["details"]["causes"])) == (422, CAUSE_LIMIT)
    assert body["message"].endswith(f"only the first {CAUSE_LIMIT} are shown]")
    unknown = {f"{at}{'k' * 1000}": 0 for at in range(50)}
    async with api.session.post(api.url + CONFIG_MAPS, json={"metadata": {"name": "b"}, **unknown}) as response:
        assert (response.status, len(response.headers.getall("Warning"))) == (201, 16)


@pytest.mark.parametrize("headers", [(), (BYPASS_FAST_PATH,)], ids=["fast path", "handler"])
async def test_control_characters_in_a_warning_are_escaped(api: Api, headers: tuple[str, ...]) -> None:
    body = b'{"metadata":{"name":"a"},"x\\u0001\\u007f":1}'
    async with wire(api.server) as connection:
        connection.writer.write(request(CONFIG_MAPS, *headers, method="POST", body=body))
        response = await connection.answer()
    assert response.status == 201
    assert rb'Warning: 299 - "unknown field \"x\\x01\\x7f\""' in response.head


async def test_stored_object_above_the_list_limit_can_be_changed_and_deleted_but_cannot_grow(
    api: Api, monkeypatch: pytest.MonkeyPatch
) -> None:
    def account(count: int) -> dict[str, Any]:
        metadata = {"name": "many", "finalizers": ["example.com/hold"]}
        return {"metadata": metadata, "imagePullSecrets": [{"name": f"s{at}"} for at in range(count)]}

    path = "/api/v1/namespaces/default/serviceaccounts"
    assert (await api.call("POST", path, account(1500)))[0] == 201
    monkeypatch.setattr(list_lengths, "ITEM_LIMIT", 1400)
    status, body = await api.call("PATCH", f"{path}/many", account(1501), MERGE)
    assert (status, body["message"]) == (
        413,
        "Request entity too large: imagePullSecrets has 1501 items, limit is 1400",
    )
    assert (await api.call("DELETE", f"{path}/many"))[0] == 200
    assert (await api.call("PATCH", f"{path}/many", {"metadata": {"finalizers": None}}, MERGE))[0] == 200
    assert (await api.call("GET", f"{path}/many"))[0] == 404


async def test_large_objects_can_be_listed_as_yaml_and_watched(api: Api) -> None:
    for at in range(8):
        obj = {"metadata": {"name": f"release-{at}"}, "data": {"a": "x" * 900_000, "z": "text\n\n"}}
        assert (await api.call("POST", CONFIG_MAPS, obj))[0] == 201
    _, as_json = await api.call("GET", CONFIG_MAPS)
    _, as_yaml = await api.call("GET", CONFIG_MAPS, Accept="application/yaml")
    assert yaml.load(as_yaml, yaml.CSafeLoader)["items"] == as_json["items"]
    async with api.session.get(f"{api.url}{CONFIG_MAPS}?watch=1") as response:
        lines = 0
        while lines < len(as_json["items"]):
            received = await response.content.readany()
            assert received, "the watch ended before its initial events"
            lines += received.count(b"\n")


async def test_unread_watches_are_closed_above_the_users_budget(api: Api, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(watch_budgets, "UNSENT_LIMIT", 1 << 20)
    monkeypatch.setattr("cluster.apiserver.reads.watch.BUFFER_LIMIT", 1 << 40)
    await api.call("POST", CONFIG_MAPS, {"metadata": {"name": "big"}})
    connection = await connect(api)
    connection.writer.write(request(f"{CONFIG_MAPS}?watch=1"))
    await until(lambda: api.server.watcher.watching == 1)
    for at in range(40):
        await api.call("PATCH", f"{CONFIG_MAPS}/big", {"data": {"a": str(at % 10) * 900_000}}, MERGE)
        if not api.server.watcher.watching:
            break
    await until(lambda: api.server.watcher.watching == 0)
    await leave(connection.writer)


async def test_only_unauthenticated_connections_are_closed_for_new_ones(
    api: Api, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(unauthenticated, "CONNECTION_LIMIT", 2)
    monkeypatch.setattr("cluster.apiserver.fast_path.connection.HEAD_SECONDS", 3600)
    async with wire(api.server) as known:
        strangers = []
        for _ in range(3):
            strangers.append(await connect(api))
            assert (await strangers[-1].ask(CONFIG_MAPS, token="wrong")).status == 401
        assert await strangers[0].ends() == b""
        assert (await strangers[1].ask(CONFIG_MAPS)).status == 200
        assert (await known.ask(CONFIG_MAPS)).status == 200
        for stranger in strangers:
            await leave(stranger.writer)


@pytest.mark.parametrize(
    ("ciphers", "accepted"), [("ECDHE+AESGCM", True), ("ALL:!AESGCM:!CHACHA20:!AESCCM:!ARIAGCM", False)]
)
async def test_tls_1_2_requires_authenticated_encryption(api: Api, ciphers: str, accepted: bool) -> None:
    context = ssl.create_default_context(cafile=api.server.serving[0])
    context.maximum_version = ssl.TLSVersion.TLSv1_2
    context.set_ciphers(ciphers)
    opening = asyncio.open_connection("127.0.0.1", api.server.port, ssl=context)
    if accepted:
        await leave((await opening)[1])
    else:
        with pytest.raises((ssl.SSLError, ConnectionResetError)):
            await opening


async def test_watches_do_not_use_up_the_clients_connections(api: Api) -> None:
    config = ClientConfig(servers=(api.url,), token=TOKEN, ca_file=Path(api.server.serving[0]))
    async with (
        asyncio.timeout(TIMEOUT),
        ApiClient(config, connections=1) as client,
        client.stream("GET", f"{CONFIG_MAPS}?watch=1"),
        client.stream("GET", f"{CONFIG_MAPS}?watch=1"),
    ):
        assert (await client.get(named("namespaces"), "default"))["metadata"]["name"] == "default"
