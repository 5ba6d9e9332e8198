"""What the steps of one DataOperation work with."""

import asyncio
import contextlib
from collections.abc import Awaitable, Callable, Collection, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from msgspec.structs import replace

from cluster.client.rest import ApiClient
from cluster.machinery.objects import Key, Object
from cluster.machinery.status_errors import Conflict, NotFound
from federation.api.records.operation import Operation, Stage, Status, operation_of
from federation.api.records.state import DataState, LockOwner, Part
from federation.api.resources import DATA_OPERATIONS
from federation.applications.decisions.evidence import Evidence
from federation.applications.operations.table import Outcome

POLL_SECONDS = 0.25
"""Seconds between reads of the caches while a step waits."""

Step = Callable[[], Awaitable[Outcome]]
"""If it raises an exception other than Refusal, the error is shown in the status and the step is repeated."""
OpenSteps = Callable[["Context"], contextlib.AbstractAsyncContextManager[Mapping[Stage, Step]]]
"""Provides the steps of one operation. They last until it ends or the controller manager stops."""


class Refusal(Exception):
    """The operation cannot continue. Equivalent to the event FAILED, in a stage that has it."""


class Superseded(BaseException):
    """The operation no longer exists, or another controller manager runs it. No step may handle this."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Environment:
    federation: ApiClient
    member: Callable[[str], ApiClient]
    """Returns the client of a member in either mode. Raises MemberError."""
    data: Callable[[Key], DataState | None]
    """Returns the state of a BackupSchedule's data, from the cache."""
    written: Callable[[Object], None]
    """Caches each new version of an operation, so that the controller's next decision uses its latest order."""
    decide: Callable[[Key], Awaitable[None]]
    """Lets the controller of a BackupSchedule's application carry out the orders, and returns when that is stored."""
    toleration: Callable[[Key], int]
    """Returns the seconds for which a BackupSchedule's policy tolerates an unreachable cluster."""
    evidence: Callable[[Key], Evidence]
    """Returns what is known about the application in the cluster that has a BackupSchedule's data."""
    directory: Path | None = None
    """Where a move may keep its repository."""


class Context:
    def __init__(self, environment: Environment, stored: Object) -> None:
        self.environment, self.federation, self.member = environment, environment.federation, environment.member
        self._operation = operation_of(stored)
        self.spec_changed = asyncio.Event()
        self._stored, self._writing = stored, asyncio.Lock()
        self._generation: int = stored["metadata"]["generation"]

    @property
    def operation(self) -> Operation:
        return self._operation

    @property
    def whole(self) -> "Context":
        """The context of the operation's own namespace, which writes the status of all."""
        return self

    def parts(self) -> list["Context"]:
        """Return a context for each namespace of the operation, its own first."""
        return [self, *(_PartContext(self, part) for part in self.operation.spec.group)]

    async def update_parts(self, change: Callable[[Operation], Status]) -> None:
        """Change the status of all namespaces in one write, so that a new leader finds all changed or none."""

        def changed(_: Status) -> Status:
            status = change(self.operation)
            for part in self.operation.parts()[1:]:
                status = status.with_part(part.namespace, change(part))
            return status

        await self.update(changed)

    def take_newer_spec(self, stored: Object) -> None:
        """Take the spec of a newer version. The status of a cached version may be outdated."""
        seen = operation_of(stored)
        if stored["metadata"]["generation"] > self._generation or seen.is_deleted > self.operation.is_deleted:
            self._generation = stored["metadata"]["generation"]
            self._operation = replace(seen, status=self.operation.status)
            self.spec_changed.set()

    async def save(self, **fields: Any) -> None:
        """Change fields of the status. Raises ApiError."""
        await self.update(lambda status: replace(status, **fields))

    async def order(self, **fields: Any) -> None:
        """Change fields of the order, and do not wait for the effect. Raises ApiError."""
        await self.update(lambda status: replace(status, order=replace(status.order, **fields)))

    async def update(self, change: Callable[[Status], Status]) -> None:
        """Write the status. If the response is lost or the caller is canceled, the next call finds the write."""
        async with self._writing:
            while (status := change(self.operation.status)) != self.operation.status:
                try:
                    body = {**self._stored, "status": status.as_json()}
                    self._adopt(await self.federation.update(DATA_OPERATIONS, body, subresource="status"))
                except (Conflict, NotFound):
                    await self._read()
                else:
                    return

    async def refresh(self) -> None:
        """Read the stored status, after a write whose result is not known. Raises ApiError."""
        async with self._writing:
            await self._read()

    async def _read(self) -> None:
        key, before = self.operation.key, self.operation.status
        try:
            stored = await self.federation.get(DATA_OPERATIONS, key.name, namespace=key.namespace)
        except NotFound as error:
            raise Superseded from error
        if stored["metadata"]["uid"] != self.operation.uid:
            raise Superseded
        self._adopt(stored)
        if (self.operation.status.stage, self.operation.status.result) != (before.stage, before.result):
            raise Superseded

    def _adopt(self, stored: Object) -> None:
        self.environment.written(stored)
        self.take_newer_spec(stored)
        self._stored, self._operation = stored, replace(self.operation, status=operation_of(stored).status)

    def data(self, schedule: str) -> DataState | None:
        return self.environment.data(Key(self.operation.namespace, schedule))

    async def cancel(self, owner: LockOwner) -> None:
        """Ask another operation on the same data to end."""
        patch = {"metadata": {"uid": owner.uid}, "spec": {"cancel": "Rollback"}}
        with contextlib.suppress(NotFound):
            await self.federation.patch(
                DATA_OPERATIONS, owner.name, patch, namespace=owner.namespace or self.operation.namespace
            )

    async def lock_data(self, schedules: Collection[str]) -> None:
        """
        Become the only operation on the data of these BackupSchedules, until it ends.

        Raises Refusal if another one is unfinished, or if `spec.replaces` does not name the current data.
        """
        await self.order(schedules=tuple(schedules))
        for schedule in schedules:
            await self.environment.decide(Key(self.operation.namespace, schedule))
            if (state := self.data(schedule)) is None or state.operation is None:
                raise Refusal(f"no policy names a BackupSchedule {schedule} in failover.data")
            if state.operation.uid != self.operation.uid:
                raise Refusal(f"DataOperation {state.operation.name} has not finished")
            if state.origin not in self.operation.spec.replaces:
                raise Refusal(f"spec.replaces does not name the current data of {schedule}, which is {state.origin}")


class _PartContext(Context):
    """What the steps in another namespace of a group work with. It has that namespace's share of the status."""

    def __init__(self, whole: Context, part: Part) -> None:
        self.environment, self.federation, self.member = whole.environment, whole.federation, whole.member
        self._whole, self._part = whole, part

    @property
    def operation(self) -> Operation:
        return self._whole.operation.view_for(self._part)

    @property
    def whole(self) -> Context:
        return self._whole

    async def update(self, change: Callable[[Status], Status]) -> None:
        await self._whole.update(lambda status: status.with_part(self._part.namespace, change(self.operation.status)))
