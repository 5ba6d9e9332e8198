"""What the steps of one Move share: its clusters, and its record in the operation's status."""

import asyncio
import contextlib
from collections.abc import Callable
from typing import Any

from msgspec.structs import replace

from cluster.clock import utc_now
from cluster.machinery.objects import Key, Object
from cluster.machinery.status_errors import NotFound
from cluster.machinery.timestamps import parse_time
from federation.api.kinds import SYSTEM_NAMESPACE
from federation.api.records.move_request import request_of, settings_of
from federation.api.resources import CLUSTERS
from federation.applications.members.site import Site
from federation.applications.operations.context import Context
from federation.applications.operations.moves.record import MoveRecord, decode_record
from federation.membership.isolation.holds import outage_start
from federation.placement.members import member_of
from federation.placement.waits import SLOW_MEMBER_SECONDS

_LOG_LINES = 50
_SLOW_SOURCE_SECONDS = 10
"""Replaces SLOW_MEMBER_SECONDS for the cluster with protected data, whose failover waits for the move to end."""


class MoveState:
    """Every method raises ApiError."""

    def __init__(self, context: Context) -> None:
        self.context = context
        self.request, self.settings = request_of(context.operation), settings_of(context.operation)
        self.is_tenant = context.operation.key.namespace != SYSTEM_NAMESPACE
        """Only administrators can create an operation in the federation's own namespace."""
        self.seconds = self.settings.timeout_seconds
        self.source, self.target = (
            Site(name, self.request.namespace, context.member) for name in (self.request.source, self.request.target)
        )

    @property
    def record(self) -> MoveRecord:
        """Raises Refused before the move is planned."""
        return decode_record(self.context.operation.status.move or {}, self.context.operation.title)

    async def update(self, **fields: Any) -> None:
        await self._change(lambda record: replace(record, **fields))

    async def report(self, *lines: str) -> None:
        """Add lines to the log, which the command prints."""
        await self._change(
            lambda record: replace(record, log=(*record.log, *lines)[-_LOG_LINES:], logged=record.logged + len(lines))
        )

    async def record_source_check(self, *, is_running: bool) -> None:
        """Record whether the source runs again. A repeated stage finds it stopped, so an earlier finding stays."""
        await self.context.update(
            lambda status: replace(status, has_source_restarted=status.has_source_restarted or is_running)
        )

    async def _change(self, change: Callable[[MoveRecord], MoveRecord]) -> None:
        await self.context.update(lambda status: replace(status, move=change(self.record).encode()))

    async def cluster(self, site: Site) -> Object | None:
        with contextlib.suppress(NotFound):
            return await self.context.federation.get(CLUSTERS, site.name)
        return None

    async def is_reachable(self, site: Site) -> bool:
        """Return whether the cluster responds. If it does not, wait for that for as long as the move tolerates it."""
        return not await self.wait_for(site)

    async def wait_for(self, site: Site) -> str:
        """Wait until the cluster responds, and return "", or until the move gives it up, and return why."""
        while (cluster := await self.cluster(site)) is None or not member_of(cluster).reachable:
            if cluster is None or not (since := outage_start(cluster)):
                return f"{site.name} is {'not a member' if cluster is None else member_of(cluster).phase.lower()}"
            if (utc_now() - parse_time(since)).total_seconds() >= self.silence_timeout(site):
                return f"{site.name} has not responded since {since}"
            await asyncio.sleep(1)
        return ""

    def silence_timeout(self, site: Site) -> int:
        """Return the seconds for which the move waits for a cluster that does not respond."""
        environment = self.context.environment
        schedules = [Key(self.request.namespace, name) for name in self.record.templates.schedules]
        tolerations = [environment.toleration(key) for key in schedules if environment.data(key) is not None]
        delays_failover = tolerations and site is self.source and not self.record.has_handed_over
        return max((_SLOW_SOURCE_SECONDS if delays_failover else SLOW_MEMBER_SECONDS, *tolerations))
