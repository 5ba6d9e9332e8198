"""Watches of custom resources that need webhook conversion. Events wait for their conversion and stay in order."""

import asyncio
import logging
from collections import deque
from collections.abc import Sequence
from itertools import islice
from typing import Any

from cluster.apiserver.custom_resources.kind import CustomKind
from cluster.apiserver.reads.selection import everything
from cluster.apiserver.reads.watch import WatchStream
from cluster.machinery.status_errors import ApiError, Gone, InternalError
from cluster.store.encoding import Entry
from cluster.store.watch_cache import DELETED, Change

log = logging.getLogger(__name__)

_WAITING_LIMIT = 10_000
"""The number of changes that can wait for a slow webhook. A watch that falls further behind must restart."""
_BATCH_SIZE = 100


class ConvertingStream(WatchStream):
    def __init__(self, kind: Any, *rest: Any) -> None:
        super().__init__(kind, *rest)
        self._waiting: deque[Change] = deque()
        self._work: asyncio.Task[None] | None = None

    def deliver(self, change: Change) -> None:
        if self._pending is not None or (self._namespace and change.entry.namespace != self._namespace):
            super().deliver(change)
            return
        if change.revision <= self.from_revision or self.done.is_set():
            return
        self._waiting.append(change)
        if len(self._waiting) > _WAITING_LIMIT:
            self._fail(Gone(f"too old resource version: {self.from_revision} ({change.revision})"))
        elif self._work is None or self._work.done():
            self._work = asyncio.create_task(self._convert(), name="converted-watch")

    def bookmark(self, revision: int) -> None:
        # Earlier events may still be pending, and a client that resumed from this bookmark would miss them.
        if not self._waiting:
            super().bookmark(revision)

    async def write_state(self, entries: list[Entry]) -> None:
        try:
            converted = await self._convert_entries(entries)
        except ApiError as error:
            self._fail(error)
            return
        await super().write_state([entry for entry in converted if self._matches(entry)])

    def write_initial_end(self, revision: int) -> None:
        if not self.done.is_set():
            super().write_initial_end(revision)

    async def leave(self) -> None:
        if self._work is not None:
            self._work.cancel()
            await asyncio.wait([self._work])

    async def _convert(self) -> None:
        while self._waiting and not self.done.is_set():
            changes = list(islice(self._waiting, _BATCH_SIZE))
            try:
                ready = await self._convert_changes(changes)
            except ApiError as error:
                self._fail(error)
                return
            except Exception:
                log.exception("closing a watch of %s: cannot convert its events", self._kind.place)
                self._fail(InternalError("Internal error occurred: the events cannot be converted"))
                return
            for change in ready:
                self._waiting.popleft()
                super().deliver(change)

    async def _convert_changes(self, changes: list[Change]) -> list[Change]:
        """Return the changes with their objects converted to the watched version."""
        wanted: list[Entry] = []
        for change in changes:
            if change.type != DELETED:
                wanted.append(change.entry)
            if change.old is not None and (change.type == DELETED or self._matches is not everything):
                wanted.append(change.old)
        converted = dict(zip(wanted, await self._convert_entries(wanted), strict=True))
        ready = []
        for change in changes:
            old = converted.get(change.old) if change.old is not None else None
            if change.type == DELETED and old is not None:
                entry = old.at_revision(change.revision)
            else:
                entry = converted[change.entry]
            ready.append(Change(change.type, entry, old))
        return ready

    async def _convert_entries(self, entries: Sequence[Entry]) -> list[Entry]:
        kind = self._kind
        if isinstance(kind, CustomKind) and kind.converter is not None:
            return await kind.converter.entries_serialized(entries, kind.resource.api_version)
        return list(entries)

    def _fail(self, error: ApiError) -> None:
        self.write_error(error.status)
        self.end()
