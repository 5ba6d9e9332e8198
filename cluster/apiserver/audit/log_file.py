"""
The audit log file: one JSON line per event, rotated by size, with backups pruned by age and count.

All I/O is blocking and runs in a thread; queue.py ensures that only one write runs at a time. Worker processes
append to the same file, and the one that finds it full rotates it.
Source: kube-apiserver's --audit-log-* flags; backups are named as lumberjack names them.
"""

import asyncio
import contextlib
import datetime as dt
import fcntl
import gzip
import logging
import os
import shutil
import sys
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path

from cluster.apiserver.limits.share import WHOLE, Share
from cluster.clock import utc_now
from cluster.process.atomic_file import sync_path

log = logging.getLogger(__name__)

_MEGABYTE = 1024 * 1024
_DEFAULT_SIZE = 100 * _MEGABYTE
_STAMP = "%Y-%m-%dT%H-%M-%S"


@dataclass(frozen=True, slots=True)
class LogSettings:
    path: str
    """`-` is standard output."""
    max_age: int
    """Days to keep rotated files; 0 keeps them forever."""
    max_backups: int
    """The number of rotated files to keep; 0 keeps all."""
    max_size: int
    """Megabytes before the file is rotated; 0 for 100."""
    compress: bool


class LogFile:
    def __init__(self, settings: LogSettings, share: Share = WHOLE) -> None:
        self._shared = share.processes > 1
        self._settings = settings
        self._path = Path(settings.path)
        self._limit = settings.max_size * _MEGABYTE or _DEFAULT_SIZE

    def check(self) -> None:
        """Raise OSError if the file is not writable, so that the problem is found at startup."""
        if self._settings.path != "-":
            self._path.parent.mkdir(parents=True, exist_ok=True)
            os.close(self._open())

    async def deliver(self, events: Sequence[bytes]) -> None:
        """Append the events. If this raises OSError, none of them was written."""
        await asyncio.to_thread(self._write, events)

    def _write(self, events: Sequence[bytes]) -> None:
        data = b"\n".join(events) + b"\n"
        if self._settings.path == "-":
            _write_to_standard_output(data, shared=self._shared)
            return
        # The file is opened for each batch, so it is recreated after being moved or deleted.
        if self._append(data, self._limit):
            return
        with self._turn_to_rotate() as has_turn:
            # Another worker may have rotated the file since, or may be rotating it now.
            if has_turn:
                if self._append(data, self._limit):
                    return
                self._rotate()
            self._append(data)

    def _append(self, data: bytes, limit: int = 0) -> bool:
        """Append the data. Return False without writing if a non-empty file would exceed `limit`."""
        descriptor = self._open_current()
        try:
            size = os.fstat(descriptor).st_size
            if limit and size and size + len(data) > limit:
                return False
            _write_all(descriptor, data)
        finally:
            os.close(descriptor)
        return True

    def _open(self) -> int:
        return os.open(self._path, os.O_WRONLY | os.O_CREAT | os.O_APPEND | os.O_CLOEXEC, 0o600)

    def _open_current(self) -> int:
        """Open the file. A worker holds a shared lock on it, which delays its compression after a rotation."""
        if not self._shared:
            return self._open()
        while True:
            descriptor = self._open()
            with contextlib.ExitStack() as rotated, contextlib.suppress(FileNotFoundError):
                rotated.callback(os.close, descriptor)
                fcntl.flock(descriptor, fcntl.LOCK_SH)
                if os.path.samestat(os.fstat(descriptor), self._path.stat()):
                    rotated.pop_all()
                    return descriptor

    @contextlib.contextmanager
    def _turn_to_rotate(self) -> Iterator[bool]:
        """Yield whether this process may rotate the file. It never waits, because another worker can be stalled."""
        if not self._shared:
            yield True
            return
        directory = os.open(self._path.parent, os.O_RDONLY | os.O_CLOEXEC)
        try:
            try:
                fcntl.flock(directory, fcntl.LOCK_EX | fcntl.LOCK_NB)
                has_turn = True
            except BlockingIOError:
                has_turn = False
            yield has_turn
        finally:
            os.close(directory)

    def _rotate(self) -> None:
        now = utc_now()
        stamp = f"{now.strftime(_STAMP)}.{now.microsecond // 1000:03d}"
        old = self._path.with_name(f"{self._path.stem}-{stamp}{self._path.suffix}")
        self._path.rename(old)
        if self._settings.compress:
            _compress(old, shared=self._shared)
        self._remove_old(now)

    def _remove_old(self, now: dt.datetime) -> None:
        parts = sorted(self._path.parent.glob(f"{self._path.stem}-*{self._path.suffix}*"), reverse=True)
        dated = [(part, stamp) for part in parts if (stamp := self._stamp(part)) is not None]
        for number, (part, stamp) in enumerate(dated, 1):
            too_many = self._settings.max_backups and number > self._settings.max_backups
            too_old = self._settings.max_age and now - stamp > dt.timedelta(days=self._settings.max_age)
            if too_many or too_old:
                part.unlink(missing_ok=True)

    def _stamp(self, part: Path) -> dt.datetime | None:
        """Return the rotation time from the file name, or None if the file is not a rotated audit log."""
        name = part.name.removesuffix(".gz").removesuffix(self._path.suffix)
        try:
            text = name.removeprefix(f"{self._path.stem}-").rpartition(".")[0]
            return dt.datetime.strptime(text, _STAMP).replace(tzinfo=dt.UTC)
        except ValueError:
            return None


def _write_to_standard_output(data: bytes, *, shared: bool) -> None:
    if shared:
        fcntl.lockf(sys.stdout, fcntl.LOCK_EX)  # a large write to a pipe is not atomic
    try:
        sys.stdout.buffer.write(data)
        sys.stdout.buffer.flush()
    finally:
        if shared:
            fcntl.lockf(sys.stdout, fcntl.LOCK_UN)


def _write_all(descriptor: int, data: bytes) -> None:
    """Append the data. Unless the disk is full this takes one write, so the lines of workers do not mix."""
    written = 0
    try:
        while written < len(data):
            written += os.write(descriptor, memoryview(data)[written:])
    except OSError:
        with contextlib.suppress(OSError):  # pipes and devices cannot be truncated
            end = os.lseek(descriptor, 0, os.SEEK_CUR)
            if written and end == os.fstat(descriptor).st_size:
                os.ftruncate(descriptor, end - written)  # remove the partial line
        raise


def _compress(part: Path, *, shared: bool) -> None:
    packed = part.with_name(part.name + ".gz")
    descriptor = os.open(packed, os.O_WRONLY | os.O_CREAT | os.O_TRUNC, 0o600)
    with part.open("rb") as source, os.fdopen(descriptor, "wb") as target, gzip.GzipFile("", "wb", 6, target) as zipped:
        if shared:
            # Wait for the writes that began before the rotation. Later ones notice it and use the new file.
            fcntl.flock(source, fcntl.LOCK_EX)
            fcntl.flock(source, fcntl.LOCK_UN)
        shutil.copyfileobj(source, zipped)
    sync_path(packed)
    part.unlink()
