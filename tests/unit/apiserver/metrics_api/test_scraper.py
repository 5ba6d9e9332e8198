"""Tests over loopback connections that one unresponsive or faulty node does not affect the others."""

import asyncio
import contextlib
from collections.abc import Mapping
from pathlib import Path

import pytest

from cluster.apiserver.metrics_api import scraper
from cluster.apiserver.metrics_api.scraper import Scraper, has_kubelet
from tests.fakes.kubelet_metrics import Addresses, FakeKubelet, where
from tests.waiting import TIMEOUT


async def test_unresponsive_nodes_do_not_affect_other_nodes(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(scraper, "PERIOD_SECONDS", 0.05)
    monkeypatch.setattr(scraper, "NODE_SECONDS", 1.0)
    hung = asyncio.Event()

    async def hang(_: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        hung.set()
        await asyncio.sleep(0)
        opened.append(writer)

    async def cores() -> Mapping[tuple[str, str, str], float]:
        return {("default", "web", "main"): 0.5}

    opened: list[asyncio.StreamWriter] = []
    kubelet = FakeKubelet(cores)
    server = await asyncio.start_server(hang, "127.0.0.1", 0)
    async with server, kubelet.running(tmp_path):
        ports = {"well": kubelet.port, "silent": server.sockets[0].getsockname()[1]}
        nodes = [{"metadata": {"name": name}, "status": where(1)} for name in ("lost", "silent", "well")]
        running_scraper = Scraper(Addresses(ports), lambda: nodes)
        running = asyncio.ensure_future(running_scraper.run())
        try:
            async with asyncio.timeout(TIMEOUT):
                await hung.wait()
                while "well" not in running_scraper.points or running_scraper.points["well"].node is None:
                    await running_scraper.fresh()
                    await asyncio.sleep(0.05)
            assert running_scraper.points["silent"].node is None
            assert running_scraper.points["lost"].node is None
            assert running_scraper.points["well"].pods["default", "web"]["main"].cpu > 0
        finally:
            running.cancel()
            with contextlib.suppress(asyncio.CancelledError):
                await running
            for writer in opened:
                writer.close()


def test_node_without_a_kubelet_is_not_scraped() -> None:
    assert has_kubelet({"status": where(10250)})
    assert not has_kubelet({"status": {"addresses": [{"type": "Hostname", "address": "node-1"}]}})
