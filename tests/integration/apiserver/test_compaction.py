"""Tests compaction with several apiservers on one etcd: each revision is compacted once, by one server."""

import asyncio
import logging
import pathlib

import pytest

from cluster.store import backend, compaction
from cluster.store.backend import StoreError
from cluster.store.etcd_client import EtcdClient
from tests.integration.conftest import serving
from tests.waiting import TIMEOUT


async def test_only_one_server_compacts_each_revision(etcd_url: str, caplog: pytest.LogCaptureFixture) -> None:
    caplog.set_level(logging.INFO, compaction.__name__)
    clients = [EtcdClient([etcd_url]) for _ in range(3)]
    first = await clients[0].current_revision()
    servers = [asyncio.create_task(compaction.run(client, 0.05)) for client in clients]

    async def is_forgotten(revision: int) -> bool:
        try:
            await clients[0].range(b"/registry/", revision=revision)
        except StoreError as error:
            return error.compacted
        return False

    try:
        async with asyncio.timeout(TIMEOUT):
            while not await is_forgotten(first) or len(_compacted(caplog)) < 4:
                await clients[0].txn([], [backend.put(b"/compaction-test", b"x")])
                await asyncio.sleep(0.01)
    finally:
        for server in servers:
            server.cancel()
        await asyncio.gather(*servers, return_exceptions=True)
        for client in clients:
            await client.close()

    revisions = _compacted(caplog)
    assert revisions == sorted(set(revisions)), "each revision once, in order"
    assert not [record for record in caplog.records if record.levelno >= logging.WARNING]


async def test_continue_token_expires_with_its_revision_and_offers_a_new_token(
    store_url: str, tmp_path: pathlib.Path
) -> None:
    """The token expires even if nothing has changed and the cache could serve the pages."""
    async with serving(store_url, tmp_path / "short", "--etcd-compaction-interval=200ms") as api:
        await api.namespace("pages")
        path = "/api/v1/namespaces/pages/podtemplates"
        for name in "abc":
            pod = {"containers": [{"name": "main", "image": "web:1"}]}
            assert (await api.call("POST", path, {"metadata": {"name": name}, "template": {"spec": pod}}))[0] == 201
        first = (await api.call("GET", f"{path}?limit=1"))[1]["metadata"]
        async with asyncio.timeout(TIMEOUT):
            while (response := await api.call("GET", f"{path}?limit=1&continue={first['continue']}"))[0] == 200:  # noqa: ASYNC110
                await asyncio.sleep(0.1)
        assert response[0] == 410
        assert response[1]["reason"] == "Expired"
        inconsistent = response[1]["metadata"]["continue"]
        status, rest = await api.call("GET", f"{path}?limit=1&continue={inconsistent}")
        assert status == 200
        assert [item["metadata"]["name"] for item in rest["items"]] == ["b"]
        assert rest["metadata"]["remainingItemCount"] == 1
        assert rest["metadata"]["resourceVersion"] != first["resourceVersion"]


def _compacted(caplog: pytest.LogCaptureFixture) -> list[int]:
    reported = [record.getMessage() for record in caplog.records if record.name == compaction.__name__]
    return [int(text.rpartition(" ")[2]) for text in reported if text.startswith("compacted to revision ")]
