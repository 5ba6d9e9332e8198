"""Queries across all members' Prometheus servers. A temporary partition loses no samples."""

import asyncio
import contextlib
import json
import pathlib
import ssl
import time
from collections.abc import Iterator
from typing import Any
from urllib.parse import quote

import aiohttp
from yarl import URL

from cluster.cli_support.grafana.login import make_token
from cluster.client.rest import ApiClient
from cluster.data.applications.carrying.table import LOCAL
from cluster.pki.service_account_key import make_service_account_key
from tests.federations.proxy import PASS, REFUSE, Proxy
from tests.federations.world import register
from tests.integration.conftest import release_program
from tests.integration.control_plane_processes import process
from tests.integration.federation.processes import Endpoint, federation_apiserver
from tests.kubectl import needs_kubectl
from tests.ports import free_ports
from tests.waiting import TIMEOUT, until_passes

pytestmark = needs_kubectl
MEMBERS = ("east", "north", "west")
CONFIG = """
global: {{scrape_interval: 1s, scrape_timeout: 1s}}
scrape_configs:
  - job_name: prometheus
    metrics_path: /prometheus/metrics
    # Both call themselves the same: their names in the federation are what counts there.
    static_configs: [{{targets: ["127.0.0.1:{port}"], labels: {{cluster: dev}}}}]
"""


@contextlib.contextmanager
def prometheus(home: pathlib.Path, port: int) -> Iterator[None]:
    """Run Prometheus with the path prefix that it has behind a member's API."""
    home.mkdir()
    (home / "prometheus.yml").write_text(CONFIG.format(port=port))
    with process(
        home / "log",
        release_program("prometheus"),
        f"--config.file={home}/prometheus.yml",
        f"--web.listen-address=127.0.0.1:{port}",
        f"--web.external-url=http://127.0.0.1:{port}/prometheus",
        f"--storage.tsdb.path={home}/data",
    ):
        yield


def query_prometheus(api: Endpoint, page: str, query: str = "", **more: Any) -> Any:
    """Return the full response of a Prometheus API endpoint."""
    given = "&".join(f"{key}={quote(str(value))}" for key, value in {"query": query, **more}.items() if value)
    return json.loads(api.did("get", "--raw", f"/prometheus/api/v1/{page}?{given}"))


def clusters(response: Any) -> dict[str, str]:
    return {one["metric"]["cluster"]: one["value"][1] for one in response["data"]["result"]}


async def check_grafana_token_permissions(api: Endpoint) -> None:
    async with ApiClient.from_kubeconfig(api.kubeconfig) as client:
        token = await make_token(client, "federation-system", 1, {LOCAL: "true"})
    tls = ssl.create_default_context(cafile=api.home / "certs" / "apiserver.crt")
    async with aiohttp.ClientSession(headers={"Authorization": f"Bearer {token}"}) as session:
        async with session.post(f"{api.url}/prometheus/api/v1/query", data={"query": "up"}, ssl=tls) as response:
            assert clusters(await response.json()).keys() == {*MEMBERS}
        async with session.get(f"{api.url}/api/v1/pods", ssl=tls) as rejected:
            assert rejected.status == 403
        for way in ("..", "%2e%2e", "..%2f"):
            path = f"/prometheus/api/v1/label/{way}/{way}/{way}/{way}/api/v1/namespaces/kube-system/secrets/values"
            async with session.get(URL(f"{api.url}{path}", encoded=True), ssl=tls) as elsewhere:
                assert elsewhere.status == 404, way


async def test_members_are_queried_together_and_a_partition_leaves_no_gap(tmp_path: pathlib.Path) -> None:
    (east, north, west), cut = free_ports(3), 5
    for name, key in zip(("sa.key", "sa.pub"), make_service_account_key(temporary=True), strict=True):
        (tmp_path / name).write_bytes(key)
    accounts = (
        f"--service-account-signing-key-file={tmp_path}/sa.key",
        f"--service-account-key-file={tmp_path}/sa.pub",
        "--service-account-issuer=https://kubernetes.default.svc",
    )
    with (
        prometheus(tmp_path / "east", east),
        prometheus(tmp_path / "north", north),
        prometheus(tmp_path / "west", west),
        federation_apiserver(tmp_path / "federation", *accounts) as api,
    ):
        async with Proxy(west) as link:
            async with ApiClient.from_kubeconfig(api.kubeconfig) as client:
                for name, port in zip(MEMBERS, (east, north, link.port), strict=True):
                    await register(client, name, f"http://127.0.0.1:{port}", {})

            async def ask(page: str, query: str = "", **more: Any) -> Any:
                return await asyncio.to_thread(query_prometheus, api, page, query, **more)

            async with asyncio.timeout(TIMEOUT):
                while clusters(await ask("query", "sum by (cluster) (up)")) != dict.fromkeys(MEMBERS, "1"):  # noqa: ASYNC110
                    await asyncio.sleep(0.2)

            async def is_selected() -> bool:  # a scrape can time out on a busy machine
                return clusters(await ask("query", 'sum(up{cluster="west",job="prometheus"})')) == {"west": "1"}

            await until_passes(is_selected, "the result of the selected cluster only")
            assert (await ask("label/cluster/values"))["data"] == [*MEMBERS]

            await check_grafana_token_permissions(api)

            began = time.time()
            link.turn(REFUSE)
            alone = await ask("query", "up")
            assert clusters(alone).keys() == {"east", "north"}
            assert "cluster west is omitted" in alone["warnings"][0]
            await asyncio.sleep(cut)
            link.turn(PASS)
            ended = time.time()

            samples = {"query": f'up{{cluster="west"}}[{cut + 60}s]', "time": ended}
            link_free = Endpoint(api.home, f"http://127.0.0.1:{west}", api.kubeconfig)
            path = f"/prometheus/api/v1/query?query=up[{cut + 60}s]&time={ended}"

            async def equal_samples() -> Any:  # a scrape in progress at `ended` can be stored between the two queries
                [series] = (await ask("query", **samples))["data"]["result"]
                own = link_free.did("get", "--raw", path, f"-s={link_free.url}")
                assert json.loads(own)["data"]["result"][0]["values"] == series["values"]
                return series["values"]

            values = await until_passes(equal_samples, "the same samples as in the member")
            assert sum(began < at < ended for at, _ in values) > cut / 3
