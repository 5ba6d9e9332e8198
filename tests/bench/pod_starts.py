"""Benchmark concurrent Pod starts on one real node, from the create request until each is Ready."""

import asyncio
import math
import statistics
import time
from pathlib import Path

from cluster.api import resources
from cluster.client.rest import ApiClient
from cluster.machinery.objects import Object
from tests.bench.figures import Figures

BATCH_SIZES = (1, 10, 50)
PODS = 50
"""Each batch size runs enough rounds to start this many Pods, up to MOST_ROUNDS."""
MOST_ROUNDS = 10
NAMESPACE = "default"
LABEL = "bench=starts"


def measure(figures: Figures, kubeconfig: Path) -> None:
    """Measure on the last node of an existing cluster."""
    for number, seconds in asyncio.run(_starts(kubeconfig)).items():
        ranked = sorted(seconds)
        figures.add(f"{number} Pods concurrently on a node, Ready, p50", 1e3 * statistics.median(ranked), "ms")
        figures.add(
            f"{number} Pods concurrently on a node, Ready, p99", 1e3 * ranked[math.ceil(0.99 * len(ranked)) - 1], "ms"
        )


async def _starts(kubeconfig: Path) -> dict[int, list[float]]:
    async with ApiClient.from_kubeconfig(kubeconfig) as api:
        node = (await api.list(resources.NODES))["items"][-1]["metadata"]["name"]
        await _round(api, node, 1)  # warm-up: unpacks the image
        starts: dict[int, list[float]] = {}
        for number in BATCH_SIZES:
            starts[number] = []
            for _ in range(min(MOST_ROUNDS, PODS // number)):
                starts[number] += await _round(api, node, number)
        return starts


async def _round(api: ApiClient, node: str, number: int) -> list[float]:
    """Start Pods concurrently and return each one's start time in seconds. Deletes them afterwards."""
    opened, ready, began = asyncio.Event(), dict[str, float](), dict[str, float]()
    everybody = asyncio.Event()

    async def check() -> None:
        version = (await api.list(resources.PODS, namespace=NAMESPACE, label_selector=LABEL))["metadata"]
        async for event in api.watch(
            resources.PODS,
            namespace=NAMESPACE,
            label_selector=LABEL,
            resource_version=version["resourceVersion"],
            on_open=opened.set,
        ):
            if _is_ready(event.object):
                ready.setdefault(event.object["metadata"]["name"], time.perf_counter())
            if len(ready) == number:
                everybody.set()

    looking = asyncio.create_task(check())
    try:
        await opened.wait()
        for at in range(number):
            name = f"start-{at}"
            began[name] = time.perf_counter()
            await api.create(resources.PODS, _pod(name, node))
        async with asyncio.timeout(300):
            await everybody.wait()
    finally:
        looking.cancel()
        await asyncio.gather(looking, return_exceptions=True)
    await api.delete_collection(resources.PODS, namespace=NAMESPACE, label_selector=LABEL)
    while (await api.list(resources.PODS, namespace=NAMESPACE, label_selector=LABEL))["items"]:  # noqa: ASYNC110
        await asyncio.sleep(0.2)
    return [ready[name] - began[name] for name in began]


def _is_ready(pod: Object) -> bool:
    conditions = (pod.get("status") or {}).get("conditions") or []
    return any(condition["type"] == "Ready" and condition["status"] == "True" for condition in conditions)


def _pod(name: str, node: str) -> Object:
    """Return a Pod that the scheduler places on the given node."""
    container = {"name": "main", "image": "hanse.local/web:1", "resources": {"requests": {"cpu": "1m"}}}
    return {
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": {"name": name, "namespace": NAMESPACE, "labels": dict([LABEL.split("=")])},
        "spec": {
            "containers": [container],
            "nodeSelector": {"kubernetes.io/hostname": node},
            "terminationGracePeriodSeconds": 0,
        },
    }
