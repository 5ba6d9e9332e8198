"""Accepts connections and passes each to the worker that has the fewest. The worker does the TLS handshake."""

import asyncio
import logging
import socket
from collections import deque
from collections.abc import Callable, Sequence

from cluster.apiserver.accepting import BACKLOG
from cluster.apiserver.worker_processes.child import Child

log = logging.getLogger(__name__)

_BATCH = 64
"""The number of connections to accept before the supervisor reads the workers' reports again."""
_RETRY_SECONDS = 0.02


class Dispatcher:
    def __init__(self, listener: socket.socket, candidates: Callable[[], Sequence[Child]]) -> None:
        """`candidates` returns the workers that can take a connection now."""
        self._listener = listener
        self._candidates = candidates
        self._loop = asyncio.get_running_loop()
        self._waiting: deque[socket.socket] = deque()
        self._last = -1
        """The index of the worker that got the last connection. Workers with equal loads take turns."""
        self._retry: asyncio.TimerHandle | None = None
        self._closed = False
        self._failing = False
        self._opened = False

    def open(self) -> None:
        """Accept connections, unless the port was already opened or closed. Raises OSError."""
        if not self._opened and not self._closed:
            self._listener.listen(BACKLOG)
            self._opened = True
            self._loop.add_reader(self._listener, self._dispatch)
            log.info("serving on %s:%d", *self._listener.getsockname()[:2])

    @property
    def sockets(self) -> list[socket.socket]:
        return [self._listener, *self._waiting]

    def take_back(self, child: Child) -> None:
        """Give the connections that a worker has not yet received to the others."""
        self._waiting.extend(child.take_back())
        if self._closed:
            self.close()
        elif self._waiting:
            self._pause()

    def close(self) -> None:
        if not self._closed:
            self._closed = True
            self._loop.remove_reader(self._listener)
            self._listener.close()
        if self._retry is not None:
            self._retry.cancel()
        while self._waiting:
            self._waiting.pop().close()

    def _dispatch(self) -> None:
        try:
            for _ in range(_BATCH):
                if not self._waiting:
                    self._waiting.append(self._listener.accept()[0])
                if not self._pass_to_worker(self._waiting[0]):
                    break
                self._waiting.popleft()
                self._failing = False
        except (BlockingIOError, ConnectionAbortedError):
            return
        except OSError as error:
            if not self._failing:
                log.warning("cannot pass connections to the workers, will retry: %s", error)
            self._failing = True
            self._pause()
        if self._waiting:
            self._pause()

    def _pass_to_worker(self, connection: socket.socket) -> bool:
        for child in sorted(
            self._candidates(),
            key=lambda candidate: (candidate.connections, candidate.index <= self._last, candidate.index),
        ):
            if child.give(connection):
                self._last = child.index
                return True
        return False

    def _pause(self) -> None:
        """Leave new connections in the kernel's backlog until the waiting ones have a worker."""
        if self._retry is None:
            self._loop.remove_reader(self._listener)
            self._retry = self._loop.call_later(_RETRY_SECONDS, self._resume)

    def _resume(self) -> None:
        self._retry = None
        self._loop.add_reader(self._listener, self._dispatch)
        self._dispatch()
