"""Workers copy the resource usage that worker 0 has scraped."""

import socket
from types import SimpleNamespace
from typing import Any

from cluster.apiserver.metrics_api.points import NodePoints, Point, Scrape
from cluster.apiserver.worker_processes import resource_usage
from cluster.apiserver.worker_processes.channel import Channel


async def test_a_copy_follows_changes_and_outlives_worker_0() -> None:
    async def fresh() -> None:
        """The test changes the points itself."""

    points = {"a": NodePoints(), "b": NodePoints()}
    answering, asking = Channel(), Channel()
    for channel, end in zip((answering, asking), socket.socketpair(), strict=True):
        await channel.open(end)
    first: Any = SimpleNamespace(index=0, register=answering.on_call.__setitem__)
    second: Any = SimpleNamespace(index=1, ask_first=asking.call)
    scraped: Any = SimpleNamespace(source=SimpleNamespace(points=points, fresh=fresh))
    copied: Any = SimpleNamespace()
    resource_usage.share(scraped, first)
    resource_usage.share(copied, second)

    await copied.source.fresh()
    assert copied.source.points["a"].node is None
    unchanged = copied.source.points["b"]
    for second_number in (1, 2):
        points["a"].add(Scrape(Point(second_number, second_number, 4096)), 15)
    await copied.source.fresh()
    assert copied.source.points["a"].node == (10**9, 4096, 2, 1)
    assert copied.source.points["b"] is unchanged
    del points["b"]
    await copied.source.fresh()
    assert list(copied.source.points) == ["a"]

    answering.close()
    await copied.source.fresh()
    assert list(copied.source.points) == ["a"]
