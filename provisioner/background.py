"""Run blocking work that can be abandoned when its caller is cancelled."""

import asyncio
import contextvars
import threading
from collections.abc import Callable
from typing import TypeVar

ResultT = TypeVar("ResultT")


async def in_background(work: Callable[[], ResultT]) -> ResultT:
    """
    Like `asyncio.to_thread`, but neither a cancelled caller nor process exit waits for the thread.

    Use it for work that leaves no partial state, such as building the bundle, which can take minutes.
    """
    loop = asyncio.get_running_loop()
    ended: asyncio.Future[ResultT] = loop.create_future()

    def deliver(result: ResultT | None, error: BaseException | None) -> None:
        if ended.done():
            return  # it was cancelled
        if error is not None:
            ended.set_exception(error)
        else:
            ended.set_result(result)  # type: ignore[arg-type]  # None is a valid result

    def run() -> None:
        result, error = None, None
        try:
            result = work()
        except BaseException as raised:
            error = raised
        if not loop.is_closed():
            loop.call_soon_threadsafe(deliver, result, error)

    threading.Thread(target=contextvars.copy_context().run, args=(run,), name="background", daemon=True).start()
    return await ended
