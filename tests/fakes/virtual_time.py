"""
Virtual time: an event loop whose clock, and the wall clock, jump to the next timer whenever it is idle.

For code that does no I/O and calls `datetime.datetime.now` and `time` through their modules.
"""

import asyncio
import concurrent.futures
import datetime
import selectors
import time
from collections.abc import Coroutine
from typing import Any, TypeVar
from unittest import mock

from cluster.machinery.timestamps import format_time

T = TypeVar("T")


class _Leaping(selectors.SelectSelector):
    """A selector that advances the clock instead of waiting."""

    now = 0.0

    def select(self, timeout: float | None = None) -> Any:
        ready = super().select(0)
        if not ready and timeout is None:
            raise RuntimeError("deadlock: all tasks are waiting and no timer is scheduled")
        if not ready and timeout > 0:
            self.now += timeout
        return ready


class VirtualTimeLoop(asyncio.SelectorEventLoop):
    def __init__(self) -> None:
        self._leaping = _Leaping()
        super().__init__(self._leaping)

    def time(self) -> float:
        return self._leaping.now

    def run_in_executor(self, executor: Any, func: Any, *args: Any) -> Any:
        """Work in a thread pool of its own is pure computation, which takes no virtual time."""
        if executor is None:
            return super().run_in_executor(executor, func, *args)
        future = executor.submit(func, *args)
        concurrent.futures.wait([future])
        return asyncio.wrap_future(future, loop=self)


class _VirtualDatetime(datetime.datetime):
    @classmethod
    def now(cls, tz: datetime.tzinfo | None = None) -> "_VirtualDatetime":
        return cls.fromtimestamp(time.time(), tz)


def run(main: Coroutine[Any, Any, T], start: float | None = None) -> T:
    """`start` is the Unix time at which the wall clock starts. The default is the current time."""
    started = (start or time.time()) // 60 * 60.0  # a full minute, so that schedules fire at the same offsets
    with asyncio.Runner(loop_factory=VirtualTimeLoop) as runner:
        clock = runner.get_loop().time

        def time_of_day() -> float:
            return started + clock()

        with (
            mock.patch.object(time, "time", time_of_day),
            mock.patch.object(time, "monotonic", clock),
            mock.patch.object(datetime, "datetime", _VirtualDatetime),
        ):
            return runner.run(main)


def stamp() -> str:
    """Return the current time in the API's format."""
    return format_time(datetime.datetime.now(datetime.UTC))
