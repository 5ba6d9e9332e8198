"""Tests that the events of one loop iteration reach each watcher in a single write."""

import asyncio

from cluster.apiserver.reads.watch_batches import WatchBatcher
from cluster.store.encoding import Entry
from cluster.store.watch_cache import ADDED, Change


class FakeStream:
    def __init__(self, batcher: WatchBatcher) -> None:
        self.batcher = batcher
        self.out: list[bytes] = []
        self.written: list[bytes] = []

    def send(self, frame: bytes) -> None:
        self.out.append(frame)
        if len(self.out) == 1:
            self.batcher.add(self)

    def write(self, data: bytes) -> None:
        self.written.append(data)


async def test_events_of_one_iteration_are_joined_once_and_written_once() -> None:
    batcher = WatchBatcher()
    first, second, third = FakeStream(batcher), FakeStream(batcher), FakeStream(batcher)
    frames = [b"one ", b"two "]
    for frame in frames:
        first.send(frame)
        second.send(frame)
    third.send(frames[1])
    await asyncio.sleep(0.05)
    assert first.written == second.written == [b"one two "]
    assert first.written[0] is second.written[0]
    assert third.written == [b"two "]
    first.send(b"three")
    await asyncio.sleep(0.05)
    assert first.written == [b"one two ", b"three"]


async def test_frames_are_released_after_the_flush() -> None:
    batcher = WatchBatcher()
    entry = Entry(b'{"kind":"A","apiVersion":"v1","metadata":{"name":"a"}}', 3)
    change = Change(ADDED, entry, None)
    change.frames["form"] = b"frame"
    batcher.encoded(change)
    FakeStream(batcher).send(b"frame")
    await asyncio.sleep(0.05)
    assert not change.frames
