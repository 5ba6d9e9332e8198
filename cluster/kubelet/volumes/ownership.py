"""
Apply a pod's fsGroup to the files of a volume. Blocking.

The volume may be written concurrently, so changes go through open descriptors and never through names. Source: upstream
pkg/volume/volume_linux.go.
"""

import contextlib
import os
import stat
from collections.abc import Callable
from pathlib import Path

from cluster.process.file_trees import walk

ON_ROOT_MISMATCH = "OnRootMismatch"
_FILE, _FOLDER = 0o660, 0o2770
_READ_ONLY = ~0o220


def has_fs_group(root: Path, group: int, *, read_only: bool = False) -> bool:
    """Return whether the volume's root has the group and permissions of a completed run. Raises OSError."""
    info = root.stat()
    wanted = _desired_mode(info.st_mode, read_only)
    return stat.S_ISDIR(info.st_mode) and info.st_gid == group and info.st_mode & wanted == wanted


def apply_fs_group(
    root: Path, group: int, policy: str = "", *, read_only: bool = False, count: Callable[[], None] = lambda: None
) -> None:
    """
    Apply the group to `root` and everything below it. Raises OSError.

    The root is changed last, so that an interrupted run is detectable. With the fsGroupChangePolicy OnRootMismatch, a
    volume whose root is correct is skipped. `count` is called for each file.
    """
    if policy == ON_ROOT_MISMATCH and has_fs_group(root, group, read_only=read_only):
        return
    root = root.resolve()  # an administrator may give a symlink as the volume's path
    with contextlib.closing(walk(root)) as entries:
        for parent, name, _ in entries:
            _apply_to_entry(name, parent, group, read_only)
            count()
    _apply_to_entry(str(root), None, group, read_only)
    count()


def _desired_mode(mode: int, read_only: bool) -> int:
    wanted = _FOLDER if stat.S_ISDIR(mode) else _FILE
    return wanted & _READ_ONLY if read_only else wanted


def _apply_to_entry(name: str, folder: int | None, group: int, read_only: bool) -> None:
    try:
        opened = os.open(name, os.O_PATH | os.O_NOFOLLOW | os.O_CLOEXEC, dir_fd=folder)
    except FileNotFoundError:
        return
    try:
        info = os.fstat(opened)
        if not stat.S_ISLNK(info.st_mode):
            _set(opened, info, group, read_only)
            return
    finally:
        os.close(opened)
    with contextlib.suppress(FileNotFoundError):
        os.chown(name, -1, group, dir_fd=folder, follow_symlinks=False)


def _set(opened: int, info: os.stat_result, group: int, read_only: bool) -> None:
    path = f"/proc/self/fd/{opened}"
    if info.st_gid != group:
        os.chown(path, -1, group)  # clears set-ID bits, so set the mode afterwards
    mode = stat.S_IMODE(info.st_mode) | _desired_mode(info.st_mode, read_only)
    if info.st_gid != group or mode != stat.S_IMODE(info.st_mode):
        os.chmod(path, mode)
