"""A worker process as the supervisor sees it, and the fork that creates it."""

import ctypes
import enum
import gc
import os
import signal
import socket
import sys
import traceback
from collections.abc import Callable, Iterable
from typing import NoReturn

from cluster.apiserver.worker_processes.channel import Channel
from cluster.apiserver.worker_processes.worker import REPORT_SECONDS, Assignment

_PR_SET_PDEATHSIG = 1
_UNRESPONSIVE_SECONDS = 3 * REPORT_SECONDS

Main = Callable[[Assignment], int]
"""Runs a worker and returns its exit code."""


class State(enum.Enum):
    STARTING = enum.auto()
    LISTENING = enum.auto()
    """It serves requests, but is still loading its watch cache."""
    READY = enum.auto()
    CLOSED = enum.auto()
    """It takes no more connections."""


class Child:
    def __init__(self, index: int) -> None:
        self.index = index
        self.pid = 0
        self.state = State.STARTING
        self.was_ready = False
        self.killed = False
        self.channel = Channel()
        self.silence = 0.0
        """Seconds since the last report, counted in the supervisor's ticks so that its own pauses do not count."""
        self.control, self._their_control = socket.socketpair()
        # The supervisor keeps both ends, so that it can take back connections that the worker has not received.
        self._outbox, self._inbox = socket.socketpair(type=socket.SOCK_SEQPACKET | socket.SOCK_NONBLOCK)
        self._sent = self._received = self._open = 0

    @property
    def responsive(self) -> bool:
        return self.silence < _UNRESPONSIVE_SECONDS and not self.killed

    @property
    def connections(self) -> int:
        return self._open + self._sent - self._received

    @property
    def sockets(self) -> tuple[socket.socket, ...]:
        return self.control, self._outbox, self._inbox

    def reported(self, received: int, still_open: int) -> None:
        self.silence, self._received, self._open = 0.0, received, still_open

    def give(self, connection: socket.socket) -> bool:
        """Pass a connection to the worker. Return False if its queue is full."""
        try:
            socket.send_fds(self._outbox, [b"c"], [connection.fileno()])
        except BlockingIOError:
            return False
        connection.close()
        self._sent += 1
        return True

    def take_back(self) -> list[socket.socket]:
        """Return the connections in the worker's queue. The kernel gives each one to only one of the two readers."""
        taken: list[socket.socket] = []
        while True:
            try:
                descriptors = socket.recv_fds(self._inbox, 1, 1)[1]
            except BlockingIOError:
                return taken
            self._sent -= 1
            taken += [socket.socket(fileno=descriptor) for descriptor in descriptors]

    def start(self, main: Main, count: int, port: int, inherited: Iterable[socket.socket]) -> None:
        """Fork the worker, which closes the supervisor's `inherited` sockets. Raises OSError."""
        supervisor = os.getpid()
        with self._their_control:
            self.pid = os.fork()
            if self.pid == 0:
                assignment = Assignment(self.index, count, port, self._their_control, self._inbox)
                _run(main, assignment, supervisor, [*inherited, self.control, self._outbox])

    def kill(self) -> None:
        self.killed = True
        os.kill(self.pid, signal.SIGKILL)

    def close(self) -> None:
        self.state = State.CLOSED
        self.channel.close()
        self._outbox.close()
        self._inbox.close()


def _run(main: Main, assignment: Assignment, supervisor: int, inherited: Iterable[socket.socket]) -> NoReturn:
    """Run the worker in the forked process, without ever returning to the supervisor's code."""
    code = 1
    try:
        signal.set_wakeup_fd(-1)
        signal.signal(signal.SIGCHLD, signal.SIG_DFL)
        # systemd and terminals signal the whole group. The supervisor decides when a worker stops.
        for number in (signal.SIGTERM, signal.SIGINT):
            signal.signal(number, lambda *_: None)
        gc.freeze()  # the supervisor's objects must not be finalized here
        for handle in inherited:
            handle.close()
        ctypes.CDLL(None).prctl(_PR_SET_PDEATHSIG, int(signal.SIGKILL), 0, 0, 0)
        if os.getppid() == supervisor:
            code = main(assignment)
        sys.stdout.flush()
    except BaseException:
        traceback.print_exc()
    finally:
        os._exit(code)
