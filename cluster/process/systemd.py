"""
Report service state to systemd: READY=1 once serving, WATCHDOG=1 while it responds, STOPPING=1 on shutdown.

Every service calls `notify_ready` once. Without NOTIFY_SOCKET (when started manually) nothing is sent.
"""

import array
import asyncio
import logging
import os
import socket
import threading
from pathlib import Path

from cluster.clock import monotonic

log = logging.getLogger(__name__)

KEEP_ALIVES_PER_TIMEOUT = 4
FAILING = "failing: "
"""The status prefix of a service that is running but cannot do its work. `provision` checks for it."""
READY_FILE = "HANSE_READY_FILE"
"""The variable that names a file to create when ready. It is for a starter that exits, and so cannot keep a socket."""
READY = threading.Event()
"""Set once this process has reported readiness."""


def notify(state: str, *descriptors: int) -> bool:
    """Send one state, such as "READY=1" or "STATUS=…". Return whether NOTIFY_SOCKET is set."""
    address = os.environ.get("NOTIFY_SOCKET", "")
    if not address:
        return False
    if address.startswith("@"):  # an abstract socket
        address = "\0" + address[1:]
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as channel:
        rights = [(socket.SOL_SOCKET, socket.SCM_RIGHTS, array.array("i", descriptors))] if descriptors else []
        channel.sendmsg([state.encode()], rights, 0, address)
    return True


def notify_ready() -> bool:
    """
    Report readiness. If the unit sets WatchdogSec, also start sending keep-alives from the running event loop.

    A service without an event loop calls `Watchdog.keep_alive` from its own main loop.
    """
    READY.set()
    if path := os.environ.get(READY_FILE):
        Path(path).touch()
    _WATCHDOG.attach_to_running_loop()
    return notify("READY=1")


def watchdog_interval() -> float:
    """Return the seconds between keep-alives, or 0 if systemd expects none from this process."""
    timeout = os.environ.get("WATCHDOG_USEC", "")
    if not timeout.isdecimal() or os.environ.get("WATCHDOG_PID", str(os.getpid())) != str(os.getpid()):
        return 0.0
    return int(timeout) / 1e6 / KEEP_ALIVES_PER_TIMEOUT


class Watchdog:
    """Sends keep-alives from a service's main loop, so that systemd restarts the service if that loop is blocked."""

    def __init__(self) -> None:
        self._due = 0.0
        self._loop: asyncio.AbstractEventLoop | None = None

    def keep_alive(self) -> None:
        """Send a keep-alive if one is due."""
        if monotonic() >= self._due and (interval := watchdog_interval()):
            self._due = monotonic() + interval
            _send_keep_alive()

    def attach_to_running_loop(self) -> None:
        """Send keep-alives for as long as the running event loop does. Does nothing outside an event loop."""
        try:
            loop = asyncio.get_running_loop()
        except RuntimeError:
            return
        if loop is not self._loop and (interval := watchdog_interval()):
            self._loop = loop
            self._repeat(loop, interval)

    def _repeat(self, loop: asyncio.AbstractEventLoop, interval: float) -> None:
        loop.call_later(interval, self._repeat, loop, interval)
        _send_keep_alive()


def _send_keep_alive() -> None:
    try:
        notify("WATCHDOG=1")
    except OSError as error:
        log.warning("cannot send a watchdog keep-alive to systemd: %s", error)


_WATCHDOG = Watchdog()


_FAILURES: dict[str, str] = {}


def notify_failing(part: str, message: str) -> None:
    """Report why a part of the service is failing, or with an empty message that it works. The status lists all."""
    if _FAILURES.get(part, "") != message:
        _FAILURES[part] = message
        reasons = "; ".join(" ".join(reason.split())[:300] for reason in _FAILURES.values() if reason)
        notify(f"STATUS={FAILING}{reasons}" if reasons else "STATUS=")


def failure_reason(status: str) -> str:
    """Return the reason passed to `notify_failing`, or an empty string for any other status."""
    return status.removeprefix(FAILING) if status.startswith(FAILING) else ""


def notify_stopping() -> bool:
    return notify("STOPPING=1")


async def machine_is_stopping() -> bool:
    """Return whether systemd is shutting down or rebooting the machine, not only stopping this service."""
    try:
        process = await asyncio.create_subprocess_exec(
            "systemctl", "is-system-running", stdout=asyncio.subprocess.PIPE, stderr=asyncio.subprocess.DEVNULL
        )
    except OSError:
        return False
    response, _ = await process.communicate()
    return response.strip() == b"stopping"
