"""
Discover, retain and read the logs of this node's containers.

    /var/log/pods/NAMESPACE_NAME_UID/CONTAINER/N.log         the current log of container instance N
    …                                        /N.log.TIME     rotated by the kubelet, which deletes the oldest
    /var/log/pods/.log-shipper/…             /N.NUMBER       the shipper's hard link to each file

Files are tracked by inode, not by name. The hard links keep files that the kubelet deletes before they are
delivered, up to a total size limit. Blocking.
"""

import contextlib
import logging
import os
import re
import time
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from pathlib import Path

from cluster.log_shipper.lines import Joiner, Message, Point

log = logging.getLogger(__name__)

HELD = ".log-shipper"
READ_SIZE = 64 * 1024
"""Bytes read from one log per turn, so that a busy log cannot starve the others."""
MAX_LINE_BYTES = 4 * 1024 * 1024
"""Maximum bytes to read while searching for the end of a line."""
SETTLED = 2.0
"""Seconds during which the runtime may still write to a rotated file."""
_LOG = re.compile(r"(\d+)\.log(\.\d[\d-]*)?")
_LINK = re.compile(r"(\d+)\.(\d+)")
_POD = re.compile(r"[^_.][^_]*_[^_]+_[^_]+")


BEGIN = Point(0, 0)


@dataclass(slots=True, eq=False)
class LogFile:
    number: int
    """The file's sequence number within one container instance's log."""
    inode: int
    descriptor: int
    link: Path | None
    """None if no hard link could be created. The file is then kept only while this process runs."""
    found: float
    deleted: float = 0.0
    """When the kubelet's deletion of the file was first seen."""

    def size(self) -> int:
        return os.fstat(self.descriptor).st_size

    def is_deleted(self) -> bool:
        return os.fstat(self.descriptor).st_nlink <= (1 if self.link else 0)

    def release(self) -> None:
        os.close(self.descriptor)
        if self.link is not None:
            self.link.unlink(missing_ok=True)


@dataclass(slots=True, eq=False)
class ContainerLog:
    """The log of one container instance."""

    name: str
    """`NAMESPACE_NAME_UID/CONTAINER/N`."""
    at: Point = BEGIN
    """The next position to read."""
    files: list[LogFile] = field(default_factory=list)
    """Oldest first. Delivered files stay listed while the kubelet keeps them, so that they are not read again."""
    joiner: Joiner | None = None
    """Set by the reader."""
    in_flight: list[Point] = field(default_factory=list)
    """Start positions of messages that were read but not yet delivered."""

    def safe(self) -> Point:
        """Return the position before which everything has been delivered."""
        held_back = self.joiner.start() if self.joiner else None
        return min((self.at, *self.in_flight, *([held_back] if held_back else [])))

    def current(self) -> LogFile | None:
        return next((file for file in self.files if file.number >= self.at.file), None)


@dataclass(frozen=True, slots=True)
class Lost:
    """Lines that were dropped because the receiver fell too far behind."""

    log: str
    lines: int
    bytes: int


class PodLogs:
    """
    Args:
        root: /var/log/pods.
        limit: Maximum bytes to retain after the kubelet has deleted them.
        min_free: Fraction of the file system that retained files must leave free.
        saved: Log name -> position up to which it was delivered.
    """

    def __init__(
        self,
        root: Path,
        *,
        limit: int = 256 * 1024 * 1024,
        min_free: float = 0.05,
        saved: Mapping[str, Point] | None = None,
    ) -> None:
        self.logs: dict[str, ContainerLog] = {}
        self._root, self._limit, self._min_free = root, limit, min_free
        self._read_at: dict[str, int] = {}
        """Container directory -> its mtime at the last scan."""
        self._restore(saved or {})

    def _restore(self, saved: Mapping[str, Point]) -> None:
        """Reopen the files that an earlier process retained."""
        for link in sorted((self._root / HELD).glob("*/*/*"), key=lambda path: int(path.name.partition(".")[2] or 0)):
            if not (match := _LINK.fullmatch(link.name)):
                continue
            name, number = f"{link.parent.parent.name}/{link.parent.name}/{match[1]}", int(match[2])
            known = self.logs.setdefault(name, ContainerLog(name, saved.get(name, BEGIN)))
            descriptor = os.open(link, os.O_RDONLY | os.O_CLOEXEC)
            known.files.append(LogFile(number, os.fstat(descriptor).st_ino, descriptor, link, 0.0))

    # --- file discovery ---

    def scan(self, now: float) -> list[Lost]:
        """Find new files, release those that are delivered and deleted, and enforce the limit."""
        folders = {f"{folder.parent.name}/{folder.name}": folder for folder in self._folders()}
        self._read_at = {name: changed for name, changed in self._read_at.items() if name in folders}
        for name, folder in folders.items():
            with contextlib.suppress(FileNotFoundError):
                changed = folder.stat().st_mtime_ns
                if self._read_at.get(name) != changed and self._read_folder(folder, name, now):
                    # Another change within the same clock tick would not change the mtime.
                    self._read_at[name] = changed if time.time_ns() - changed > 10**9 else 0
        for known in list(self.logs.values()):
            self._release(known, now)
        return self._enforce_limit()

    def _folders(self) -> Iterator[Path]:
        with contextlib.suppress(FileNotFoundError):  # no Pod has run here yet
            for pod in [entry.path for entry in os.scandir(self._root) if _POD.fullmatch(entry.name)]:
                with contextlib.suppress(FileNotFoundError, NotADirectoryError):
                    yield from [Path(entry.path) for entry in os.scandir(pod) if entry.is_dir(follow_symlinks=False)]

    def _read_folder(self, folder: Path, name: str, now: float) -> bool:
        """Scan a container's directory. Return False if it changed meanwhile, which makes the order unreliable."""
        before = folder.stat().st_mtime_ns
        new: list[tuple[str, Path, int]] = []
        # Rotated files end with a timestamp. The file without one is the newest.
        files = [entry.name for entry in os.scandir(folder) if entry.is_file(follow_symlinks=False)]
        for file in sorted(files, key=lambda file_name: (file_name.endswith(".log"), file_name)):
            match = _LOG.fullmatch(file)
            if match is None:
                continue
            run = f"{name}/{match[1]}"
            with contextlib.suppress(FileNotFoundError):
                descriptor = os.open(folder / file, os.O_RDONLY | os.O_CLOEXEC | os.O_NOFOLLOW)
                new.append((run, folder / file, descriptor))
        settled = folder.stat().st_mtime_ns == before
        for run, path, descriptor in new:
            known = self.logs.get(run)
            inode = os.fstat(descriptor).st_ino
            if not settled or (known and any(other.inode == inode for other in known.files)):
                os.close(descriptor)
                continue
            known = known or self.logs.setdefault(run, ContainerLog(run))
            number = max((other.number + 1 for other in known.files), default=known.at.file)
            known.files.append(LogFile(number, inode, descriptor, self._link(path, run, number, inode), now))
        return settled

    def _link(self, path: Path, run: str, number: int, inode: int) -> Path | None:
        link = self._root / HELD / f"{run}.{number}"
        try:
            link.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
            link.unlink(missing_ok=True)
            os.link(path, link, follow_symlinks=False)
            if link.stat().st_ino == inode:
                return link
            link.unlink()  # the name now refers to another file
        except OSError as error:
            log.warning("cannot link %s; it is lost if deleted while the shipper is not running: %s", path, error)
        return None

    def _release(self, known: ContainerLog, now: float) -> None:
        safe = known.safe()
        for file in list(known.files):
            if not file.is_deleted():
                continue
            file.deleted = file.deleted or now
            if file.number < safe.file:
                known.files.remove(file)
                file.release()
        if not known.files and not known.in_flight and not (known.joiner and known.joiner.start()):
            del self.logs[known.name]
            with contextlib.suppress(OSError):  # fails if the directory is not empty
                folder = (self._root / HELD / known.name).parent
                folder.rmdir()
                folder.parent.rmdir()

    def _enforce_limit(self) -> list[Lost]:
        """Drop the oldest retained files until within the limits. Lines already read are still delivered."""
        deleted = [(known, file) for known in self.logs.values() for file in known.files if file.deleted]
        if not deleted:
            return []
        deleted.sort(key=lambda entry: (os.fstat(entry[1].descriptor).st_mtime_ns, entry[1].number))
        held = sum(file.size() for _, file in deleted)
        disk = os.statvfs(self._root)
        lacking = self._min_free * disk.f_blocks * disk.f_frsize - disk.f_bavail * disk.f_frsize
        lost = []
        for known, file in deleted:
            if held <= self._limit and lacking <= 0:
                break
            size = file.size()
            begin = 0 if file.number > known.at.file else known.at.offset if file.number == known.at.file else size
            if lines := _lines_after(file.descriptor, begin):
                lost.append(Lost(known.name, lines, size - begin))
            held, lacking = held - size, lacking - size
            known.files.remove(file)
            file.release()
            if file.number == known.at.file:
                known.at = Point(file.number + 1, 0)
        return lost

    # --- reading ---

    def unread(self, now: float) -> list[ContainerLog]:
        """Return the logs that have something to read."""
        return [known for known in self.logs.values() if self._has_more(known, now)]

    def unread_bytes(self) -> int:
        return sum(
            file.size() - (known.at.offset if file.number == known.at.file else 0)
            for known in self.logs.values()
            for file in known.files
            if file.number >= known.at.file
        )

    def _has_more(self, known: ContainerLog, now: float) -> bool:
        file = known.current()
        if known.joiner is not None and known.joiner.is_due(now):
            return True
        return file is not None and (
            file.number > known.at.file or file.size() > known.at.offset or self._is_finished(known, file, now)
        )

    def read(self, known: ContainerLog, now: float) -> list[Message]:
        """Read one turn's messages. Remove each from `in_flight` once it is delivered."""
        file, joiner = known.current(), known.joiner
        if joiner is None:
            raise ValueError(f"no line joiner is set for {known.name}")
        messages: list[Message] = []
        if file is not None:
            if file.number > known.at.file:
                known.at = Point(file.number, 0)
            was_finished = self._is_finished(known, file, now)  # check first, so that earlier writes are read below
            data = _read_lines(file.descriptor, known.at.offset, final=was_finished)
            offset = known.at.offset
            for line in data.removesuffix(b"\n").split(b"\n") if data else ():
                messages += joiner.feed(line, Point(file.number, offset), now)
                offset += len(line) + 1
            known.at = Point(file.number, known.at.offset + len(data))
            if was_finished and not data:
                known.at = Point(file.number + 1, 0)
            if not data:  # unread data may continue a pending message
                messages += joiner.flush(now)
        known.in_flight += [message.start for message in messages]
        return messages

    def _is_finished(self, known: ContainerLog, file: LogFile, now: float) -> bool:
        """Return whether the runtime has stopped writing to the file."""
        following = next((other for other in known.files if other.number > file.number), None)
        if following is not None:
            return now - following.found >= SETTLED
        return bool(file.deleted) and now - file.deleted >= SETTLED


def _read_lines(descriptor: int, offset: int, *, final: bool) -> bytes:
    """Read complete lines. If `final`, the file will not grow, so include a last line without a newline."""
    size = READ_SIZE
    while True:
        data = os.pread(descriptor, size, offset)
        end = data.rfind(b"\n") + 1
        if end:
            return data[:end]
        if len(data) < size:
            return data if final else b""
        if size >= MAX_LINE_BYTES:
            return data
        size *= 4


def _lines_after(descriptor: int, offset: int) -> int:
    count = 0
    while data := os.pread(descriptor, 1024 * 1024, offset):
        count += data.count(b"\n")
        offset += len(data)
    return count
