"""Benchmark a node's log shipper at 5,000 lines per second: resource usage and lost lines."""

import asyncio
import tempfile
import time
from pathlib import Path

from aiohttp import web

from tests.bench.figures import Figures, process_cpu_seconds, resident_memory
from tests.fakes.log_writer import LogWriter
from tests.log_shipper_process import start_log_shipper

LINES = 5000  # per second
STEP = 0.1  # seconds


def measure(figures: Figures) -> None:
    asyncio.run(_measure(figures, 60 if figures.full else 20))


async def _measure(figures: Figures, seconds: int) -> None:
    got = 0

    async def take(request: web.Request) -> web.Response:
        nonlocal got
        got += len((await request.read()).splitlines())
        return web.Response()

    app = web.Application(client_max_size=2**30)
    app.router.add_post("/logs", take)
    runner = web.AppRunner(app)
    await runner.setup()
    await web.TCPSite(runner, "127.0.0.1", 0).start()
    with tempfile.TemporaryDirectory() as temporary:
        folder = Path(temporary)
        writer = LogWriter(folder / "pods", kept=4)
        shipper = await start_log_shipper(folder, runner.addresses[0][1])
        writer.write(LINES)
        while got < LINES:  # noqa: ASYNC110  (waits for the shipper to start)
            await asyncio.sleep(STEP)
        used, began, most = process_cpu_seconds(shipper.pid), time.monotonic(), 0.0
        for number in range(1, round(seconds / STEP) + 1):
            writer.write(round(LINES * STEP))
            most = max(most, resident_memory(shipper.pid))
            await asyncio.sleep(max(0.0, began + number * STEP - time.monotonic()))
        while got < writer.lines and time.monotonic() - began < 3 * seconds:  # noqa: ASYNC110  (polls another process)
            await asyncio.sleep(STEP)
        share = (process_cpu_seconds(shipper.pid) - used) / seconds
        shipper.terminate()
        await shipper.wait()
    await runner.cleanup()
    name = f"log shipper at {LINES} lines/s"
    figures.add(f"{name}, CPU", 100 * share, "% of a core")
    figures.add(f"{name}, memory", most, "MiB")
    figures.add(f"{name}, missing of {writer.lines}", writer.lines - got, "lines")
