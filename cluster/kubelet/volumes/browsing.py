"""
Read the files of a local volume or of one of its copies. Blocking. Functions raise VolumeError or OSError.

Containers have written these files, so no symbolic link is followed, and only regular files are opened.
"""

import contextlib
import datetime as dt
import errno
import os
import stat
from collections.abc import Iterator
from pathlib import Path, PurePosixPath
from typing import BinaryIO

from cluster.data.files.entries import MAX_ENTRIES, TOO_MANY, Entry, Kind
from cluster.kubelet.volumes.btrfs.store import Missing
from cluster.kubelet.volumes.local_directories import LocalDirectories
from cluster.kubelet.volumes.sub_paths import OutsideVolume, open_below
from cluster.kubelet.volumes.volume import VolumeError

_KINDS = {stat.S_IFREG: Kind.FILE, stat.S_IFDIR: Kind.DIRECTORY, stat.S_IFLNK: Kind.LINK}
_LAST_TIME = 253402214400
"""The last day of the year 9999. A container can give a file a time that Python has no date for."""
_MAX_LISTED_BYTES = 32 * 2**20


def root_of(directories: LocalDirectories, volume: str, copy: str) -> Path:
    """Return the directory with the files of a copy, or else with those of the volume."""
    store, path = directories.btrfs.store, directories.usage.root / volume
    if copy:
        return store.copy_files(volume, copy)
    if not path.is_dir():
        raise Missing(f"it does not have volume {volume}")
    return store.current_files(volume, for_writing=False) if directories.usage.is_btrfs(volume) else path


def entries(root: Path, path: str, *, recursive: bool) -> list[Entry]:
    """Return the entry at a clean path, followed by those in it. The list is empty if the path does not exist."""
    parts = PurePosixPath(path).parts[1:]
    try:
        with _opened(root, parts[:-1]) as parent:
            found = [_entry(parts, os.stat(parts[-1], dir_fd=parent, follow_symlinks=False) if parts else root.stat())]
    except OutsideVolume:
        return []
    except OSError as error:
        if error.errno in (errno.ENOENT, errno.ENOTDIR, errno.ENAMETOOLONG):
            return []
        raise
    waiting, size = [parts] if found[0].kind is Kind.DIRECTORY else [], 0
    while waiting:
        with _opened(root, parts := waiting.pop()) as directory, os.scandir(f"/proc/self/fd/{directory}") as children:
            for child in children:
                found.append(entry := _entry((*parts, child.name), child.stat(follow_symlinks=False)))
                if (size := size + len(entry.path)) > _MAX_LISTED_BYTES or len(found) > MAX_ENTRIES:
                    raise VolumeError(TOO_MANY)
                if recursive and entry.kind is Kind.DIRECTORY:
                    waiting.append((*parts, child.name))
    return found


def open_file(root: Path, path: str) -> BinaryIO:
    with _opened(root, PurePosixPath(path).parts[1:]) as descriptor:
        if not stat.S_ISREG(os.fstat(descriptor).st_mode):
            raise VolumeError(f"{path} is not a regular file")
        return open(f"/proc/self/fd/{descriptor}", "rb", buffering=0)


@contextlib.contextmanager
def _opened(root: Path, parts: tuple[str, ...]) -> Iterator[int]:
    descriptor = open_below(root, parts, create=False)
    try:
        yield descriptor
    finally:
        os.close(descriptor)


def _entry(parts: tuple[str, ...], status: os.stat_result) -> Entry:
    kind = _KINDS.get(stat.S_IFMT(status.st_mode), Kind.OTHER)
    return Entry(
        path=os.fsencode("/" + "/".join(parts)).decode(errors="replace"),
        kind=kind,
        bytes=status.st_size if kind is Kind.FILE else 0,
        modified=dt.datetime.fromtimestamp(min(max(status.st_mtime, 0), _LAST_TIME), dt.UTC),
        mode=status.st_mode & 0o777,
        uid=status.st_uid,
        gid=status.st_gid,
    )
