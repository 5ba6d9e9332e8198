"""Benchmark the web UI in Chromium: load time, and frame times with thousands of constantly changing Pods."""

import asyncio
import contextlib
import json
import pathlib
import tempfile
import time
from collections.abc import AsyncIterator

from cluster.api import resources
from cluster.client.kubeconfig import ClientConfig
from cluster.client.rest import ApiClient
from tests.bench import control_plane
from tests.bench.control_plane import ADMIN, NAMESPACE, Server
from tests.bench.figures import Figures
from tests.integration.federation import chromium
from tests.integration.federation.chromium import Page

PODS, CHANGES_PER_SECOND, SECONDS = 5000, 50, 15.0
_WATCHING = """
window.seen = {};
window.frames = [0];
new MutationObserver(() => {
  for (const [name, one] of [['overview', '.gauge'], ['rows', '.grid-row']]) {
    if (!(name in seen) && document.querySelector(one)) seen[name] = performance.now();
  }
}).observe(document, { childList: true, subtree: true });
new PerformanceObserver((list) => frames.push(...list.getEntries().map((one) => one.duration)))
  .observe({ type: 'long-animation-frame', buffered: true });
"""
"""`seen`: ms since the navigation started. `frames`: durations of frames longer than 50 ms."""


def measure(figures: Figures) -> None:
    asyncio.run(_measure(figures))


async def _measure(figures: Figures) -> None:
    with contextlib.ExitStack() as stack:
        etcd_url = stack.enter_context(control_plane.etcd())
        server = stack.enter_context(control_plane.apiserver(etcd_url))
        folder = pathlib.Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="hanse-bench-")))
        address = stack.enter_context(chromium.browser(folder))
        async with _signed_in(address, server) as page:
            shown = await _open(page, server, "", "overview")
            figures.add("web page, opened until the overview is there", shown / 1000, "s")
        control_plane.put(etcd_url, {f"/registry/pods/{NAMESPACE}/p-{at}": _pod(at) for at in range(PODS)})
        async with _signed_in(address, server) as page, _changes(server):
            await page.run("sessionStorage.setItem('hanse-ui-pods', 'yes')")
            for location, first in (("workloads", "rows"), ("", "overview")):
                shown = await _open(page, server, location, first)
                figures.add(f"web page, {PODS} Pods, first {first}", shown / 1000, "s")
                await asyncio.sleep(SECONDS)
                worst = max(await page.run("frames"))
                figures.add(f"web page, {PODS} Pods, {CHANGES_PER_SECOND} changes/s, longest frame", worst, "ms")


@contextlib.asynccontextmanager
async def _signed_in(address: str, server: Server) -> AsyncIterator[Page]:
    """Yield a signed-in page with a warm browser cache."""
    async with chromium.page(address) as page:
        await page.size(1400, 900)
        await page.open(f"{server.url}/ui/")
        await page.run(f"sessionStorage.setItem('hanse-ui-token', {json.dumps(ADMIN)})")
        await page.send("Page.addScriptToEvaluateOnNewDocument", source=_WATCHING)
        yield page


async def _open(page: Page, server: Server, place: str, first: str) -> float:
    """Open a page and return the milliseconds until the element `first` appeared."""
    await page.open(f"{server.url}/ui/?{time.monotonic_ns()}#/{place}")
    await page.until(f"seen.{first}", 60)
    return float(await page.run(f"seen.{first}"))


@contextlib.asynccontextmanager
async def _changes(server: Server) -> AsyncIterator[None]:
    """Restart containers one after another while the block runs."""
    config = ClientConfig(servers=(server.url,), ca_file=pathlib.Path(server.certificate), token=ADMIN)
    async with ApiClient(config) as client:

        async def keep_changing() -> None:
            began, done = time.monotonic(), 0
            while True:
                await asyncio.sleep(max(0.0, began + done / CHANGES_PER_SECOND - time.monotonic()))
                status = _pod(done % PODS, restarts=1 + done)["status"]
                name = f"p-{done % PODS}"
                await client.patch(resources.PODS, name, {"status": status}, namespace=NAMESPACE, subresource="status")
                done += 1

        task = asyncio.create_task(keep_changing())
        try:
            yield
        finally:
            task.cancel()
            with contextlib.suppress(asyncio.CancelledError):
                await task


def _pod(at: int, restarts: int = 0) -> dict[str, object]:
    """Return a running Pod in its stored form."""
    pod = control_plane.pod(f"p-{at}")
    pod["metadata"] |= {
        "namespace": NAMESPACE,
        "uid": f"00000000-0000-4000-8000-{at:012d}",
        "creationTimestamp": "2026-01-01T00:00:00Z",
    }
    pod["spec"]["nodeName"] = f"node-{at % 100}"
    times = {"status": "True", "lastTransitionTime": "2026-01-01T00:00:00Z"}
    pod["status"] = {
        "phase": "Running",
        "conditions": [
            {"type": condition, **times} for condition in ("PodScheduled", "Initialized", "ContainersReady", "Ready")
        ],
        "containerStatuses": [
            {
                "name": container["name"],
                "image": container["image"],
                "imageID": "",
                "ready": True,
                "restartCount": restarts,
                "state": {"running": {"startedAt": "2026-01-01T00:00:00Z"}},
            }
            for container in pod["spec"]["containers"]
        ],
    }
    return pod
