"""Checks the federation's list of problems: each lasting outage has one, and each one ends after the repair."""

import asyncio
import contextlib
from collections.abc import Callable

from cluster.client.rest import ApiClient
from cluster.clock import unix_time
from cluster.machinery.status_errors import ApiError
from cluster.notifications.listing import ProblemList, read_problems
from cluster.problems import Severity
from tests.federations.simulated.generator.story import Story

READ_SECONDS = 10
LASTING_SECONDS = 90
_OPERATIONS = {"DataRecovering"}
"""An operation that runs is no emergency, but it says why the application is stopped."""
_AFTER_REPAIR = {"NoReceiver", "DeletionKept", "DeletionExpires", "BucketKeyShared", "Failover"}
"""These are true after a repair too. They end with time, or describe the installation."""


class Problems:
    """`is_serving` says whether the application runs. Run `observe` in a task."""

    def __init__(self, api: ApiClient, story: Story, is_serving: Callable[[], bool]) -> None:
        self._api, self._story, self._is_serving = api, story, is_serving
        self._listed = ProblemList([], "It was not read.")
        self._excused_at = unix_time()

    async def observe(self) -> None:
        story = self._story
        while True:
            for _ in range(READ_SECONDS):
                await asyncio.sleep(1)
                if self._is_serving() or story.is_deleted or not story.has_federation:
                    self._excused_at = unix_time()
            with contextlib.suppress(ApiError, TimeoutError):
                async with asyncio.timeout(READ_SECONDS):
                    await self._read()

    async def _read(self) -> None:
        before, self._listed = self._listed, await read_problems(self._api)
        reasons = sorted({each.reason for each in self._listed.problems} - {"NoReceiver"})
        if {each.reason for each in before.problems} - {"NoReceiver"} != set(reasons):
            self._story.tell(f"  problems: {', '.join(reasons) or 'none'}")
        is_named = any(
            each.severity is Severity.CRITICAL or each.reason in _OPERATIONS for each in self._listed.problems
        )
        if is_named and not self._listed.unknown:
            self._excused_at = unix_time()
        is_lasting = unix_time() - self._excused_at > LASTING_SECONDS
        self._story.expect(not is_lasting, f"the application is down, and no problem says so. {self._listed.unknown}")

    def remaining(self, true_causes: set[str]) -> list[str]:
        """Return the problems that a repair should have ended, except these causes, reasons and `REASON/OCCURRENCE`."""
        lasting = _AFTER_REPAIR | true_causes
        left = (
            each
            for each in self._listed.problems
            if lasting.isdisjoint((each.reason, each.cause, f"{each.reason}/{each.occurrence}"))
        )
        return [*filter(None, [self._listed.unknown]), *(f"{each.reason}: {each.message}" for each in left)]
