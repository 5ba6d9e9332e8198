"""
How far a phase has come: its hosts, the bytes that it has transferred, and what it is waiting for.

`Progress.phase` sets the current phase, and tasks and threads started in it inherit that. The code that fans out to
hosts, transfers data or polls therefore reports to the right phase without being given one.
"""

import contextlib
import contextvars
import threading
from collections.abc import Iterable, Iterator
from dataclasses import dataclass

from cluster.clock import monotonic
from cluster.wording import pluralize

_MAX_NAMED_HOSTS = 3


@dataclass(slots=True)
class HostWork:
    """A phase's work on one host. The times are from `monotonic`."""

    began: float
    ended: float
    pending: int = 0
    """The number of operations that have not finished."""
    error: str = ""

    @property
    def is_done(self) -> bool:
        return not self.pending and not self.error


class PhaseStatus:
    """Any thread may use it."""

    def __init__(self, title: str) -> None:
        self.title = title
        self.began = monotonic()
        self.ended: float | None = None
        self.has_failed = False
        self.transferred = 0
        """Bytes sent to hosts or received from them."""
        self.waiting_for = ""
        self._hosts: dict[str, HostWork] = {}
        self._lock = threading.Lock()

    @property
    def seconds(self) -> float:
        return (monotonic() if self.ended is None else self.ended) - self.began

    @property
    def hosts(self) -> dict[str, HostWork]:
        with self._lock:
            return dict(self._hosts)

    def expect(self, hosts: Iterable[str]) -> None:
        """Announce one operation for each name. A host is done when `finish` was called for all its operations."""
        for host in hosts:
            self._update(host, 1)

    def finish(self, host: str, error: str = "") -> None:
        self._update(host, -1, error)

    def touch(self, host: str) -> None:
        """Record that something happened on a host."""
        self._update(host, 0)

    @contextlib.contextmanager
    def operation(self, host: str) -> Iterator[None]:
        """Run an operation that `expect` has announced. If it fails, the host is not done until another succeeds."""
        try:
            yield
        except BaseException as error:
            self.finish(host, str(error) or "not finished")
            raise
        self.finish(host)

    @contextlib.contextmanager
    def waiting(self, reason: str) -> Iterator[None]:
        """Show a reason during a block that may take long."""
        self.waiting_for = reason
        try:
            yield
        finally:
            self.waiting_for = ""

    def add_bytes(self, count: int) -> None:
        with self._lock:
            self.transferred += count

    def details(self) -> list[str]:
        """Return phrases such as `2 of 3 hosts done` and `120.0 MB transferred`."""
        hosts, phrases = self.hosts, []
        pending = [name for name, work in hosts.items() if work.pending]
        done = sum(work.is_done for work in hosts.values())
        if done < len(hosts):
            phrases.append(f"{done} of {pluralize(len(hosts), 'host')} done")
        elif hosts:
            phrases.append(pluralize(len(hosts), "host"))
        phrases += transfer_phrases(self.transferred)
        if self.ended is None and self.waiting_for:
            phrases.append(f"waiting: {self.waiting_for}")
        elif self.ended is None and done and 0 < len(pending) <= _MAX_NAMED_HOSTS:
            phrases.append(f"waiting for {', '.join(pending)}")
        return phrases

    def _update(self, host: str, pending: int, error: str = "") -> None:
        if not host:
            return
        with self._lock:
            now = monotonic()
            work = self._hosts.setdefault(host, HostWork(now, now))
            work.ended, work.pending = now, work.pending + pending
            if pending < 0:
                work.error = error


def transfer_phrases(count: int) -> list[str]:
    """Describe a number of bytes, unless it is too small to matter."""
    return [f"{count / 1e6:.1f} MB transferred"] if count >= 1e5 else []


_CURRENT: contextvars.ContextVar[PhaseStatus] = contextvars.ContextVar("phase")


def current_phase() -> PhaseStatus:
    """Return the status of the innermost phase. Outside a phase, return one that is never shown."""
    return _CURRENT.get(None) or PhaseStatus("")


@contextlib.contextmanager
def in_phase(status: PhaseStatus) -> Iterator[None]:
    token = _CURRENT.set(status)
    try:
        yield
    except BaseException:
        status.has_failed = True
        raise
    finally:
        status.ended = monotonic()
        _CURRENT.reset(token)
