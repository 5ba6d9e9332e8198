"""Run tasks with dependencies, starting each as soon as its dependencies are done."""

import asyncio
from collections.abc import Awaitable, Callable, Collection, Mapping
from typing import TypeVar

PartT = TypeVar("PartT")


async def in_order(after: Mapping[PartT, Collection[PartT]], action: Callable[[PartT], Awaitable[None]]) -> None:
    """
    Run all parts. The first failure cancels the running ones and starts no others.

    Args:
        after: Each part and its dependencies.
        action: Runs one part.

    Raises the error from `action`, or an ExceptionGroup if several parts failed.
    """
    done = {part: asyncio.Event() for part in after}

    async def one(part: PartT) -> None:
        for earlier in after[part]:
            await done[earlier].wait()
        await action(part)
        done[part].set()

    try:
        async with asyncio.TaskGroup() as tasks:
            for part in after:
                tasks.create_task(one(part))
    except BaseExceptionGroup as group:
        if len(group.exceptions) == 1:
            error = group.exceptions[0]
            raise error from error.__cause__
        raise
