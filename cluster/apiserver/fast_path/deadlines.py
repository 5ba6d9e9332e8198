"""A shared timer for tasks with the same timeout. A timer per task would cost more than some of the tasks."""

import asyncio


class Deadlines:
    """Cancels tasks that exceed the timeout. `expired` distinguishes this from other cancellations."""

    def __init__(self, seconds: float) -> None:
        self._seconds = seconds
        self._due: dict[asyncio.Task[None], float] = {}
        """In start order, which is also deadline order."""
        self._late: set[asyncio.Task[None]] = set()
        self._timer: asyncio.TimerHandle | None = None

    def begin(self, task: asyncio.Task[None]) -> None:
        loop = task.get_loop()
        self._due[task] = loop.time() + self._seconds
        if self._timer is None:
            self._timer = loop.call_later(self._seconds, self._cancel_overdue, loop)

    def end(self, task: asyncio.Task[None]) -> None:
        self._due.pop(task, None)
        self._late.discard(task)

    def expired(self, task: asyncio.Task[None]) -> bool:
        """Return whether the task was cancelled for its timeout, and clear that state."""
        late = task in self._late
        self._late.discard(task)
        return late

    def _cancel_overdue(self, loop: asyncio.AbstractEventLoop) -> None:
        now = loop.time()
        while self._due:
            task, due = next(iter(self._due.items()))
            if due > now:
                self._timer = loop.call_at(due, self._cancel_overdue, loop)
                return
            del self._due[task]
            self._late.add(task)
            task.cancel()
        self._timer = None
