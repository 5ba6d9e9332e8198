"""
Apply an untrusted Btrfs send stream from standard input: `python receiver.py TARGET [BASE]`.

`btrfs receive` lets a stream name any subvolume of the file system as its source, and is not meant for untrusted
streams. This program can read only BASE and TARGET, and write only TARGET: it follows no link, accepts no `..`, opens
only regular files, and has TARGET as its root directory. It imports only the standard library, to start quickly.

Source: fs/btrfs/send.h, version 1. The envelope has authenticated the stream, so its checksums are not verified.
"""

import contextlib
import errno
import fcntl
import os
import stat
import struct
import sys
from collections.abc import Callable, Iterator
from typing import BinaryIO

_MAGIC = b"btrfs-stream\0\1\0\0\0"
_COMMAND, _ATTRIBUTE, _TIME = struct.Struct("<IH4x"), struct.Struct("<HH"), struct.Struct("<qI")
_MAX_COMMAND_BYTES = 2**17
_SUBVOLUME, _SNAPSHOT, _WRITE, _CLONE, _TRUNCATE, _END = 1, 2, 15, 16, 17, 21
_UUID, _SIZE, _MODE, _UID, _GID, _MTIME, _ATIME, _XATTR_NAME, _XATTR_DATA = 1, 4, 5, 6, 7, 10, 11, 13, 14
_PATH, _PATH_TO, _PATH_LINK, _OFFSET, _DATA = 15, 16, 17, 18, 19
_CLONE_UUID, _CLONE_PATH, _CLONE_OFFSET, _CLONE_LENGTH = 20, 22, 23, 24
_CLONE_RANGE = 0x4020940D
_XATTRS = (b"user.", b"system.posix_acl_", b"security.capability")
"""Others have a meaning for the host, such as SELinux labels and the properties of Btrfs."""
_DIRECTORY = os.O_PATH | os.O_DIRECTORY | os.O_NOFOLLOW
_COPY_BYTES = 2**20

Attributes = dict[int, bytes]


def _commands(stream: BinaryIO) -> Iterator[tuple[int, Attributes]]:
    if stream.read(len(_MAGIC)) != _MAGIC:
        raise ValueError("it is not a Btrfs stream of version 1")
    while True:
        length, command = _COMMAND.unpack(stream.read(_COMMAND.size))
        if length > _MAX_COMMAND_BYTES or len(body := stream.read(length)) < length:
            raise ValueError("a command is too long or incomplete")
        if command == _END:
            if stream.read(1):
                raise ValueError("it continues after its end")
            return
        attributes, start = {}, 0
        while start < length:
            kind, size = _ATTRIBUTE.unpack_from(body, start)
            start += _ATTRIBUTE.size + size
            attributes[kind] = body[start - size : start]
        yield command, attributes


def _number(data: bytes) -> int:
    return int.from_bytes(data, "little")


def _nanoseconds(data: bytes) -> int:
    seconds, fraction = _TIME.unpack(data)
    return int(seconds * 10**9 + fraction)


@contextlib.contextmanager
def _entry(root: int, path: bytes) -> Iterator[tuple[int, bytes]]:
    """Yield a descriptor of the path's directory, and its last name. Nothing else changes these files meanwhile."""
    *directories, name = parts = path.split(b"/") if path else [b"."]
    if b".." in parts or b"" in parts:
        raise ValueError(f"the path {path[:200]!r} leaves the volume")
    parent = os.dup(root)
    try:
        for directory in directories:
            previous, parent = parent, os.open(directory, _DIRECTORY, dir_fd=parent)
            os.close(previous)
        yield parent, name
    finally:
        os.close(parent)


def _open_file(root: int, path: bytes, flags: int) -> int:
    with _entry(root, path) as (parent, name):
        if not stat.S_ISREG(os.stat(name, dir_fd=parent, follow_symlinks=False).st_mode):
            raise ValueError(f"{path[:200]!r} is not a regular file")
        return os.open(name, flags | os.O_NOFOLLOW | os.O_NOATIME, dir_fd=parent)


def _write(file: int, data: bytes, offset: int) -> None:
    while data:
        written = os.pwrite(file, data, offset)
        data, offset = data[written:], offset + written


def _change_mode(name: bytes, attributes: Attributes) -> None:
    if stat.S_ISLNK(os.lstat(name).st_mode):
        raise ValueError("it changes the mode of a link")
    os.chmod(name, stat.S_IMODE(_number(attributes[_MODE])))


def _set_times(name: bytes, attributes: Attributes) -> None:
    os.utime(name, ns=(_nanoseconds(attributes[_ATIME]), _nanoseconds(attributes[_MTIME])), follow_symlinks=False)


def _set_xattr(name: bytes, attributes: Attributes) -> None:
    if attributes[_XATTR_NAME].startswith(_XATTRS):
        os.setxattr(name, attributes[_XATTR_NAME], attributes[_XATTR_DATA], follow_symlinks=False)


def _remove_xattr(name: bytes, attributes: Attributes) -> None:
    # A write has already removed the capabilities.
    present = map(os.fsencode, os.listxattr(name, follow_symlinks=False))
    if attributes[_XATTR_NAME].startswith(_XATTRS) and attributes[_XATTR_NAME] in present:
        os.removexattr(name, attributes[_XATTR_NAME], follow_symlinks=False)


class _Receiver:
    def __init__(self, target: int, base: int | None) -> None:
        self._target, self._base = target, base
        self._uuid = b""
        self._open: tuple[bytes, int] | None = None
        self._in_directory: dict[int, Callable[[bytes, Attributes], object]] = {
            3: lambda name, _: os.mknod(name, stat.S_IFREG | 0o600),
            4: lambda name, _: os.mkdir(name, 0o700),
            5: lambda name, _: os.mknod(name, stat.S_IFCHR | 0o600, 0),  # no driver has the number 0
            6: lambda name, _: os.mknod(name, stat.S_IFIFO | 0o600),
            7: lambda name, _: os.mknod(name, stat.S_IFSOCK | 0o600),
            8: lambda name, attributes: os.symlink(attributes[_PATH_LINK], name),
            9: self._rename,
            10: self._link,
            11: lambda name, _: os.unlink(name),
            12: lambda name, _: os.rmdir(name),
            13: _set_xattr,
            14: _remove_xattr,
            18: _change_mode,
            19: lambda name, attributes: os.lchown(name, _number(attributes[_UID]), _number(attributes[_GID])),
            20: _set_times,
        }
        """The commands that get a name in the working directory."""

    def apply(self, stream: BinaryIO) -> None:
        commands = _commands(stream)
        first, attributes = next(commands)
        if first != (_SUBVOLUME if self._base is None else _SNAPSHOT):
            raise ValueError("it has another base")
        self._uuid = attributes[_UUID]
        for command, attributes in commands:
            if command == _WRITE:
                _write(self._file(attributes[_PATH]), attributes[_DATA], _number(attributes[_OFFSET]))
            elif command == _CLONE:
                self._clone(attributes)
            elif command == _TRUNCATE:
                os.ftruncate(self._file(attributes[_PATH]), _number(attributes[_SIZE]))
            elif command in self._in_directory:
                self._close()
                with _entry(self._target, attributes[_PATH]) as (parent, name):
                    os.fchdir(parent)
                    self._in_directory[command](name, attributes)
            else:
                raise ValueError(f"it has the unknown command {command}")
        self._close()

    def _file(self, path: bytes) -> int:
        if self._open is None or self._open[0] != path:
            self._close()
            self._open = path, _open_file(self._target, path, os.O_WRONLY)
        return self._open[1]

    def _close(self) -> None:
        if self._open is not None:
            os.close(self._open[1])
            self._open = None

    def _rename(self, name: bytes, attributes: Attributes) -> None:
        with _entry(self._target, attributes[_PATH_TO]) as (parent, new):
            os.rename(name, new, dst_dir_fd=parent)

    def _link(self, name: bytes, attributes: Attributes) -> None:
        with _entry(self._target, attributes[_PATH_LINK]) as (parent, existing):
            os.link(existing, name, src_dir_fd=parent, follow_symlinks=False)

    def _clone(self, attributes: Attributes) -> None:
        root = self._target if attributes[_CLONE_UUID] == self._uuid or self._base is None else self._base
        start, length, offset = (_number(attributes[key]) for key in (_CLONE_OFFSET, _CLONE_LENGTH, _OFFSET))
        target, source = self._file(attributes[_PATH]), _open_file(root, attributes[_CLONE_PATH], os.O_RDONLY)
        try:
            fcntl.ioctl(target, _CLONE_RANGE, struct.pack("=qQQQ", source, start, length, offset))
        except OSError as error:
            # Only one of the files has checksums, or the nodes have different page sizes.
            if error.errno != errno.EINVAL or start + length > os.fstat(source).st_size:
                raise
            for done in range(0, length, _COPY_BYTES):
                _write(target, os.pread(source, min(_COPY_BYTES, length - done), start + done), offset + done)
        finally:
            os.close(source)


def main(target: str, base: str = "") -> str | None:
    """Return the error, if any."""
    receiver = _Receiver(os.open(target, _DIRECTORY), os.open(base, _DIRECTORY) if base else None)
    os.chdir(target)
    os.chroot(".")
    try:
        with open(0, "rb", buffering=_COPY_BYTES) as stream:
            receiver.apply(stream)
    except OSError as error:
        return f"cannot apply the stream: {error}"
    except (ValueError, KeyError, OverflowError, StopIteration, struct.error) as error:
        return f"the stream is invalid: {error!r}"
    return None


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
