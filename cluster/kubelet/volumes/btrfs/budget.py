"""What a stream may write: no more than its volume's limit, and nothing that other volumes have reserved."""

import asyncio
from collections.abc import Awaitable, Callable

from cluster.kubelet.volumes.btrfs import expendable, subvolumes, trees
from cluster.kubelet.volumes.btrfs.receiver import CREDIT
from cluster.kubelet.volumes.btrfs.store import Store
from cluster.kubelet.volumes.volume import VolumeError

_SYNC_BYTES = 256 * 2**20

Room = Callable[[int], Awaitable[int]]
"""Takes what the volume's copies hold, and measures how many more bytes the stream may write."""


class Budget:
    def __init__(self, store: Store, volume: str, room: Room, limit: int, size: int, base: str) -> None:
        """`size` is that of the volume, and `base` the copy that the stream needs."""
        self._size, self._base = size, base
        self._bound: int | None = None
        self._store, self._volume, self._room, self._limit = store, volume, room, limit
        self._in_copies = self._spent = self._synced = self._resumed = 0
        self._is_measured = False

    @property
    def used(self) -> int:
        """At least what the volume's received copies hold, with the new one."""
        return self._in_copies + self._spent

    async def begin(self, with_checkpoint: int) -> None:
        """`with_checkpoint` is what the copies held with the part of the stream that has already arrived."""
        copies = await asyncio.to_thread(self._store.copies, self._volume)
        received = next((each.received_bytes for each in reversed(copies) if each.received_bytes), 0)
        self._in_copies, self._resumed = received, max(0, with_checkpoint - received)
        self._spent = self._synced = self._resumed
        self._bound = await asyncio.to_thread(expendable.bound_of, self._store, self._volume, self._size)

    async def grant(self, spent: int) -> None:
        """Raise VolumeError unless a receiver that has written `spent` bytes may continue."""
        self._spent = spent = self._resumed + spent
        if self._bound is not None and self.used > self._bound:
            await asyncio.to_thread(self._trim, self._bound)
        if self.used > self._limit and not self._is_measured:  # later streams replace what earlier ones wrote
            self._in_copies, self._is_measured = await asyncio.to_thread(self._measure_copies), True
        if self.used > self._limit:
            raise VolumeError("it is much larger than the claim requests, so expand the claim")
        room = await self._room(self.used)
        # Btrfs counts only data that is on disk, and other streams may be running too.
        if spent - self._synced + CREDIT > min(room // (2 + self._store.transfers), _SYNC_BYTES):
            await asyncio.to_thread(subvolumes.sync, self._store.pool.path)
            room, self._synced = await self._room(self.used), spent
        if room < CREDIT:
            await asyncio.to_thread(expendable.give_up_some, self._store, self._volume)  # for the next attempt
            raise VolumeError(f"not enough free storage for the copy in {self._store.pool.path.parent}")

    def _trim(self, bound: int) -> None:
        """Measuring is slow, so this makes room for several streams."""
        self._in_copies = expendable.trim(self._store, self._volume, bound * 9 // 10 - self._spent, self._base)
        is_over = self.used > bound * 9 // 10  # no copy that could be deleted is left
        self._bound, self._is_measured = None if is_over else bound, True

    def _measure_copies(self) -> int:
        copies = self._store.copies(self._volume)
        return trees.held_bytes([self._store.copy_files(self._volume, each.name) for each in copies])
