"""Watchdog keep-alives for systemd, and the restart of failed background loops."""

import asyncio
import importlib.util
import os
import socket
import sys
import threading
import uuid
from collections.abc import Iterator

import pytest

from cluster.process import slow_start
from cluster.process.supervision import restart_on_error
from cluster.process.systemd import Watchdog, notify_ready


@pytest.fixture
def systemd(monkeypatch: pytest.MonkeyPatch) -> Iterator[socket.socket]:
    name = uuid.uuid4().hex
    monkeypatch.setenv("NOTIFY_SOCKET", f"@{name}")
    monkeypatch.delenv("WATCHDOG_USEC", raising=False)
    monkeypatch.delenv("WATCHDOG_PID", raising=False)
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as listener:
        listener.bind(f"\0{name}")
        listener.setblocking(False)
        yield listener


async def test_ready_service_sends_keep_alives_from_its_loop(systemd, monkeypatch) -> None:
    monkeypatch.setenv("WATCHDOG_USEC", "200000")
    notify_ready()
    received = [await asyncio.get_running_loop().sock_recv(systemd, 100) for _ in range(4)]
    assert sorted(received) == [b"READY=1", *[b"WATCHDOG=1"] * 3]


@pytest.mark.parametrize("variables", [{}, {"WATCHDOG_USEC": "200000", "WATCHDOG_PID": str(os.getpid() + 1)}])
async def test_no_keep_alive_unless_systemd_expects_it(systemd, monkeypatch, variables) -> None:
    for name, value in variables.items():
        monkeypatch.setenv(name, value)
    notify_ready()
    Watchdog().keep_alive()
    assert systemd.recv(100) == b"READY=1"
    with pytest.raises(BlockingIOError):
        systemd.recv(100)


def test_busy_main_loop_sends_one_keep_alive_per_interval(systemd, monkeypatch) -> None:
    monkeypatch.setenv("WATCHDOG_USEC", str(3600 * 10**6))
    watchdog = Watchdog()
    for _ in range(3):
        watchdog.keep_alive()
    assert systemd.recv(100) == b"WATCHDOG=1"
    with pytest.raises(BlockingIOError):
        systemd.recv(100)


async def test_failed_loop_is_logged_and_restarted(caplog: pytest.LogCaptureFixture) -> None:
    errors = [RecursionError("too deep"), KeyError("spec")]

    async def work() -> None:
        if errors:
            raise errors.pop()

    await restart_on_error("cleanup", work, delay=0)
    assert not errors
    assert "too deep" in caplog.text


def test_slow_imports_extend_the_start_timeout_until_the_service_is_ready(systemd, monkeypatch) -> None:
    def import_at(seconds: float) -> None:
        now[0] = seconds
        assert importlib.util.find_spec("missing_module") is None

    now = [0.0]
    monkeypatch.setattr(slow_start, "monotonic", lambda: now[0])
    monkeypatch.setattr(slow_start.systemd, "READY", threading.Event())
    monkeypatch.setattr(sys, "meta_path", list(sys.meta_path))
    slow_start.report_start_progress()
    for seconds in (1, 6, 7, 50, 500):
        import_at(seconds)
    notify_ready()
    import_at(600)

    extensions = [b"EXTEND_TIMEOUT_USEC=%d000000" % seconds for seconds in (120, 500, 1200)]
    assert [systemd.recv(100) for _ in range(4)] == [*extensions, b"READY=1"]
    with pytest.raises(BlockingIOError):
        systemd.recv(100)
