"""
Force a process to exit when graceful shutdown hangs.

A task can lose its cancellation to a simultaneous error, and a thread can block forever. systemd would wait 90 seconds
and not report the cause.
"""

import asyncio
import faulthandler
import inspect
import logging
from typing import Any

log = logging.getLogger(__name__)

GRACE_PERIOD = 10.0
"""Seconds allowed for graceful shutdown. A master needs 5 to hand over the API's virtual IP."""
CANCEL_INTERVAL = 2.0
FORCED_EXIT_DELAY = 10.0
"""Additional seconds until the process dumps its threads' stacks and exits."""


def enforce_shutdown(waiting: "asyncio.Task[Any]", *, grace_period: float = GRACE_PERIOD) -> None:
    """
    Schedule forced shutdown and return immediately. Call this after cancelling all work.

    Args:
        waiting: The task that waits for the work to finish. It is not cancelled.
        grace_period: Seconds allowed for graceful shutdown.
    """
    loop = waiting.get_loop()

    def cancel_again() -> None:
        for task in asyncio.all_tasks(loop) - {waiting}:
            log.warning(
                "task still running after shutdown was requested: %s at %s", task.get_name(), task_location(task)
            )
            task.cancel()
        loop.call_later(CANCEL_INTERVAL, cancel_again)

    loop.call_later(grace_period, cancel_again)
    faulthandler.dump_traceback_later(grace_period + FORCED_EXIT_DELAY, exit=True)


def task_location(task: "asyncio.Task[Any]") -> str:
    """Return where a task is suspended, innermost coroutine first: "file.py:12, called at main.py:3"."""
    places = []
    coroutine: Any = task.get_coro()
    while inspect.iscoroutine(coroutine) and coroutine.cr_frame is not None:
        places.append(f"{coroutine.cr_frame.f_code.co_filename}:{coroutine.cr_frame.f_lineno}")
        coroutine = coroutine.cr_await
    return ", called at ".join(reversed(places)) or "an unknown location"
