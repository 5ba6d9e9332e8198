"""Fixtures and helpers for the tests of the dashboard."""

import contextlib
import json
import pathlib
from collections.abc import AsyncIterator
from typing import Any

import pytest

from cluster.api.problems.kinds import CHECKS, CURRENT
from cluster.apiserver.app import Apiserver
from cluster.apiserver.flags import options
from cluster.client.rest import ApiClient
from cluster.clock import unix_time, utc_now
from cluster.data.applications.selection import list_all
from cluster.machinery.status_errors import NotFound
from cluster.machinery.timestamps import from_unix
from cluster.notifications import tracking
from cluster.notifications.listing import Listing
from cluster.problems import Findings
from federation.api.kinds import VERSION
from federation.api.resources import CLUSTERS, DNS_RECORD_SETS, PLACEMENTS
from federation.apiserver.profile import profile
from federation.applications.state.reading import read_states
from federation.problems.find import Observed, find_problems
from tests.federations.simulated.stack import own_task
from tests.integration.control_plane_processes import KUBECONFIG, TOKEN
from tests.integration.federation import chromium
from tests.integration.federation.chromium import Page
from tests.integration.federation.processes import Endpoint
from tests.integration.web_page import browser as browser

HOSTILE = '<img src=x onerror="window.ran=1"><script>window.ran=1</script>"\'&\u202e'
VIEWER = "token-of-a-viewer"
LIVE = "document.getElementById('live').textContent === 'Live'"


@pytest.fixture
async def federation(tmp_path: pathlib.Path) -> AsyncIterator[Endpoint]:
    """An empty API server in this process."""
    (tmp_path / "tokens.csv").write_text(f'{TOKEN},admin,1,"system:masters"\n{VIEWER},viewer,2\n')
    flags = [
        f"--etcd-servers=embedded://{tmp_path}/store.db?synchronous=normal",
        "--secure-port=0",
        "--bind-address=127.0.0.1",
        f"--cert-dir={tmp_path}/certs",
        f"--token-auth-file={tmp_path}/tokens.csv",
        "--authorization-mode=RBAC",
    ]
    server = Apiserver(options.parse(flags, "federation"), profile("demo", None))
    async with own_task(server.run()):
        kubeconfig = tmp_path / "kubeconfig"
        kubeconfig.write_text(KUBECONFIG.format(port=server.port, ca=server.serving[0], token=TOKEN))
        yield Endpoint(tmp_path, f"https://127.0.0.1:{server.port}", kubeconfig)


@pytest.fixture
async def page(browser: str, federation: Endpoint) -> AsyncIterator[Page]:
    """The tab closes before the server stops, so that it reports no lost connections."""
    async with chromium.page(browser) as tab:
        await tab.size(1440, 900)
        yield tab
        assert tab.complaints == []


@pytest.fixture
async def api(federation: Endpoint) -> AsyncIterator[ApiClient]:
    async with ApiClient.from_kubeconfig(federation.kubeconfig) as client:
        await report(client)
        yield client


async def report(api: ApiClient, age: float = 0) -> None:
    """List the problems of the stored objects, as a controller manager did `age` seconds ago after their grace."""
    clusters, placements, names = [await list_all(api, kind) for kind in (CLUSTERS, PLACEMENTS, DNS_RECORD_SETS)]
    observed = Observed(clusters, placements, names, (), states=await read_states(api, placements))
    findings, time = Findings(find_problems(observed, utc_now())), unix_time()
    tracked = tracking.advance(tracking.advance({}, findings, time - 900), findings, time)
    with contextlib.suppress(NotFound):
        await api.delete(CHECKS, CURRENT)
    await Listing(api).write(tracking.shown_in(tracked, time), (), from_unix(int(time - age)))


async def add_cluster(api: ApiClient, name: str, region: str, phase: str = "Ready", **more: Any) -> None:
    address = {"clientCIDR": "0.0.0.0/0", "serverAddress": "https://192.0.2.1"}
    cluster = {"apiVersion": "federation/v1beta1", "kind": "Cluster", "metadata": {"name": name}}
    await api.create(CLUSTERS, {**cluster, "spec": {"serverAddressByClientCIDRs": [address]}})
    status = {
        "phase": phase,
        "region": region,
        "zones": [f"{region[:60]}-a"],
        "kubernetesVersion": "v1.36.2",
        "nodes": {"total": 3, "ready": 2},
        "resources": {"allocatable": {"cpu": "8", "memory": "32Gi"}, "requested": {"cpu": "6800m", "memory": "8Gi"}},
    }
    await set_status(api, name, {**status, **more})


async def set_status(api: ApiClient, name: str, status: dict[str, Any]) -> None:
    await api.patch(CLUSTERS, name, {"status": status}, subresource="status", patch_type="merge")


async def place(
    api: ApiClient, namespace: str, name: str, clusters: dict[str, dict[str, Any]], job: bool = False, **spec: Any
) -> None:
    """Create a Placement. `clusters` has each member's status and its `wanted` replicas or completions."""
    version, kind, counted = ("batch/v1", "Job", "completions") if job else ("apps/v1", "Deployment", "replicas")
    template = {"apiVersion": version, "kind": kind, "namespace": namespace, "name": name, "uid": "1"}
    wanted = [{"name": cluster, counted: message.pop("wanted", 1)} for cluster, message in clusters.items()]
    placement = {"apiVersion": VERSION, "kind": "Placement", "metadata": {"name": name, "namespace": namespace}}
    await api.create(PLACEMENTS, {**placement, "spec": {"template": template, "clusters": wanted, **spec}})
    status = {"clusters": [{"name": cluster, **message} for cluster, message in clusters.items()]}
    await api.patch(PLACEMENTS, name, {"status": status}, namespace=namespace, subresource="status", patch_type="merge")


async def sign_in(page: Page, url: str, token: str = TOKEN) -> None:
    await page.open(f"{url}/board/")
    await page.until("!document.getElementById('sign-in').hidden")
    await page.run("document.getElementById('token').focus()")
    await page.type(token)
    await page.press("Enter")


async def text(page: Page, selector: str) -> str:
    return await page.run(f"document.querySelector({json.dumps(selector)}).innerText")


async def shows(page: Page, selector: str, *words: str) -> None:
    for word in words:
        await page.until(f"document.querySelector({json.dumps(selector)})?.innerText.includes({json.dumps(word)})")


async def green_texts(page: Page) -> list[str]:
    """Return the visible texts in the color of a healthy state."""
    return await page.run("""{
        const probe = document.body.appendChild(document.createElement("p"));
        probe.style.color = "var(--good)";
        const good = getComputedStyle(probe).color;
        probe.remove();
        const isGreen = (one) => one.checkVisibility() && getComputedStyle(one).color === good;
        [...document.querySelectorAll("#app *")].filter(isGreen).map((one) => one.textContent);
    }""")
