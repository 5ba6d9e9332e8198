"""The log shipper with a million lines, constant rotation and ten kills, and with a long receiver outage."""

import asyncio
import collections
import contextlib
import sys
from collections.abc import AsyncIterator, Iterable
from pathlib import Path

import pytest
from aiohttp import web

from cluster.log_shipper.pod_logs import HELD
from tests.fakes.log_writer import LogWriter
from tests.log_shipper_process import start_log_shipper

LINES, KILLS = 1_000_000, 10


class Receiver:
    """Counts how often each line number was received."""

    def __init__(self) -> None:
        self.got: collections.Counter[bytes] = collections.Counter()
        self.dead = False

    async def take(self, request: web.Request) -> web.Response:
        body = await request.read()
        if self.dead:
            return web.Response(status=503)
        self.got.update(line.partition(b'"message":"line ')[2].partition(b'"')[0] for line in body.splitlines())
        return web.Response()


@pytest.fixture
async def receiver() -> AsyncIterator[tuple[Receiver, int]]:
    collector, app = Receiver(), web.Application(client_max_size=2**30)
    app.router.add_post("/logs", collector.take)
    runner = web.AppRunner(app)
    await runner.setup()
    await web.TCPSite(runner, "127.0.0.1", 0).start()
    yield collector, runner.addresses[0][1]
    await runner.cleanup()


def inodes(paths: Iterable[Path]) -> set[int]:
    numbers = set()
    for path in paths:
        with contextlib.suppress(FileNotFoundError):  # deleted in the meantime
            numbers.add(path.stat().st_ino)
    return numbers


async def rotate(writer: LogWriter) -> None:
    """Rotate the log and wait for the shipper to open the new file. The kubelet rotates at most every 10 s."""
    writer.rotate()
    root = writer.folder.parents[1]
    for _ in range(3000):
        if inodes(writer.folder.iterdir()) <= inodes((root / HELD).glob("*/*/*")):
            return
        await asyncio.sleep(0.2)
    pytest.fail("the shipper does not look for files")


async def quiet(receiver: Receiver) -> None:
    """Wait until the receiver has been idle for a while."""
    seen = -1
    while seen != receiver.got.total():
        seen = receiver.got.total()
        await asyncio.sleep(40)


@pytest.mark.timeout(3600)
async def test_a_million_lines_over_rotations_and_kills(receiver: tuple[Receiver, int], tmp_path: Path) -> None:
    collector, port = receiver
    writer, process = LogWriter(tmp_path / "pods", kept=4), await start_log_shipper(tmp_path, port)
    for number in range(1000):
        writer.write(LINES // 1000)
        if number % 20 == 19:
            await rotate(writer)
        if number % (1000 // KILLS) == 50:
            process.kill()
            await process.wait()
            process = await start_log_shipper(tmp_path, port)
    await quiet(collector)
    process.terminate()
    assert await process.wait() == 0
    twice = collector.got.total() - len(collector.got)
    sys.stderr.write(f"\n{LINES} lines, {LINES - len(collector.got)} missing, {twice} sent twice\n")
    assert len(collector.got) == LINES
    assert twice <= LINES // 100


@pytest.mark.timeout(3600)
@pytest.mark.parametrize(("megabytes", "loses"), [(200, False), (600, True)])
async def test_long_receiver_outage(
    receiver: tuple[Receiver, int], tmp_path: Path, megabytes: int, loses: bool, capfd: pytest.CaptureFixture[str]
) -> None:
    collector, port = receiver
    collector.dead = True
    writer, process = LogWriter(tmp_path / "pods", kept=4), await start_log_shipper(tmp_path, port)
    for _ in range(megabytes // 10):
        writer.write(160_000)  # 10 MB
        await rotate(writer)
    collector.dead = False
    await quiet(collector)
    process.terminate()
    await process.wait()
    message = [
        line for line in capfd.readouterr().err.splitlines() if "lines because the receiver fell too far behind" in line
    ]
    lost = sum(int(line.partition(": ")[2].split()[1]) for line in message)
    assert (lost > 0) == loses
    assert writer.lines == len(collector.got) + lost
