"""
The volumes of deleted claims, which stay in their place while the deletion can be undone. Blocking.

They reserve nothing, and give way to everything else. Methods raise OSError.
"""

import datetime as dt
import logging
from collections.abc import Collection

import msgspec

from cluster.api.storage.expected_volumes import Expect, ExpectedVolumes
from cluster.kubelet.volumes.local_copies import RESERVATIONS
from cluster.kubelet.volumes.local_usage import KEPT, RETAINED, LocalUsage
from cluster.machinery.timestamps import parse_time
from cluster.process.atomic_file import write_atomically

log = logging.getLogger(__name__)


class Mark(msgspec.Struct, frozen=True):
    deleted: str
    """The time of the deletion, which also identifies it."""
    bytes: int = 0
    is_undone: bool = False
    """The files were used again, so this deletion never deletes them, even if a restore of etcd brings it back."""


class KeptVolumes:
    def __init__(self, usage: LocalUsage) -> None:
        self._usage, self._directory = usage, usage.root / RESERVATIONS

    def mark_of(self, name: str) -> Mark | None:
        try:
            return msgspec.json.decode((self._directory / f"{name}{KEPT}").read_bytes(), type=Mark)
        except FileNotFoundError:
            return None
        except msgspec.DecodeError as error:
            log.warning("volume %s is not deleted to make room, because its record is damaged: %s", name, error)
            return Mark("", is_undone=True)

    def sizes(self) -> dict[str, int]:
        """Return the bytes of each volume that may give way, the oldest first."""
        marks = [(name, mark) for name in self._usage.marked(KEPT) if (mark := self.mark_of(name))]
        marks.sort(key=lambda each: each[1].deleted)
        return {name: mark.bytes for name, mark in marks if not mark.is_undone}

    def oldest(self) -> dt.datetime | None:
        """Return when the claim of the volume that would give way next was deleted."""
        return next((parse_time(mark.deleted) for name in self.sizes() if (mark := self.mark_of(name))), None)

    def follow(self, expected: ExpectedVolumes, present: Collection[str]) -> list[str]:
        """Mark the volumes as the API expects them, and return those that are newly kept."""
        for name in self.sizes():
            if (volume := expected.get(name)) is None:  # the API has lost its record, and the files are reported
                (self._directory / f"{name}{KEPT}").unlink()
            elif not volume.deleted and volume.expect is not Expect.ELSEWHERE:
                self.undo(name)
        deleted = {name: volume.deleted for name, volume in expected.items() if volume.deleted}
        own = deleted.keys() & self._usage.reserved()
        new = sorted(name for name in own if (self.mark_of(name) or Mark("")).deleted < deleted[name])
        for name in new:
            if self._usage.is_btrfs(name):
                write_atomically(self._directory / f"{name}{RETAINED}", b"")
            self._write(name, Mark(deleted[name], self._usage.used(name) if name in present else 0))
        return new

    def undo(self, name: str) -> None:
        if (mark := self.mark_of(name)) is not None and not mark.is_undone:
            self._write(name, Mark(mark.deleted, is_undone=True))

    def has_outlived(self, name: str, deleted: str) -> bool:
        """Return whether the files were used after this deletion."""
        return (mark := self.mark_of(name)) is not None and (mark.is_undone or mark.deleted != deleted)

    def _write(self, name: str, mark: Mark) -> None:
        write_atomically(self._directory / f"{name}{KEPT}", msgspec.json.encode(mark))
