"""
Polling helpers for tests.

A timeout only limits how long a failing test waits, so timeouts are generous: a busy machine must not fail a test.
"""

import asyncio
import inspect
import time
from collections.abc import Callable
from typing import Any

from cluster.machinery.status_errors import NotFound
from cluster.process.stopping import task_location

TIMEOUT = 50.0
"""Default timeout in seconds. It is below pytest's limit of 60 s for a test, so a failure names what was awaited."""

Errors = tuple[type[Exception], ...]


def eventually(condition: Callable[[], Any], what: str = "the condition", timeout: float = TIMEOUT) -> Any:
    """
    Call `condition` until it returns a true value, and return that value. Use `until` in a coroutine.

    Raises:
        AssertionError: The timeout expired.
    """
    __tracebackhide__ = True
    started = time.monotonic()
    while True:
        called = time.monotonic()
        result = condition()
        if inspect.isawaitable(result):
            raise TypeError("eventually() cannot await the condition; use `await until()`")
        if result:
            return result
        now = time.monotonic()
        if now - started > timeout:
            raise _timed_out(what, timeout, repr(result))
        # Poll less often during a long wait, and when the condition is expensive, as a run of kubectl is.
        time.sleep(min(0.5, max(0.05, (now - started) / 20, now - called)))


async def until(
    condition: Callable[[], Any],
    what: str = "the condition",
    timeout: float = TIMEOUT,  # noqa: ASYNC109
    *,
    interval: float | None = None,
    ignore: Errors = (),
) -> Any:
    """
    Call `condition`, which may be a coroutine function, until it returns a true value, and return that value.

    Args:
        interval: Seconds between calls. By default it grows from 10 ms to 50 ms.
        ignore: Exceptions that mean that the condition is not met yet.

    Raises:
        AssertionError: The timeout expired.
        TimeoutError: A single call of `condition` took longer than the timeout.
    """
    __tracebackhide__ = True
    started = time.monotonic()
    while True:
        try:
            if result := await _call(condition, timeout):
                return result
            last = repr(result)
        except ignore as error:
            last = f"{type(error).__name__}: {error}"
        elapsed = time.monotonic() - started
        if elapsed > timeout:
            raise _timed_out(what, timeout, last)
        await asyncio.sleep(min(0.05, max(0.01, elapsed / 10)) if interval is None else interval)


async def until_passes(check: Callable[[], Any], what: str, timeout: float = TIMEOUT) -> Any:  # noqa: ASYNC109
    """Wait as `until` does, and also retry after a failed assertion, a missing key or a missing API object."""
    __tracebackhide__ = True
    return await until(check, what, timeout, ignore=(AssertionError, KeyError, NotFound))


async def until_equal(query: Callable[[], Any], expected: Any, timeout: float = TIMEOUT) -> None:  # noqa: ASYNC109
    """Wait as `until` does for `query` to return `expected`. A failure shows the last value."""
    __tracebackhide__ = True

    async def is_equal() -> bool:
        if (actual := await _call(query, timeout)) != expected:
            raise _Differs(repr(actual))
        return True

    await until(is_equal, repr(expected), timeout, ignore=(_Differs,))


async def cancel_and_wait(task: "asyncio.Task[Any]", timeout: float = TIMEOUT) -> None:  # noqa: ASYNC109
    """
    Cancel a task, wait until it ends, and raise its error if it had already failed.

    A timeout shows where the tasks that ignored a cancellation are waiting.
    """
    __tracebackhide__ = True
    if not task.cancel() and not task.cancelled():
        task.result()
    if (await asyncio.wait([task], timeout=timeout))[1]:
        stuck = [f"{other.get_name()} at {task_location(other)}" for other in asyncio.all_tasks() if other.cancelling()]
        raise _timed_out(f"{task.get_name()} to stop", timeout, "; ".join(stuck))


class _Differs(Exception):
    """The query returned another value than the expected one."""


async def _call(function: Callable[[], Any], seconds: float) -> Any:
    result = function()
    if not inspect.isawaitable(result):
        return result
    async with asyncio.timeout(seconds):
        return await result


def _timed_out(what: str, timeout: float, last: str) -> AssertionError:
    return AssertionError(f"timed out after {timeout:g} s waiting for: {what}; last result: {last[:2000]}")
