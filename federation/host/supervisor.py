"""
`python -m federation.host.supervisor FOLDER`: restarts the services of a federation on this host when they exit.

A service should run for as long as its PID file exists. The supervisor is not the services' parent, so they keep
running while it is replaced. Commands stop it before they start or stop a service. It also renews their certificate.
"""

import contextlib
import logging
import os
import signal
import sys
import time
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

from cluster.clock import monotonic, utc_now
from cluster.pki.renew_on_host import renew_due
from cluster.waiting import backoff_delay
from federation.host.processes import Processes, Service, installed_code

log = logging.getLogger("federation.supervisor")

SUPERVISOR = "supervisor"
POLL_SECONDS = 0.5
FIRST_DELAY, LAST_DELAY = 1.0, 30.0
"""Seconds between two starts of a service. The delay doubles while the service keeps failing."""
STABLE_SECONDS = 60.0
RENEWAL_CHECK_SECONDS = 3600.0


@dataclass(slots=True)
class Backoff:
    """Limits how often one service is restarted."""

    started: float = float("-inf")
    starts: int = 0
    """The starts since the service last ran for long."""

    def is_due(self, now: float) -> bool:
        return now >= self.started + backoff_delay(self.starts, FIRST_DELAY, LAST_DELAY)

    def record_start(self, now: float) -> None:
        was_stable = now - self.started >= STABLE_SECONDS
        self.started, self.starts = now, 1 if was_stable else self.starts + 1


def supervisor_of(processes: Processes) -> Service:
    return Service(SUPERVISOR, (sys.executable, "-P", "-m", "federation.host.supervisor", str(processes.folder)))


def supervise(processes: Processes) -> None:
    """Run until terminated, or until no service is left."""
    backoffs: dict[str, Backoff] = {}
    next_renewal_check = monotonic()
    while services := [service for service in processes.recorded() if service.name != SUPERVISOR]:
        if monotonic() >= next_renewal_check:
            next_renewal_check = monotonic() + RENEWAL_CHECK_SECONDS
            _renew_certificate(processes.folder.with_name("pki"))
        for service in services:
            backoff = backoffs.setdefault(service.name, Backoff())
            if processes.running(service.name) is None and backoff.is_due(monotonic()):
                backoff.record_start(monotonic())
                _restart(processes, service)
        time.sleep(POLL_SECONDS)
        with contextlib.suppress(ChildProcessError):
            os.waitpid(-1, os.WNOHANG)  # a restarted service is a child


def _renew_certificate(pki: Path) -> None:
    """The services reload the files themselves. There is no other host to compare the clock with."""
    with _termination_deferred():
        _, errors = renew_due(pki, utc_now(), lambda _: "")
    for error in errors:
        log.error("%s", error)


def _restart(processes: Processes, service: Service) -> None:
    log.warning("restarting %s, whose last output was: %s", service.name, processes.last_log_line(service.name))
    installed_code.cache_clear()
    try:
        with _termination_deferred():
            processes.start(service)
    except OSError as error:
        log.error("cannot start %s: %s", service.name, error)


@contextlib.contextmanager
def _termination_deferred() -> Iterator[None]:
    """Delay SIGTERM until the end of the block, so that no service is left without a PID file."""
    received: list[int] = []
    previous = signal.signal(signal.SIGTERM, lambda number, _: received.append(number))
    try:
        yield
    finally:
        signal.signal(signal.SIGTERM, previous)
        if received:
            signal.raise_signal(signal.SIGTERM)


if __name__ == "__main__":
    logging.basicConfig(format="%(asctime)s %(levelname)s %(message)s")
    supervise(Processes(Path(sys.argv[1])))
