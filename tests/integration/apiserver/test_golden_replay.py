"""
Recorded answers of a real kube-apiserver 1.36.2, replayed: ours agree but for a handful of known differences.

The recordings lie beside the project (`golden` in $HANSE_SHARED, or ../shared); without them the test is skipped.
The recorder keeps an answer that the corpus holds when a connection fails, so it is given the questions alone.
"""

import asyncio
import json
import os
import re
import ssl
import subprocess
import sys
from pathlib import Path

import aiohttp
import pytest

from cluster.apiserver.app import Apiserver
from cluster.pki.service_account_key import make_service_account_key
from tests.integration.conftest import BOTH_STORES, TOKEN, server_options
from tests.waiting import TIMEOUT

GOLDEN = Path(os.environ.get("HANSE_SHARED", Path(__file__).parents[4] / "shared")) / "golden"
QUESTION = ("id", "method", "path", "headers", "body", "watch_seconds")
AGREED = 507
"""Of 518, with room for the two recordings that depend on time. Seen: 509; the other nine are build facts and address,
texts that hold the recording's own resourceVersions, a role that upstream's defaults do not have, and two lists of
groups, which have the metrics API here."""

pytestmark = [
    BOTH_STORES,
    pytest.mark.skipif(not (GOLDEN / "open.json").exists(), reason=f"no recordings in {GOLDEN}"),
]


async def test_answers_agree_with_a_real_apiserver(store_url: str, tmp_path: Path) -> None:
    key, public = make_service_account_key()
    (tmp_path / "sa.key").write_bytes(key)
    (tmp_path / "sa.pub").write_bytes(public)
    recorded = json.loads((GOLDEN / "open.json").read_text())
    corpus, ours = tmp_path / "corpus.json", tmp_path / "ours.json"
    corpus.write_text(json.dumps([{key: row[key] for key in QUESTION if key in row} for row in recorded]))
    options = server_options(
        store_url,
        tmp_path,
        "--etcd-prefix=/golden",
        "--endpoint-reconciler-type=lease",
        "--enable-admission-plugins=NodeRestriction",
        "--service-cluster-ip-range=10.96.0.0/16",
        "--anonymous-auth=true",  # as it was on the recorded server
        f"--service-account-key-file={tmp_path / 'sa.pub'}",
        f"--service-account-signing-key-file={tmp_path / 'sa.key'}",
        "--service-account-issuer=https://kubernetes.default.svc",
    )
    server = Apiserver(options)

    async with server.run():
        url = f"https://127.0.0.1:{server.port}"
        await flow_control_is_told(url, server.serving[0])
        await asyncio.to_thread(run, "record.py", url, TOKEN, str(corpus), str(ours))

    assert not [row["id"] for row in json.loads(ours.read_text()) if "error" in row]
    told = run("compare.py", str(GOLDEN / "open.json"), str(ours), "-v")
    agreed = re.search(r"^agree (\d+) of 518$", told, re.M)
    assert agreed is not None, told[-500:]
    assert int(agreed[1]) >= AGREED, told


async def flow_control_is_told(url: str, ca_file: str) -> None:
    """The recorded server had run for a while: its FlowSchemas had their conditions."""
    headers, tls = {"Authorization": f"Bearer {TOKEN}"}, ssl.create_default_context(cafile=ca_file)
    connector = aiohttp.TCPConnector(ssl=tls)
    async with asyncio.timeout(TIMEOUT), aiohttp.ClientSession(connector=connector, headers=headers) as session:
        while True:
            async with session.get(f"{url}/apis/flowcontrol.apiserver.k8s.io/v1/flowschemas") as answer:
                schemas = (await answer.json())["items"]
            if schemas and all("conditions" in schema.get("status", {}) for schema in schemas):
                return
            await asyncio.sleep(0.1)


def run(script: str, *arguments: str) -> str:
    argv = [sys.executable, str(GOLDEN / script), *arguments]
    return subprocess.run(argv, capture_output=True, text=True, check=True, timeout=150).stdout
