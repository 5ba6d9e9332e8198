"""
The subvolumes of this node's volumes, and their instant copies. Blocking. Methods raise VolumeError or OSError.

    volumes/NAME/current/files          what Pods mount
    volumes/NAME/current/fitted         exists once the files have fitted the claim, whose size is then enforced
    volumes/NAME/current/role           exists while no Pod may mount the files, see roles.py
    volumes/NAME/copies/COPY/files      a read-only copy, with its record beside it
    volumes/NAME/points/POINT/files     the same for a recovery point, see points.py
    volumes/NAME/checkpoint/files       what has arrived of a copy, see checkpoints.py
    work/RANDOM                         what is being prepared, or has been deleted

Everything is prepared in `work`, and takes its place with one rename. So a kill at any step leaves only garbage there.
"""

import contextlib
import datetime as dt
import errno
import logging
import re
import secrets
import threading
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import Annotated

import msgspec

from cluster.api.storage.local_volumes import Role
from cluster.data.points.series import is_point
from cluster.kubelet.volumes.btrfs import quotas, sizing, subvolumes, trees
from cluster.kubelet.volumes.btrfs.pool import DIRECTORY, Pool
from cluster.kubelet.volumes.local_copies import RESERVATIONS, reserved_bytes
from cluster.kubelet.volumes.mounts import read_mounts
from cluster.kubelet.volumes.volume import VolumeError
from cluster.process.atomic_file import sync_file_system, sync_path, write_atomically

log = logging.getLogger(__name__)

COPY_NAME = re.compile(r"[a-z0-9][a-z0-9-]{0,99}")
FILES = "files"
MAX_COPIES = 64
_RECORD, _FITTED, _ROLE = "record.json", "fitted", "role"
_COPIES, _POINTS = "copies", "points"
"""Points are apart, so that they take no place from other copies, and nothing that lists or prunes those sees them."""


class Missing(VolumeError):
    """The volume or the copy does not exist."""


class HasFiles(VolumeError):
    """The volume has files that would be deleted."""


class Record(msgspec.Struct, frozen=True):
    name: str
    id: Annotated[str, msgspec.Meta(pattern="^[0-9a-f]{32}$")]
    time: Annotated[dt.datetime, msgspec.Meta(tz=True)]
    order: int = 0
    """Higher in a copy that the volume got later."""
    received_bytes: int = 0
    """What the volume's copies held when last measured, plus what streams have written since. 0 in a new local copy."""
    space_percent: int = 0
    """Makes the copy expendable: it is deleted before all copies hold more than this share of the volume's size."""
    kept_until: Annotated[dt.datetime, msgspec.Meta(tz=True)] | None = None
    """Set in a point that a restore needs."""
    current_until: Annotated[dt.datetime, msgspec.Meta(tz=True)] | None = None
    """In a point: the last minute at which the volume still had these files. Not set until it has changed."""


def link_to(volume: str) -> Path:
    """Return the target of the link in a volume's directory."""
    return Path("..", DIRECTORY, "volumes", volume, "current", FILES)


def writable_copy(source: Path, target: Path) -> None:
    """It gets its own limit when it is measured."""
    subvolumes.snapshot(source, target, read_only=False)
    if quotas.status(target).is_enabled:
        quotas.limit(target, 0)


class Store:
    def __init__(self, pool: Pool) -> None:
        self.pool = pool
        self._volumes, self._work = pool.path / "volumes", pool.path / "work"
        self._in_progress: set[str] = set()
        self._lock = threading.RLock()
        self._records: dict[tuple[str, str], tuple[tuple[int, int], list[Record]]] = {}
        """By volume and directory, with the version of that. Its time is too coarse for this process's own changes."""
        self.transfers = 0
        """The number of running streams."""

    def volumes(self) -> list[str]:
        return _names_in(self._volumes)

    def files(self, volume: str) -> Path:
        return self._volume(volume) / "current" / FILES

    def role(self, volume: str) -> tuple[Role, str]:
        """Return the volume's role, and the token with which a closed one is opened."""
        try:
            role, _, token = self.files(volume).with_name(_ROLE).read_text().partition(" ")
        except FileNotFoundError:
            return Role.ACTIVE, ""
        return Role.REPLICA if role == Role.REPLICA else Role.CLOSED, token

    def set_closed(self, volume: str, *, is_closed: bool) -> None:
        path = self.files(volume).with_name(_ROLE)
        if is_closed:
            write_atomically(path, f"{Role.CLOSED} {secrets.token_hex(8)}".encode())
        else:
            path.unlink(missing_ok=True)
            sync_path(path.parent)

    def current_files(self, volume: str, *, for_writing: bool) -> Path:
        """Like `files`, but raises an error if another node has the current ones, or is about to get them."""
        if (role := self.role(volume)[0]) is Role.REPLICA:
            raise VolumeError(f"this node has only a replica of volume {volume}")
        if role is Role.CLOSED and for_writing:
            raise VolumeError(f"volume {volume} is being handed over to another node")
        return self.files(volume)

    def has_fitted(self, volume: str) -> bool:
        return self.files(volume).with_name(_FITTED).exists()

    def mark_fitted(self, volume: str, measured: int) -> None:
        """`measured` is the ID of the subvolume that fits. Another one may have replaced it."""
        with self._lock:
            if not self.has_fitted(volume) and subvolumes.id_of(self.files(volume)) == measured:
                self.files(volume).with_name(_FITTED).touch()

    def unmark_fitted(self) -> None:
        for volume in self.volumes():
            if self.has_fitted(volume):
                self.files(volume).with_name(_FITTED).unlink()

    def copy_files(self, volume: str, name: str) -> Path:
        path = self._volume(volume) / _folder(name) / name / FILES
        if not COPY_NAME.fullmatch(name) or not path.is_dir():
            raise Missing(f"volume {volume} has no copy {name}")
        return path

    def has_files(self, volume: str, name: str) -> bool:
        return (self._volumes / volume / _folder(name) / name / FILES).is_dir()

    def checkpoint(self, volume: str) -> Path:
        return self._volume(volume) / "checkpoint"

    def replace_checkpoint(self, volume: str, work: Path | None) -> None:
        with self._lock:
            self._discard(path := self.checkpoint(volume))
            if work is not None:
                work.rename(path)

    def unchanged(self, copies: Iterable[tuple[str, str]]) -> list[tuple[str, str]]:
        """Return the volumes that have not been written since their copy, also not in memory or through a mapping."""

        def is_equal(copy: tuple[str, str]) -> bool:
            with contextlib.suppress(Missing, FileNotFoundError):
                (volume, name), records = copy, self._listed(copy[0], _folder(copy[1]))
                # An alias is a snapshot of a copy, so only that copy can be compared with the files.
                own = {(each.id, each.time) for each in records if each.name == name}
                names = (each.name for each in records if (each.id, each.time) in own)
                return any(subvolumes.equals(self.copy_files(volume, each), self.files(volume)) for each in names)
            return False

        if equal := list(filter(is_equal, copies)):
            sync_file_system(self.pool.path)
        return list(filter(is_equal, equal))

    def record(self, volume: str, name: str) -> Record:
        return _read(self.copy_files(volume, name).parent)

    def find(self, volume: str, name: str) -> Record | None:
        return next((record for record in self._listed(volume, _folder(name)) if record.name == name), None)

    def copies(self, volume: str) -> list[Record]:
        """Return the copies other than points, in the order in which the volume got them."""
        return self._listed(volume, _COPIES)

    def points(self, volume: str) -> list[Record]:
        """Return them oldest first."""
        return self._listed(volume, _POINTS)

    def _listed(self, volume: str, folder: str) -> list[Record]:
        """Each measurement of the free space reads those of all volumes."""
        with self._lock:
            directory = self._volume(volume) / folder
            if folder == _POINTS and not directory.exists():
                return []
            version = (status := directory.stat()).st_ino, status.st_mtime_ns
            if (known := self._records.get((volume, folder))) is None or known[0] != version:
                records = sorted(map(_read, directory.iterdir()), key=lambda each: (each.order, each.name))
                known = self._records[volume, folder] = version, records
            return list(known[1])

    def begin(self) -> Path:
        """Return a new directory, in which the caller creates the subvolume FILES. `end` must follow."""
        if not self.pool.open():
            raise Missing("this node has no Btrfs volumes")
        name = secrets.token_hex(16)
        self._in_progress.add(name)
        (self._work / name).mkdir(0o700, parents=True)
        return self._work / name

    def end(self, work: Path) -> None:
        """Leave the directory to `sweep`, unless it has been added."""
        self._in_progress.discard(work.name)

    @contextlib.contextmanager
    def working(self) -> Iterator[Path]:
        work = self.begin()
        try:
            yield work
        finally:
            self.end(work)

    def create(self, volume: str, *, as_replica: bool = False) -> None:
        """Create an empty volume, unless it exists."""
        with self.working() as work:
            self._prepare_empty(volume, work, as_replica=as_replica)
            self.add_volume(volume, work)

    def make_replica(self, volume: str) -> None:
        """Delete the volume's files, and keep its copies, which then count against its reservation."""
        held = trees.held_bytes([self.files(volume)])
        for copy in self.copies(volume):
            with contextlib.suppress(Missing):  # it was deleted to make room
                self._change_record(volume, copy.name, received_bytes=held)
        with self.working() as work:
            self._prepare_empty(volume, work, as_replica=True)
            with self._lock:
                subvolumes.exchange(work, self.files(volume).parent)
        subvolumes.sync(self.pool.path)

    def _prepare_empty(self, volume: str, work: Path, *, as_replica: bool) -> None:
        subvolumes.create(work / FILES)
        (work / FILES).chmod(0o777)
        if as_replica:
            write_atomically(work / _ROLE, Role.REPLICA.encode())
        if quotas.status(work).can_limit:
            (work / _FITTED).touch()
            size = reserved_bytes(self.pool.path.parent / RESERVATIONS / volume)
            quotas.limit(work / FILES, sizing.limit_for(size, 0, 0))

    def add_volume(self, volume: str, work: Path) -> None:
        """The files in `work` must be on disk: Btrfs can commit the rename before it writes their data."""
        if (self._volumes / volume).is_dir():
            return
        with self.working() as new:
            (new / _COPIES).mkdir()
            work.rename(new / "current")
            self._volumes.mkdir(exist_ok=True)
            new.rename(self._volumes / volume)
        subvolumes.sync(self.pool.path)

    def delete(self, volume: str) -> None:
        if self.pool.open():
            with self._lock:
                for folder in (_COPIES, _POINTS):
                    self._records.pop((volume, folder), None)
                self._discard(self._volumes / volume)
            subvolumes.commit(self.pool.path)

    def require_place(self, volume: str, name: str) -> None:
        if len(self._listed(volume, _folder(name))) >= MAX_COPIES:
            raise VolumeError(f"volume {volume} already has {MAX_COPIES} {_folder(name)}")

    def add_copy(self, volume: str, work: Path, record: Record) -> None:
        """The subvolume in `work` must be read-only and on disk."""
        with self._lock:
            if self.has_copy(volume, record):
                return
            self.require_place(volume, record.name)
            order = 0 if is_point(record.name) else 1 + max((each.order for each in self.copies(volume)), default=0)
            _write(work, msgspec.structs.replace(record, order=order, space_percent=0, kept_until=None))
            (copies := self._volume(volume) / _folder(record.name)).mkdir(exist_ok=True)
            self._records.pop((volume, copies.name), None)
            work.rename(copies / record.name)
        sync_path(copies)

    def has_copy(self, volume: str, record: Record) -> bool:
        existing = self.find(volume, record.name)
        if existing is not None and existing.id != record.id:
            raise VolumeError(f"volume {volume} has another copy with the name {record.name}")
        return existing is not None

    def make_expendable(self, volume: str, name: str, space_percent: int) -> None:
        """With 0, the copy lasts again, and a point is no longer held."""
        self._change_record(volume, name, space_percent=space_percent, kept_until=None)

    def hold_point(self, volume: str, name: str, until: dt.datetime) -> None:
        self._change_record(volume, name, kept_until=until)

    def end_point(self, volume: str, name: str, current_until: dt.datetime) -> None:
        self._change_record(volume, name, current_until=current_until)

    def _change_record(self, volume: str, name: str, **fields: object) -> None:
        with self._lock:
            record = self.record(volume, name)
            if (changed := msgspec.structs.replace(record, **fields)) != record:
                self._records.pop((volume, _folder(name)), None)
                write_atomically(self.copy_files(volume, name).with_name(_RECORD), msgspec.json.encode(changed))

    def drop(self, volume: str, name: str) -> None:
        with self._lock:
            self._records.pop((volume, _folder(name)), None)
            self._discard(self._volume(volume) / _folder(name) / name)

    def share(self, source: str, name: str, target: str, new_name: str = "") -> None:
        record = msgspec.structs.replace(self.record(source, name), name=new_name or name)
        if self.has_copy(target, record):
            return
        with self.working() as work:
            subvolumes.snapshot(self.copy_files(source, name), work / FILES, read_only=True)
            self.add_copy(target, work, record)

    def began_as(self, volume: str, name: str) -> bool:
        """Return whether the volume's files were activated from this copy."""
        current = self.files(volume).parent
        return (current / _RECORD).exists() and _read(current).id == self.record(volume, name).id

    def activate(self, volume: str, name: str, *, replace: bool) -> None:
        """Give the volume the files of a copy, which then lasts. Its other copies stay. No Pod may use the volume."""
        files = self.files(volume)
        if not replace and any(files.iterdir()):
            raise HasFiles(f"volume {volume} already has files")
        with self.working() as work:
            writable_copy(self.copy_files(volume, name), work / FILES)
            # A link needs no free block. Records are replaced, and never changed in place.
            (work / _RECORD).hardlink_to(self.copy_files(volume, name).with_name(_RECORD))
            sync_path(work)
            with self._lock:
                subvolumes.exchange(work, files.parent)
        self.make_expendable(volume, name, 0)
        self.replace_checkpoint(volume, None)
        subvolumes.sync(self.pool.path)

    def sweep(self) -> None:
        """Delete the garbage that is neither mounted nor being sent."""
        for name in _names_in(self._work):
            if name in self._in_progress:
                continue
            try:
                if not any(f"/work/{name}/" in mount.root for mount in read_mounts()):
                    _remove(self._work / name)
            except OSError as error:
                if error.errno not in (errno.EPERM, errno.ENOENT):
                    log.warning("cannot remove %s, will retry: %s", self._work / name, error)

    def free_space(self) -> None:
        """Delete the garbage, and make the kernel begin to free its space now instead of at its next commit."""
        self.sweep()
        subvolumes.sync(self.pool.path)

    def is_empty(self) -> bool:
        return not (self.volumes() or _names_in(self._work) or self._in_progress)

    def _volume(self, name: str) -> Path:
        if not ((path := self._volumes / name).is_dir() or (self.pool.open() and path.is_dir())):
            raise Missing(f"this node has no Btrfs volume {name}")
        return path

    def _discard(self, path: Path) -> None:
        with self._lock, contextlib.suppress(FileNotFoundError):
            self._work.mkdir(0o700, exist_ok=True)
            path.rename(self._work / secrets.token_hex(16))


def _folder(name: str) -> str:
    return _POINTS if is_point(name) else _COPIES


def _names_in(directory: Path) -> list[str]:
    return sorted(entry.name for entry in directory.iterdir()) if directory.is_dir() else []


def _remove(path: Path) -> None:
    """Only the subvolumes have files that a container controls."""
    if not path.is_dir():
        path.unlink()
    elif path.stat().st_ino == subvolumes.ROOT_INODE:
        subvolumes.destroy(path)
    else:
        for entry in path.iterdir():
            _remove(entry)
        path.rmdir()


def _read(directory: Path) -> Record:
    try:
        return msgspec.json.decode((directory / _RECORD).read_bytes(), type=Record)
    except msgspec.DecodeError as error:
        raise VolumeError(f"cannot read {directory / _RECORD}: {error}") from error


def _write(directory: Path, record: Record) -> None:
    (directory / _RECORD).write_bytes(msgspec.json.encode(record))
    sync_path(directory / _RECORD)
