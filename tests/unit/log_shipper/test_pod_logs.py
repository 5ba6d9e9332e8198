"""Logs that are rotated and deleted while they are read, and a shipper that is killed: no line is lost."""

import os
import random
from collections.abc import Iterator
from pathlib import Path
from typing import ClassVar

import pytest

from cluster.log_shipper.lines import Joiner, Message, Point
from cluster.log_shipper.pod_logs import HELD, SETTLED, ContainerLog, PodLogs
from tests.fakes.log_writer import LogWriter


class Reader:
    """Simulates one shipper process and a receiver that stores everything."""

    running: ClassVar[list["Reader"]] = []

    def __init__(self, root: Path, saved: dict[str, Point] | None = None, **limits: float) -> None:
        self.logs = PodLogs(root, saved=saved, **limits)  # type: ignore[arg-type]
        self.in_flight: list[tuple[ContainerLog, Message]] = []
        self.got: list[str] = []
        self.lost = 0
        self.running.append(self)

    def kill(self) -> None:
        """Close the open files, as the end of the process would."""
        self.running.remove(self)
        for known in self.logs.logs.values():
            for file in known.files:
                os.close(file.descriptor)

    def scan(self, now: float) -> None:
        self.lost += sum(batch.lines for batch in self.logs.scan(now))

    def read(self, now: float) -> None:
        for known in self.logs.unread(now):
            known.joiner = known.joiner or Joiner()
            self.in_flight += [(known, message) for message in self.logs.read(known, now)]

    def arrive(self) -> None:
        for known, message in self.in_flight:
            self.got.append(message.text.decode())
            known.in_flight.remove(message.start)
        self.in_flight = []

    def all(self, now: float) -> float:
        """Read until nothing new arrives, and return the simulated time."""
        quiet = 0
        while quiet < 4:
            before = len(self.got), {name: known.at for name, known in self.logs.logs.items()}
            self.scan(now)
            self.read(now)
            self.arrive()
            now += SETTLED
            after = len(self.got), {name: known.at for name, known in self.logs.logs.items()}
            quiet = quiet + 1 if before == after else 0
        return now

    def saved(self) -> dict[str, Point]:
        return {name: known.safe() for name, known in self.logs.logs.items()}


@pytest.fixture(autouse=True)
def _ends() -> Iterator[None]:
    yield
    for reader in list(Reader.running):
        reader.kill()


def lines(first: int, last: int) -> list[str]:
    return [f"line {number}" for number in range(first, last)]


def held(root: Path) -> list[Path]:
    return [path for path in (root / HELD).rglob("*") if path.is_file()]


def test_lines_stay_in_order_across_rotations(tmp_path: Path) -> None:
    writer = LogWriter(tmp_path)
    for _ in range(3):
        writer.write(10)
        writer.rotate()
    writer.write(1)
    reader = Reader(tmp_path)
    reader.all(1.0)
    assert reader.got == lines(0, 31)


def test_unread_deleted_file_is_sent_then_released(tmp_path: Path) -> None:
    writer, reader = LogWriter(tmp_path, kept=1), Reader(tmp_path)
    for number in range(6):
        writer.write(10)
        reader.logs.scan(1.0 + number)
        writer.rotate()
    reader.logs.scan(10.0)
    writer.remove()
    reader.all(10.0)
    assert reader.got == lines(0, 60)
    assert not reader.logs.logs
    assert not held(tmp_path)


def test_incomplete_line_waits_for_newline(tmp_path: Path) -> None:
    writer, reader = LogWriter(tmp_path), Reader(tmp_path)
    with writer.log.open("a") as file:
        file.write("2026-12-22T06:00:00.0Z stdout F ha")
        file.flush()
        reader.all(1.0)
        assert reader.got == []
        file.write("lf\n")
    reader.all(900.0)
    assert reader.got == ["half"]


def test_oldest_lines_beyond_limit_are_dropped_and_counted(tmp_path: Path) -> None:
    writer, reader = LogWriter(tmp_path, kept=1), Reader(tmp_path, limit=2000, min_free=0.0)
    for number in range(20):
        writer.write(10)
        reader.scan(1.0 + number)
        writer.rotate()
    reader.all(100.0)
    assert reader.lost == 150
    assert reader.got == lines(150, 200)


def test_retained_files_are_dropped_when_disk_is_full(tmp_path: Path) -> None:
    writer, reader = LogWriter(tmp_path, kept=1), Reader(tmp_path, min_free=1.1)
    for number in range(5):
        writer.write(10)
        reader.scan(1.0 + number)
        writer.rotate()
    reader.all(10.0)
    assert reader.lost == 40
    assert reader.got == lines(40, 50)


@pytest.mark.parametrize("seed", range(15))
def test_kill_at_any_point_loses_nothing(tmp_path: Path, seed: int) -> None:
    """The saved positions are from some time before the kill, and lines in flight may or may not have arrived."""
    chance, now = random.Random(seed), 1.0
    writer, reader = LogWriter(tmp_path, kept=2), Reader(tmp_path)
    saved: dict[str, Point] = {}
    got: set[str] = set()
    reader.logs.scan(now)
    for _ in range(300):
        now += chance.choice([0.1, 1.0, SETTLED])
        match chance.randrange(9):
            case 0 | 1:
                writer.write(chance.randrange(20), chance.choice(["stdout", "stderr"]))
            case 2:
                writer.rotate()
                reader.logs.scan(now)  # the shipper scans ten times as often as the writer rotates
            case 3:
                reader.logs.scan(now)
            case 4 | 5:
                reader.read(now)
            case 6:
                reader.arrive()
            case 7:
                saved = reader.saved()
            case 8:
                got |= set(reader.got)
                reader.kill()
                reader = Reader(tmp_path, saved)
                reader.logs.scan(now)
    reader.all(now)
    assert not set(lines(0, writer.lines)) - got - set(reader.got)
    writer.remove()
    reader.all(now + 1000)
    assert not held(tmp_path)


def test_restart_resends_only_undelivered_lines(tmp_path: Path) -> None:
    writer, reader = LogWriter(tmp_path), Reader(tmp_path)
    writer.write(10)
    now = reader.all(1.0)
    writer.rotate()
    writer.write(5)
    reader.logs.scan(now)
    again = Reader(tmp_path, reader.saved())
    again.all(now)
    assert again.got == lines(10, 15)


def test_other_directories_are_ignored(tmp_path: Path) -> None:
    (tmp_path / "lost+found").mkdir()
    (tmp_path / "a_b_c" / "main").mkdir(parents=True)
    (tmp_path / "a_b_c" / "main" / "notes.txt").write_text("x")
    os.symlink("/etc/passwd", tmp_path / "a_b_c" / "main" / "1.log")
    reader = Reader(tmp_path)
    reader.all(1.0)
    assert not reader.logs.logs
