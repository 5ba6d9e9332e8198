"""
Batches the watch events of one event loop iteration into a single write per watcher.

The store delivers changes in bursts. Writing several events costs little more than writing one, and watchers of the
same objects share the joined data. With many watchers the flush itself is slow, so the next flush is delayed by as long
as the last one took, which makes batches larger. The delay is a few milliseconds under load and negligible otherwise.
"""

import asyncio
from typing import Protocol

from cluster.clock import monotonic
from cluster.store.watch_cache import Change

LONGEST_WAIT = 0.02
"""Seconds."""
FLUSH_BYTES = 16 << 20
"""The number of bytes after which a flush lets other requests run."""


class Stream(Protocol):
    out: list[bytes]

    def write(self, data: bytes) -> None: ...


class WatchBatcher:
    def __init__(self) -> None:
        self._streams: list[Stream] = []
        self._changes: list[Change] = []
        self._not_before = 0.0
        """The earliest loop time for the next flush."""

    def add(self, stream: Stream) -> None:
        """Schedule a flush of `stream.out`, which has just become non-empty."""
        if not self._streams:
            loop = asyncio.get_running_loop()
            if loop.time() < self._not_before:
                loop.call_at(self._not_before, self._flush, loop)
            else:
                loop.call_soon(self._flush, loop)
        self._streams.append(stream)

    def encoded(self, change: Change) -> None:
        """
        Clear the change's encoded frames after the flush. Keeping them would double the size of the watch history.
        """
        self._changes.append(change)

    def _flush(self, loop: asyncio.AbstractEventLoop) -> None:
        began = monotonic()
        streams, self._streams = self._streams, []
        changes, self._changes = self._changes, []
        joined: dict[tuple[int, ...], bytes] = {}
        written = 0
        for at, stream in enumerate(streams):
            if written > FLUSH_BYTES:
                for waiting in streams[at:]:
                    self.add(waiting)
                break
            out = stream.out
            if not out:
                continue  # already flushed by a direct write to the same stream
            stream.out = []
            if len(out) == 1:
                data = out[0]
            else:
                # No frames are created during a flush, so their ids are unique.
                key = tuple(map(id, out))
                data = joined.get(key) or joined.setdefault(key, b"".join(out))
            stream.write(data)
            written += len(data)
        for change in changes:
            change.frames.clear()
        self._not_before = loop.time() + min(monotonic() - began, LONGEST_WAIT)
