"""
Benchmark monitoring on five real hosts with 100 Pods.

Measures the time until `kubectl top` and the first dashboard have data, and Prometheus's resource usage, over five
minutes (an hour with `--full`).
"""

import asyncio
import contextlib
import json
import re
import time

import psutil

from cluster.api import resources
from cluster.cli_support.grafana import render
from cluster.client.rest import ApiClient
from tests.bench import metrics_api
from tests.bench.figures import Figures, process_cpu_seconds, resident_memory
from tests.bench.local_cluster import LocalCluster
from tests.waiting import until

CLUSTER = LocalCluster("monitoring")
NODES, PODS = 5, 100
SAMPLE_INTERVAL = 5.0  # seconds between memory samples
WEB = "--image=hanse.local/web:1"


def measure(figures: Figures) -> None:
    asyncio.run(metrics_api.of_hollow_nodes(figures))
    with contextlib.suppress(Exception):  # there may be no cluster from an earlier run
        CLUSTER.provision("destroy", CLUSTER.name, "--purge")
    try:
        CLUSTER.provision("cluster", CLUSTER.name, "--nodes", str(NODES), "--no-merge")
        asyncio.run(_measure(figures))
    finally:
        CLUSTER.provision("destroy", CLUSTER.name, "--purge")


async def _measure(figures: Figures) -> None:
    async with ApiClient.from_kubeconfig(CLUSTER.kubeconfig) as api:
        began = time.monotonic()
        await until(lambda: _top_has_all_nodes(api), timeout=120, interval=0.5)
        figures.add("cluster made → `kubectl top nodes` has all", time.monotonic() - began, "s")
        began = time.monotonic()
        await asyncio.to_thread(CLUSTER.provision, "cluster", CLUSTER.name, "--monitoring", "--no-merge")
        figures.add("provision cluster --monitoring", time.monotonic() - began, "s")
        await asyncio.to_thread(CLUSTER.kubectl, "create", "deployment", "web", WEB, f"--replicas={PODS}")
        await until(lambda: _dashboard_has_data(api), timeout=600, interval=5)
        figures.add("provision cluster --monitoring → first board filled", time.monotonic() - began, "s")
        await asyncio.to_thread(CLUSTER.kubectl, "rollout", "status", "deployment/web")
        await _prometheus(figures, api, 60 if figures.full else 5)
        await metrics_api.on_hosts(figures, CLUSTER, api)


async def _top_has_all_nodes(api: ApiClient) -> bool:
    return len(await metrics_api.top(api, "nodes")) == NODES


async def _query(api: ApiClient, query: str) -> list[float]:
    """Return the current value of each series of a query."""
    reported = json.loads(await api.request("GET", "/prometheus/api/v1/query", params={"query": query}))
    return [float(series["value"][1]) for series in reported["data"]["result"]]


async def _dashboard_has_data(api: ApiClient) -> bool:
    """Return whether every panel of the first dashboard has data."""
    for panel in render.dashboard(render.CLUSTER_DASHBOARDS[0])["panels"]:
        queries = [re.sub(r"\$(cluster|namespace|node)\b", ".+", target["expr"]) for target in panel["targets"]]
        if not any([await _query(api, query.replace("$__rate_interval", "2m")) for query in queries]):
            return False
    return True


async def _prometheus(figures: Figures, api: ApiClient, minutes: int) -> None:
    """Measure Prometheus while the first dashboard is refreshed continuously."""
    addresses = [node["status"]["addresses"][0]["address"] for node in (await api.list(resources.NODES))["items"]]
    listen_flags = {f"--web.listen-address={address}" for address in addresses}
    [pid] = [
        process.pid
        for process in psutil.process_iter(["name", "cmdline"])
        if process.info["name"] == "prometheus"
        and listen_flags & {word.rpartition(":")[0] for word in process.info["cmdline"]}
    ]
    used, began, most = process_cpu_seconds(pid), time.monotonic(), 0.0
    for check in range(round(60 * minutes / SAMPLE_INTERVAL)):
        if check % round(30 / SAMPLE_INTERVAL) == 0:
            await _dashboard_has_data(api)
        most = max(most, resident_memory(pid))
        await asyncio.sleep(max(0.0, began + (check + 1) * SAMPLE_INTERVAL - time.monotonic()))
    name = f"Prometheus, {NODES} nodes, {PODS} Pods, {minutes} min"
    figures.add(f"{name}: CPU", 100 * (process_cpu_seconds(pid) - used) / (time.monotonic() - began), "% of a core")
    figures.add(f"{name}: memory at most", most, "MiB")
    figures.add(f"{name}: series", sum(await _query(api, "scrape_samples_post_metric_relabeling")), "series")
    [answered] = await _query(api, f"avg(avg_over_time(up[{minutes}m]))")
    figures.add(f"{name}: pages that answered", 100 * answered, "%")
