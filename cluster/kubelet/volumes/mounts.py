"""Mount helpers: tmpfs, bind mounts and listing mount points. All functions block."""

import contextlib
import ctypes
import errno
import functools
import operator
import os
import re
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import NamedTuple

from cluster.kubelet.runtime.interface import HostMount

MS_RDONLY, MS_REMOUNT, MS_BIND, MS_REC = 0x1, 0x20, 0x1000, 0x4000
_FLAGS = {"ro": MS_RDONLY, "nosuid": 0x2, "nodev": 0x4, "noexec": 0x8, "noatime": 0x400, "nodiratime": 0x800,
          "relatime": 0x200000}  # fmt: skip
"""The mount flags that can be set per bind mount."""
_ESCAPE = re.compile(r"\\([0-7]{3})")
_OPEN_TREE, _FSOPEN = 428, 430
"""The numbers of these system calls on every architecture that Hanse supports."""
_AT_FDCWD, _OPEN_TREE_CLONE, _FSOPEN_CLOEXEC = -100, 1, 1

_libc = ctypes.CDLL(None, use_errno=True)


def _mount(source: str, target: Path, kind: str, flags: int, data: str) -> None:
    """mount(2). Raises OSError."""
    if _libc.mount(os.fsencode(source), os.fsencode(target), kind.encode(), ctypes.c_ulong(flags), data.encode()):
        number = ctypes.get_errno()
        raise OSError(number, f"cannot mount {kind or source} on {target}: {os.strerror(number)}")


def mount_tmpfs(path: Path, size: int = 0) -> None:
    """
    Mount a tmpfs that is never swapped out, if the kernel supports that, so that Secrets do not reach a disk.

    `size` is in bytes; 0 keeps the kernel's default of half the memory. Raises OSError.
    """
    options = [f"size={size}"] if size else []
    try:
        _mount("tmpfs", path, "tmpfs", 0, ",".join([*options, "noswap"]))
    except OSError as error:
        if error.errno != errno.EINVAL:  # before Linux 6.4, and in user namespaces
            raise
        _mount("tmpfs", path, "tmpfs", 0, ",".join(options))


def bind_open_file(descriptor: int, target: Path) -> None:
    """Bind-mount an open file or directory, regardless of what its path now refers to. Raises OSError."""
    _mount(f"/proc/self/fd/{descriptor}", target, "", MS_BIND | MS_REC, "")


def bind(source: Path, target: Path, options: Iterable[str] = ()) -> None:
    """
    Bind-mount `source` at `target`, without submounts. Raises OSError, leaving nothing mounted.

    `options` are flags such as `ro`. Options that apply only to an entire file system are ignored.
    """
    _mount(str(source), target, "", MS_BIND, "")
    flags = functools.reduce(operator.or_, (_FLAGS.get(option, 0) for option in options), 0)
    if not flags:
        return
    try:
        _mount("", target, "", MS_BIND | MS_REMOUNT | flags, "")
    except OSError:
        unmount(target)
        raise


def mount_host(mount: HostMount, target: Path) -> None:
    """Perform a mount that the runtime specified. Raises OSError."""
    flags = 0
    if "rbind" in mount.options or "bind" in mount.options:
        flags = MS_BIND | MS_REC
    data = ",".join(option for option in mount.options if option not in ("ro", "rw", "bind", "rbind"))
    _mount(mount.source, target, mount.type, flags, data)


def unmount(path: Path) -> None:
    """Call umount2(2). Raises OSError."""
    if _libc.umount2(os.fsencode(path), 0):
        number = ctypes.get_errno()
        raise OSError(number, f"cannot unmount {path}: {os.strerror(number)}")


@contextlib.contextmanager
def without_submounts(directory: Path) -> Iterator[Path]:
    """Yield a path that shows what the mounts below `directory` cover, without mounting it. Raises OSError."""
    descriptor = _libc.syscall(_OPEN_TREE, _AT_FDCWD, os.fsencode(directory), _OPEN_TREE_CLONE | os.O_CLOEXEC)
    if descriptor < 0:
        number = ctypes.get_errno()
        raise OSError(number, f"cannot look below the mounts in {directory}: {os.strerror(number)}")
    try:
        yield Path(f"/proc/self/fd/{descriptor}")
    finally:
        os.close(descriptor)


def kernel_lacks(kind: str) -> bool:
    """Return whether the kernel is known not to have this type of file system. It loads the module, as for a mount."""
    if (descriptor := _libc.syscall(_FSOPEN, kind.encode(), _FSOPEN_CLOEXEC)) < 0:
        return ctypes.get_errno() == errno.ENODEV
    os.close(descriptor)
    return False


class MountEntry(NamedTuple):
    device: str
    """MAJOR:MINOR."""
    root: str
    """The directory of the file system that is mounted."""
    point: str
    kind: str
    options: tuple[str, ...]
    """The options of the file system, not those of this mount."""


def parse_mounts(table: bytes) -> Iterator[MountEntry]:
    """
    Parse /proc/self/mountinfo.

    The table includes the source path of each subPath mount, which a container chooses and which can hold any byte.
    The kernel escapes only spaces, tabs, newlines and backslashes.
    """
    for line in filter(None, table.split(b"\n")):
        fields = os.fsdecode(line).split(" ")
        kind, _, options = fields[fields.index("-", 6) + 1 :][:3]
        root, point = map(unescape, fields[3:5])
        yield MountEntry(fields[2], root, point, kind, tuple(options.split(",")))


def unescape(path: str) -> str:
    """Decode a path of the mount table or of /etc/fstab."""
    return _ESCAPE.sub(lambda match: chr(int(match[1], 8)), path)


def read_mounts() -> Iterator[MountEntry]:
    """Return this process's mounts, oldest first."""
    return iter(_parsed_mounts(Path("/proc/self/mountinfo").read_bytes()))


@functools.lru_cache(maxsize=1)
def _parsed_mounts(table: bytes) -> tuple[MountEntry, ...]:
    return tuple(parse_mounts(table))


def mounts_below(root: Path, kind: str = "") -> list[str]:
    """
    Return the mount points at or below `root`, newest first. `kind` filters by file system type prefix.

    The results start with `root`, although the kernel lists real paths and a parent such as /var/lib/kubelet may be a
    link. `root` itself is not examined, because it may be the mount point of a server that does not respond.
    """
    top = str(Path(os.path.realpath(root.parent), root.name))
    prefix = f"{top}/"
    below = (mount for mount in read_mounts() if mount.point == top or mount.point.startswith(prefix))
    return [f"{root}{mount.point[len(top) :]}" for mount in below if mount.kind.startswith(kind)][::-1]


def is_mount_point(path: Path) -> bool:
    """Return whether the path is a mount point. Unlike `os.path.ismount`, this detects bind mounts."""
    return str(path) in mounts_below(path)


def remove_mount_points(pattern: str, root: Path) -> None:
    """
    Delete empty mount points. Raises OSError if one is still mounted.

    A recursive delete could follow a concurrent mount into a user's data.
    """
    for location in root.glob(pattern):
        if location.is_dir():
            location.rmdir()
        else:
            location.unlink()


def is_mounted_disk(device: Path) -> bool:
    """Return whether a block device is mounted on this host."""
    number = device.stat().st_rdev
    wanted = f"{os.major(number)}:{os.minor(number)}"
    return any(mount.device == wanted for mount in read_mounts())
