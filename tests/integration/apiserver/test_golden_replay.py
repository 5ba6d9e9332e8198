"""Replay a session recorded from a real kube-apiserver 1.36.2. Only a few known responses may differ."""

import asyncio
import json
import lzma
import ssl
from pathlib import Path

import aiohttp
import pytest

from cluster.apiserver.app import Apiserver
from cluster.pki.service_account_key import make_service_account_key
from tests.histories.servers import running
from tests.integration.apiserver.recordings import Exchange, replay
from tests.integration.conftest import BOTH_STORES, TOKEN, server_options
from tests.long_runs import long_run
from tests.waiting import TIMEOUT

RECORDING = Path(__file__).parents[2] / "scenarios/apiserver/answers_over_http.json.xz"
REQUESTS = 518
DIFFERENT = {
    *("discovery/0", "discovery/1", "discovery/2", "discovery/4"),
    *("delete/9", "jsonpatch/5", "jsonpatch/9", "mergepatch/6", "reviews/3"),
}
"""
These responses always differ: build information and the server address, messages that contain the recording's
resourceVersions, a role that is not among upstream's defaults, and two API group lists, which include the metrics API
here.
"""
RACING = {"kind-FlowSchema/1", "kind-FlowSchema/2", "crd/2"}
"""These requests directly follow the creation of an object that a controller then updates."""
FROM_FIRST_REVISION = {"selectors-paging/23"}
"""A worker that filled its cache after another worker's first write answers this watch with 410 Gone."""


def recorded_flags(directory: Path) -> list[str]:
    key, public = make_service_account_key(temporary=True)
    (directory / "sa.key").write_bytes(key)
    (directory / "sa.pub").write_bytes(public)
    return [
        "--etcd-prefix=/golden",
        "--endpoint-reconciler-type=lease",
        "--enable-admission-plugins=NodeRestriction",
        "--service-cluster-ip-range=10.96.0.0/16",
        "--anonymous-auth=true",  # as it was on the recorded server
        f"--service-account-key-file={directory / 'sa.pub'}",
        f"--service-account-signing-key-file={directory / 'sa.key'}",
        "--service-account-issuer=https://kubernetes.default.svc",
    ]


def waits(exchange: Exchange) -> bool:
    """Return whether a request waits for a timeout: that of a watch, a missing ServiceAccount or a future revision."""
    refused_pod = exchange["status"] == 403 and exchange["path"] == "/api/v1/namespaces/default/pods"
    return refused_pod or exchange["status"] == 504 or "watch=" in exchange["path"]


async def check_answers(port: int, ca_file: str, connections: int = 1, *, complete: bool = True) -> None:
    recording = json.loads(lzma.decompress(RECORDING.read_bytes()))
    await wait_for_flow_schema_conditions(f"https://127.0.0.1:{port}", ca_file)
    sent = [exchange for exchange in recording if complete or not waits(exchange)]
    mismatches = await asyncio.to_thread(replay, sent, port, ca_file, TOKEN, connections)
    assert len(recording) == REQUESTS
    allowed = DIFFERENT | RACING | (FROM_FIRST_REVISION if connections > 1 else set())
    assert mismatches.keys() <= allowed, "\n".join(
        f"{name}: {differences[:4]}" for name, differences in mismatches.items()
    )


@BOTH_STORES
async def test_answers_agree_with_a_real_apiserver(store_url: str, tmp_path: Path) -> None:
    server = Apiserver(server_options(store_url, tmp_path, *recorded_flags(tmp_path)))
    async with server.run():
        await check_answers(server.port, server.serving[0])


@pytest.mark.parametrize("complete", [False, pytest.param(True, marks=long_run)])
async def test_answers_agree_when_requests_alternate_between_workers(tmp_path: Path, complete: bool) -> None:
    async with running(1, workers=2, flags=recorded_flags(tmp_path)) as servers:
        server = servers.apiservers[0]
        ca_file = servers.directory / server.name / "apiserver.crt"
        await check_answers(int(server.url.rpartition(":")[2]), str(ca_file), connections=2, complete=complete)


async def wait_for_flow_schema_conditions(url: str, ca_file: str) -> None:
    """The recorded server had run for a while: its FlowSchemas had their conditions."""
    headers, tls = {"Authorization": f"Bearer {TOKEN}"}, ssl.create_default_context(cafile=ca_file)
    connector = aiohttp.TCPConnector(ssl=tls)
    async with asyncio.timeout(TIMEOUT), aiohttp.ClientSession(connector=connector, headers=headers) as session:
        while True:
            async with session.get(f"{url}/apis/flowcontrol.apiserver.k8s.io/v1/flowschemas") as response:
                schemas = (await response.json())["items"]
            if schemas and all("conditions" in schema.get("status", {}) for schema in schemas):
                return
            await asyncio.sleep(0.1)
