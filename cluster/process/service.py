"""
Run a service process: logging setup and shutdown on SIGTERM or SIGINT.

Used by services whose work is a single coroutine. The kubelet and the API servers have their own shutdown sequences.
"""

import asyncio
import contextlib
import logging
import signal
from collections.abc import Coroutine

from cluster.process import open_files
from cluster.process.logging_setup import log_to_stderr
from cluster.process.stopping import enforce_shutdown
from cluster.process.systemd import notify_stopping


def start_logging(verbosity: int) -> None:
    """Log to standard error. Verbosity 4 or higher enables debug messages, like upstream's `--v`."""
    log_to_stderr(logging.DEBUG if verbosity >= 4 else logging.INFO)
    logging.getLogger("aiohttp").setLevel(logging.WARNING)
    logging.getLogger("asyncio").setLevel(logging.WARNING)


def run_service(work: Coroutine[object, object, None]) -> None:
    """Run `work` to completion on uvloop. Its exceptions propagate."""
    import uvloop  # imported lazily to keep --help fast

    open_files.raise_limit()
    with asyncio.Runner(loop_factory=uvloop.new_event_loop) as runner:
        runner.run(work)


async def run_until_signal(work: Coroutine[object, object, None], name: str) -> None:
    """Run `work`, cancel it on the first signal, and wait for it to finish. Its exceptions propagate."""
    task, waiting = asyncio.create_task(work, name=name), asyncio.current_task()

    def stop() -> None:
        task.cancel()
        if waiting is not None:
            enforce_shutdown(waiting)

    for number in (signal.SIGTERM, signal.SIGINT):
        asyncio.get_running_loop().add_signal_handler(number, stop)
    with contextlib.suppress(asyncio.CancelledError):
        await task
    notify_stopping()
