"""
What a volume has received of a stream that has not ended. Blocking. Functions raise VolumeError or OSError.

A checkpoint is a read-only snapshot from between two commands of the stream, so it also survives a power loss.
"""

import contextlib
from pathlib import Path

import msgspec

from cluster.kubelet.volumes.btrfs import subvolumes
from cluster.kubelet.volumes.btrfs.store import FILES, Record, Store
from cluster.process.atomic_file import sync_path

LEAST_BYTES = 4 * 2**20
"""A shorter stream simply begins again."""
_RECORD = "checkpoint.json"


class Position(msgspec.Struct, frozen=True):
    """A place in a stream."""

    offset: int = 0
    checksum: int = 0
    """The CRC-32 of all that precedes it. A kernel does not promise to send the same stream twice."""


class Checkpoint(msgspec.Struct, frozen=True):
    copy: Record
    """The one that is being received."""
    base: str
    base_id: str
    progress: tuple[int, ...]
    """What the receiver needs in order to continue."""

    @property
    def position(self) -> Position:
        return Position(*self.progress[:2])


def read(store: Store, volume: str) -> Checkpoint | None:
    with contextlib.suppress(FileNotFoundError, msgspec.DecodeError):  # the stream then begins again
        return msgspec.json.decode((store.checkpoint(volume) / _RECORD).read_bytes(), type=Checkpoint)
    return None


def save(store: Store, volume: str, files: Path, checkpoint: Checkpoint) -> None:
    """Nothing may write to `files` meanwhile."""
    with store.working() as work:
        subvolumes.snapshot(files, work / FILES, read_only=True)
        (work / _RECORD).write_bytes(msgspec.json.encode(checkpoint))
        sync_path(work / _RECORD)
        store.replace_checkpoint(volume, work)
