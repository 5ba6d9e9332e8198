"""Benchmark `kubectl top`: its accuracy, the effect of a hung node, and the cost of 100 nodes."""

import asyncio
import json
import pathlib
import tempfile
import time
from collections.abc import Mapping

from cluster.api import resources
from cluster.apiserver.metrics_api.scraper import PERIOD_SECONDS, Scraper
from cluster.client.rest import ApiClient
from cluster.machinery.objects import Object
from cluster.machinery.quantity import parse_quantity
from cluster.machinery.status_errors import ApiError
from cluster.machinery.timestamps import parse_time
from tests.bench.failover import internal_address
from tests.bench.figures import Figures
from tests.bench.local_cluster import LocalCluster
from tests.fakes.kubelet_metrics import Addresses, FakeKubelet, where
from tests.waiting import until

HOLLOW, PODS_A_NODE, ROUNDS = 100, 30, 4
NAMESPACE = "burning"
BURNER = {
    "name": "burner",
    "image": "hanse.local/web:1",
    "command": ["/bin/catatonit", "--", "/bin/sh", "-c", "while :; do :; done"],
    "resources": {"limits": {"cpu": "500m"}},
}


async def top(api: ApiClient, what: str) -> list[Object]:
    """Return the metrics, or an empty list while the API has none."""
    try:
        return list(json.loads(await api.request("GET", f"/apis/metrics.k8s.io/v1beta1/{what}"))["items"])
    except ApiError:
        return []


async def on_hosts(figures: Figures, cluster: LocalCluster, api: ApiClient) -> None:
    """Measure on real hosts, pausing the last node's kubelet for a while."""
    *others, last = (await api.list(resources.NODES))["items"]
    await api.create(resources.NAMESPACES, {"metadata": {"name": NAMESPACE}})
    await until(lambda: _has(api, resources.SERVICE_ACCOUNTS), timeout=120, interval=0.02)
    spec = {"nodeName": others[-1]["metadata"]["name"], "containers": [BURNER]}
    await api.create(resources.PODS, {"metadata": {"name": "burner", "namespace": NAMESPACE}, "spec": spec})
    for _ in range(4):  # requests keep the metrics fresh
        await asyncio.sleep(PERIOD_SECONDS)
        shown = await top(api, f"namespaces/{NAMESPACE}/pods")
    cores = parse_quantity(shown[0]["containers"][0]["usage"]["cpu"])
    figures.add("top: a container that burns 500m", 1000 * float(cores), "m")

    await asyncio.to_thread(cluster.shell, internal_address(last), "systemctl kill --signal=STOP kubelet")
    try:
        names, ages = {node["metadata"]["name"] for node in others}, []
        for _ in range(round(2 * PERIOD_SECONDS)):
            await asyncio.sleep(1)
            reported = {usage["metadata"]["name"]: parse_time(usage["timestamp"]) for usage in await top(api, "nodes")}
            ages += [time.time() - reported[name].timestamp() for name in names]
        figures.add("top: a node hangs, age of the others' figures at most", max(ages), "s")
        began = time.monotonic()
        await asyncio.to_thread(cluster.kubectl, "delete", "namespace", NAMESPACE)
        figures.add("top: a node hangs, a namespace with figures is deleted", time.monotonic() - began, "s")
    finally:
        await asyncio.to_thread(cluster.shell, internal_address(last), "systemctl kill --signal=CONT kubelet")


async def _has(api: ApiClient, resource: resources.Resource) -> bool:
    return bool((await api.list(resource, namespace=NAMESPACE))["items"])


async def of_hollow_nodes(figures: Figures) -> None:
    """Measure the CPU time of the scraper's thread with hollow nodes."""

    async def cores() -> Mapping[tuple[str, str, str], float]:
        return {("default", f"web-{number}", "main"): 0.1 for number in range(PODS_A_NODE)}

    kubelet = FakeKubelet(cores)
    with tempfile.TemporaryDirectory() as folder:
        async with kubelet.running(pathlib.Path(folder)):
            share = await asyncio.to_thread(asyncio.run, _scrape(kubelet.port))
    figures.add(f"top: scraping {HOLLOW} nodes of {PODS_A_NODE} Pods, CPU", 100 * share, "% of a core")
    figures.add(f"top: scraping {HOLLOW} nodes of {PODS_A_NODE} Pods, pages read", kubelet.asked, "pages")


async def _scrape(port: int) -> float:
    """Return the fraction of a core that the scraper uses while metrics are requested."""
    nodes = [{"metadata": {"name": f"node-{number}"}, "status": where(port)} for number in range(HOLLOW)]
    scraper = Scraper(Addresses({f"node-{number}": port for number in range(HOLLOW)}), lambda: nodes)
    used = time.thread_time()
    async with asyncio.TaskGroup() as tasks:
        running = tasks.create_task(scraper.run())
        await scraper.fresh()
        await asyncio.sleep(ROUNDS * PERIOD_SECONDS - 2)
        running.cancel()
    return (time.thread_time() - used) / (ROUNDS * PERIOD_SECONDS)
