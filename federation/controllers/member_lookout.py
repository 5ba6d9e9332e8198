"""
Watches the members while this controller manager is not the leader.

A lost site can take a member and the leader with it. Without this, the member's toleration would start only after the
election and the new leader's own probes.
"""

import asyncio
import contextlib
from collections.abc import AsyncIterator

from cluster.client.rest import ApiClient
from cluster.process.supervision import restart_on_error
from federation.controllers.watch_members import ClusterStatusController


class MemberLookout:
    def __init__(self) -> None:
        self._members: ClusterStatusController | None = None
        self._task: asyncio.Task[None] | None = None

    @contextlib.asynccontextmanager
    async def watching(self, client: ApiClient) -> AsyncIterator[None]:
        async def watch() -> None:
            self._members = ClusterStatusController(client, is_leader=False)
            await self._members.run()

        self._task = asyncio.create_task(restart_on_error("the members' lookout", watch))
        try:
            yield
        finally:
            await self.hand_over()

    async def hand_over(self) -> dict[str, float]:
        """Stop watching, and return since when each lost member has been Unreachable, on the monotonic clock."""
        if self._task is not None:
            self._task.cancel()
            await asyncio.wait([self._task])
        return self._members.outages() if self._members else {}
