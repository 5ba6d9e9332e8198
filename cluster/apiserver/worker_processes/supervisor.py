"""
The supervisor: owns the port, starts the workers, replaces those that exit or stall, and reports to systemd.

It has no threads and no connection to etcd, so it can fork at any time.
"""

import asyncio
import logging
import os
import selectors
import signal
import socket
from functools import partial

from cluster.apiserver.accepting import CLOSED_BOOT_SECONDS, bind
from cluster.apiserver.flags.options import Options
from cluster.apiserver.worker_processes.child import Child, Main, State
from cluster.apiserver.worker_processes.dispatcher import Dispatcher
from cluster.apiserver.worker_processes.relay import Relay
from cluster.apiserver.worker_processes.worker import REPORT_SECONDS
from cluster.process import systemd
from cluster.waiting import backoff_delay

log = logging.getLogger(__name__)

MAX_RESTART_DELAY = 30.0
STALL_FACTOR = 6
"""The factor on the stall timeout while a worker loads its cache, or while no worker responds, as under overload."""


def run(options: Options, count: int, main: Main) -> int:
    """Run `count` workers until SIGTERM or SIGINT and return the exit code. Raises OSError if the port is taken."""

    async def supervise(listener: socket.socket) -> int:
        return await Supervisor(listener, count, main, options.worker_stall_timeout).run()

    with (
        bind((options.bind_address, options.secure_port)) as listener,
        # Unlike epoll, poll has no kernel state that forked workers would share.
        asyncio.Runner(loop_factory=lambda: asyncio.SelectorEventLoop(selectors.PollSelector())) as runner,
    ):
        return runner.run(supervise(listener))


class Supervisor:
    def __init__(self, listener: socket.socket, count: int, main: Main, stall_seconds: float) -> None:
        self._count = count
        self._main = main
        self._stall_seconds = stall_seconds
        self._port: int = listener.getsockname()[1]
        self._loop = asyncio.get_running_loop()
        self._children: dict[int, Child] = {}
        self._dispatcher = Dispatcher(listener, self._candidates)
        self._relay = Relay(self._children)
        self._due = {0: 0.0}
        """When to start each missing worker. Worker 0 starts alone: it creates the certificate or reports bad files."""
        self._failures = dict.fromkeys(range(count), 0)
        self._changed = asyncio.Event()
        self._started = self._stopping = self._failed = False

    async def run(self) -> int:
        for number in (signal.SIGTERM, signal.SIGINT):
            self._loop.add_signal_handler(number, self._stop)
        self._loop.add_signal_handler(signal.SIGCHLD, self._changed.set)
        self._loop.call_later(CLOSED_BOOT_SECONDS, self._open_port)
        next_tick = self._loop.time()
        while self._children or not self._stopping:
            self._changed.clear()
            for index in [index for index, due in self._due.items() if due <= self._loop.time()]:
                if not self._stopping:
                    await self._start(index)
            timer = self._loop.call_at(next_tick, self._changed.set)
            await self._changed.wait()
            timer.cancel()
            self._reap()
            if self._loop.time() >= next_tick:
                next_tick = self._loop.time() + REPORT_SECONDS
                self._find_stalled()
        return int(self._failed)

    def _candidates(self) -> list[Child]:
        """Return the workers that get new connections."""
        children = list(self._children.values())
        serving = [child for child in children if child.state in (State.LISTENING, State.READY) and not child.killed]
        if not self._started:
            # Wait for all workers, or the first would get every client that is reconnecting after a restart.
            return serving if len(serving) == self._count else []
        serving = [child for child in serving if child.state is State.READY] or serving
        return [child for child in serving if child.responsive] or serving

    # Starting.

    async def _start(self, index: int) -> None:
        del self._due[index]
        inherited = [*self._dispatcher.sockets, *(end for worker in self._children.values() for end in worker.sockets)]
        try:
            child = Child(index)
            child.start(self._main, self._count, self._port, inherited)
        except OSError as error:
            log.error("cannot start worker %d: %s", index, error)
            self._replace(index, was_ready=False)
            return
        log.info("started worker %d as process %d", index, child.pid)
        self._children[index] = child
        self._relay.add(child)
        child.channel.on_notice.update(
            report=child.reported,
            listening=partial(self._on_listening, child),
            ready=partial(self._on_ready, child),
            closed=partial(self._on_closed, child),
        )
        await child.channel.open(child.control)

    def _open_port(self) -> None:
        try:
            self._dispatcher.open()
        except OSError as error:  # another server began to listen first
            log.error("cannot listen on port %d: %s", self._port, error)
            self._failed = True
            self._stop()

    def _on_listening(self, child: Child) -> None:
        child.state = State.LISTENING
        if not self._started and child.index == 0:
            self._due = dict.fromkeys(range(1, self._count), 0.0)
            self._changed.set()

    def _on_ready(self, child: Child) -> None:
        child.state, child.was_ready = State.READY, True
        if self._started:
            child.channel.notify("started")
        elif not self._stopping and sum(sibling.was_ready for sibling in self._children.values()) == self._count:
            self._open_port()
            if self._failed:
                return
            self._started = True
            for worker in self._children.values():
                worker.channel.notify("started")
            systemd.notify_ready()

    # Failures.

    def _find_stalled(self) -> None:
        for child in self._children.values():
            child.silence += REPORT_SECONDS
        candidates = self._candidates()
        any_responds = self._stopping or any(worker.responsive for worker in self._children.values())
        for child in self._children.values():
            if self._started and child not in candidates:
                self._dispatcher.take_back(child)
            limit = self._stall_seconds * (1 if child.was_ready and any_responds else STALL_FACTOR)
            if 0 < limit < child.silence and not child.killed:
                log.error("worker %d has not responded for %.0f s, killing it", child.index, child.silence)
                child.kill()

    def _reap(self) -> None:
        for child in list(self._children.values()):
            pid, status = os.waitpid(child.pid, os.WNOHANG)
            if pid == 0:
                continue
            del self._children[child.index]
            self._on_closed(child)
            self._relay.remove(child)
            child.close()
            code = os.waitstatus_to_exitcode(status)
            if self._stopping and (code == 0 or not child.was_ready):
                continue
            outcome = f"was ended by signal {-code}" if code < 0 else f"exited with code {code}"
            log.error("worker %d (process %d) %s", child.index, pid, outcome)
            if self._stopping:
                self._failed = True
            else:
                self._replace(child.index, was_ready=child.was_ready)

    def _replace(self, index: int, *, was_ready: bool) -> None:
        """Schedule a new worker, or stop if the server cannot start."""
        if not self._started or not (was_ready or any(child.was_ready for child in self._children.values())):
            self._failed = True
            self._stop()
            return
        self._failures[index] = 0 if was_ready else self._failures[index] + 1
        self._due[index] = self._loop.time() + backoff_delay(self._failures[index], 1, MAX_RESTART_DELAY)

    # Stopping.

    def _stop(self) -> None:
        """Start the graceful shutdown of every worker. The port stays open during their shutdown delay."""
        if self._stopping:
            return
        self._stopping = True
        self._changed.set()
        systemd.notify_stopping()
        for child in self._children.values():
            if child.was_ready:
                child.channel.notify("stop")
            else:
                child.kill()

    def _on_closed(self, child: Child) -> None:
        child.state = State.CLOSED
        self._dispatcher.take_back(child)
        if self._stopping and not self._candidates():
            self._dispatcher.close()
