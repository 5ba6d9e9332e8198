"""
Virtual time: an event loop whose clock, and the wall clock, jump to the next timer whenever it is idle.

For code whose only I/O is on loopback sockets within the process, and that reads the time through `cluster.clock`.
"""

import asyncio
import concurrent.futures
import datetime
import inspect
import selectors
import threading
import time
from collections.abc import Coroutine
from typing import Any
from unittest import mock

import msgspec
from cryptography import x509

from cluster.clock import utc_now
from cluster.machinery.timestamps import format_time


def _advancing(delay: float) -> float:
    """Let every positive delay advance the clock. Otherwise a wait for a rounding error would repeat forever."""
    return max(delay, 1e-6) if delay > 0 else delay


class _Leaping(selectors.DefaultSelector):
    """A selector that advances the clock instead of waiting."""

    def __init__(self) -> None:
        super().__init__()
        self.now = 0.0
        self.in_threads: set[asyncio.Future[Any]] = set()

    def select(self, timeout: float | None = None) -> Any:
        if self.in_threads and timeout != 0:
            return super().select(None)
        ready = super().select(0)
        if not ready and timeout is None:
            raise RuntimeError("deadlock: all tasks are waiting and no timer is scheduled")
        if not ready and timeout > 0:
            self.now += timeout
        return ready


class VirtualTimeLoop(asyncio.SelectorEventLoop):
    """Controls `time.time` and `time.monotonic` until it is closed."""

    def __init__(self, start: float | None = None) -> None:
        """`start` is the Unix time at which the wall clock starts. The default is the current time."""
        self._leaping = _Leaping()
        super().__init__(self._leaping)
        started = (start or time.time()) // 60 * 60.0  # a full minute, so that schedules fire at the same offsets
        self._clocks = mock.patch.multiple(time, time=lambda: started + self.time(), monotonic=self.time)
        self._clocks.start()
        timeout = asyncio.timeout
        self._timeouts = mock.patch.object(asyncio, "timeout", lambda delay: timeout(delay and _advancing(delay)))
        self._timeouts.start()

    def close(self) -> None:
        self._timeouts.stop()
        self._clocks.stop()
        super().close()

    def time(self) -> float:
        return self._leaping.now

    def call_later(self, delay: float, callback: Any, *args: Any, context: Any = None) -> asyncio.TimerHandle:
        return super().call_later(_advancing(delay), callback, *args, context=context)

    def stop_clock_until[T](self, future: "asyncio.Future[T]") -> "asyncio.Future[T]":
        """Let no virtual time pass until another thread has completed the future. Return the future."""
        self._leaping.in_threads.add(future)
        future.add_done_callback(self._leaping.in_threads.discard)
        return future

    def run_in_executor(self, executor: Any, func: Any, *args: Any) -> Any:
        """Work in a thread takes no virtual time. A thread pool of its own only computes, so the loop can block."""
        if executor is None:
            return self.stop_clock_until(super().run_in_executor(executor, func, *args))
        future = executor.submit(func, *args)
        concurrent.futures.wait([future])
        return asyncio.wrap_future(future, loop=self)

    async def shutdown_default_executor(self, *timeout: float) -> None:
        await self.stop_clock_until(self.create_task(super().shutdown_default_executor(*timeout)))


class ThreadedTimeLoop(VirtualTimeLoop):
    """Also controls `time.sleep` in the threads that it starts. The clock runs only while all of them sleep."""

    def __init__(self, start: float | None = None) -> None:
        super().__init__(start)
        self._own, self._real_sleep = threading.local(), time.sleep
        self._sleeps = mock.patch.object(time, "sleep", self._sleep)
        self._sleeps.start()

    def close(self) -> None:
        self._sleeps.stop()
        super().close()

    def run_in_executor(self, executor: Any, func: Any, *args: Any) -> Any:
        """Each call gets its own thread, because one that waits for a sleeping thread would stop the clock."""
        done: concurrent.futures.Future[Any] = concurrent.futures.Future()
        future = self.stop_clock_until(asyncio.wrap_future(done, loop=self))

        def work() -> None:
            self._own.future = future
            try:
                done.set_result(func(*args))
            except BaseException as error:
                done.set_exception(error)

        done.set_running_or_notify_cancel()
        threading.Thread(target=work, daemon=True).start()
        return future

    def _sleep(self, seconds: float) -> None:
        if (future := getattr(self._own, "future", None)) is None:
            self._real_sleep(seconds)
            return
        awake = threading.Event()

        def wake() -> None:
            if not future.done():
                self._leaping.in_threads.add(future)
            awake.set()

        def rest() -> None:
            self._leaping.in_threads.discard(future)
            self.call_later(seconds, wake)

        self.call_soon_threadsafe(rest)
        awake.wait()


class _VirtualDatetime(datetime.datetime):
    @classmethod
    def now(cls, tz: datetime.tzinfo | None = None) -> "_VirtualDatetime":
        return cls.fromtimestamp(time.time(), tz)


def _bind_cryptography_to_real_datetime() -> None:
    """cryptography keeps the class that it first finds as `datetime.datetime`, and rejects dates of any other."""
    builder = x509.RevokedCertificateBuilder(1, datetime.datetime(2000, 1, 1, tzinfo=datetime.UTC))
    assert builder.build().revocation_date_utc.year == 2000


def _bind_structs_to_real_datetime(base: type = msgspec.Struct) -> None:
    """Python evaluates annotations at their first use, and msgspec decodes a time only into the real class."""
    for struct in type.__subclasses__(base):
        inspect.get_annotations(struct)
        _bind_structs_to_real_datetime(struct)


def run[T](
    main: Coroutine[Any, Any, T], start: float | None = None, loop: type[VirtualTimeLoop] = VirtualTimeLoop
) -> T:
    """`start` is the Unix time at which the wall clock starts. The default is the current time."""
    _bind_cryptography_to_real_datetime()
    _bind_structs_to_real_datetime()
    with (
        asyncio.Runner(loop_factory=lambda: loop(start)) as runner,
        mock.patch.object(datetime, "datetime", _VirtualDatetime),
    ):
        return runner.run(main)


def stamp() -> str:
    """Return the current time in the API's format."""
    return format_time(utc_now())
