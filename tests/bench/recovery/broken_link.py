"""Benchmark a first copy of HANSE_COPY_GB gigabytes, by default 2, over a link of 100 Mbit/s that breaks every 20 s."""

import asyncio
import os
import tempfile
import time
from pathlib import Path

from cluster.data.copies.instant.relay import Relay
from tests.bench.figures import Figures
from tests.bench.local_cluster import HOME
from tests.copies.links import linked
from tests.copies.sites import running_site, sh

BYTES_PER_SECOND, BREAK_SECONDS = 12_500_000, 20


def measure(figures: Figures) -> None:
    with tempfile.TemporaryDirectory(dir=os.environ.get("HANSE_TEST_HOME", HOME.parent)) as folder:
        asyncio.run(_copy(figures, Path(folder), int(float(os.environ.get("HANSE_COPY_GB", "2")) * 1e9)))


async def _copy(figures: Figures, folder: Path, size: int) -> None:
    disk, claim = ("btrfs", f"{3 * size // 2**20 + 400}M"), size * 11 // 10
    async with running_site(folder / "east", disk=disk) as east, running_site(folder / "west", disk=disk) as west:
        await west.make("data", claim)
        sh(f"head -c {size} /dev/urandom > file", await east.make("data", claim))
        await east.take(["data"], "first")
        began = time.monotonic()
        async with linked(west, BREAK_SECONDS * BYTES_PER_SECOND, BYTES_PER_SECOND) as (target, link):
            await Relay(east, target).send("data", "data", "first")
        figures.add("first copy over a broken link", time.monotonic() - began, "s")
        figures.add("breaks", link.breaks, "")
        figures.add("bytes sent / size", link.sent / size, "")
        assert sh("cksum file", west.files("data", "first")) == sh("cksum file", east.files("data"))
