"""
Apply an untrusted Btrfs send stream from standard input: `python receiver.py TARGET [BASE [PROGRESS...]]`.

`btrfs receive` lets a stream name any subvolume of the file system as its source, and is not meant for untrusted
streams. This program can read only BASE and TARGET, and write only TARGET: it follows no link, accepts no `..`, opens
only regular files, and has TARGET as its root directory. It imports only the standard library, to start quickly.

A few bytes of a stream can write any amount. So it counts what it writes, and regularly sends that number to its
standard output, a socket. It continues when the kubelet has measured the free space and answered. The number
is followed by its progress, with which another receiver can continue on a snapshot of TARGET from that moment.

Source: fs/btrfs/send.h, version 1. The envelope has authenticated the stream, so its checksums are not verified.
"""

import contextlib
import ctypes
import errno
import fcntl
import io
import os
import stat
import struct
import sys
import zlib
from collections.abc import Callable, Iterator

_MAGIC = b"btrfs-stream\0\1\0\0\0"
_COMMAND, _ATTRIBUTE, _TIME = struct.Struct("<IH4x"), struct.Struct("<HH"), struct.Struct("<qI")
_MAX_COMMAND_BYTES = 2**17
_SUBVOLUME, _SNAPSHOT, _WRITE, _CLONE, _TRUNCATE, _END = 1, 2, 15, 16, 17, 21
_UUID, _SIZE, _MODE, _UID, _GID, _MTIME, _ATIME, _XATTR_NAME, _XATTR_DATA = 1, 4, 5, 6, 7, 10, 11, 13, 14
_PATH, _PATH_TO, _PATH_LINK, _OFFSET, _DATA = 15, 16, 17, 18, 19
_CLONE_UUID, _CLONE_PATH, _CLONE_OFFSET, _CLONE_LENGTH = 20, 22, 23, 24
CLONE_RANGE = 0x4020940D
_HOST_XATTRS = (b"btrfs.", *b"security.selinux security.SMACK64 security.apparmor security.ima security.evm".split())
"""These have a meaning for the host that receives them."""
_ACCESS_ACL, _DEFAULT_ACL = "system.posix_acl_access", "system.posix_acl_default"
_DIRECTORY = os.O_PATH | os.O_DIRECTORY | os.O_NOFOLLOW
_COPY_BYTES, _CLONE_BYTES, _BLOCK = 2**20, 2**24, 4096
_COMMAND_COST = 256
_CLONE_SHARE = 16
"""A clone of fragmented data needs up to about this share of its length for metadata."""
_PUNCH_HOLE, _BEGIN_WRITING = 3, 2
_UNWRITTEN_BYTES = 4 * 2**20
CREDIT = 8 * 2**20
"""What the receiver may write between two answers."""
_CREDIT_COMMANDS = 1024
"""A small change can also copy a block of metadata that the base shares."""
REQUEST_BYTES = 512
INCOMPLETE = 75
"""The exit code if the stream has ended early. TARGET is then as it was at the last request."""

Attributes = dict[int, bytes]
_libc = ctypes.CDLL(None, use_errno=True)


class _Budget:
    def __init__(self, progress: Callable[[], tuple[int, ...]]) -> None:
        self._spent = self._granted = self._commands = 0
        self._progress = progress

    def spend(self, size: int) -> None:
        """Call it before writing."""
        self._spent, self._commands = self._spent + size, self._commands + 1
        if self._spent > self._granted or self._commands > _CREDIT_COMMANDS:
            self.ask()

    def ask(self) -> None:
        os.write(1, " ".join(map(str, (self._spent, *self._progress()))).encode())
        if not os.read(1, 1):
            raise OSError(errno.ENOSPC, "the kubelet has granted no more space")
        self._granted, self._commands = self._spent + CREDIT, 0


class _Commands:
    def __init__(self) -> None:
        self.offset = self.checksum = 0
        """The length and the CRC-32 of the stream before the command that is being applied."""

    def read(self, stream: io.BufferedIOBase) -> Iterator[tuple[int, Attributes]]:
        """Raises EOFError if the stream ends early."""
        if not self.offset:
            if _exactly(stream, len(_MAGIC)) != _MAGIC:
                raise ValueError("it is not a Btrfs stream of version 1")
            self._pass(_MAGIC)
        while True:
            length, command = _COMMAND.unpack(head := _exactly(stream, _COMMAND.size))
            if length > _MAX_COMMAND_BYTES:
                raise ValueError("a command is too long")
            body = _exactly(stream, length)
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
            self._pass(head)
            self._pass(body)

    def _pass(self, data: bytes) -> None:
        self.offset, self.checksum = self.offset + len(data), zlib.crc32(data, self.checksum)


def _exactly(stream: io.BufferedIOBase, size: int) -> bytes:
    if len(data := stream.read(size)) < size:
        raise EOFError
    return data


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


def _change_mode(name: bytes, attributes: Attributes) -> None:
    if stat.S_ISLNK(os.lstat(name).st_mode):
        raise ValueError("it changes the mode of a link")
    os.chmod(name, stat.S_IMODE(_number(attributes[_MODE])))


def _change_owner(name: bytes, attributes: Attributes) -> None:
    """This clears the set-user-ID bit, and the stream sends only a mode that has changed."""
    mode = os.lstat(name).st_mode
    os.lchown(name, _number(attributes[_UID]), _number(attributes[_GID]))
    if mode & (stat.S_ISUID | stat.S_ISGID):
        os.chmod(name, stat.S_IMODE(mode))


def _create(name: bytes, mode: int) -> None:
    """A device gets the number 0, which no driver has. Nothing keeps the ACLs that it inherits from the directory."""
    if stat.S_ISDIR(mode):
        os.mkdir(name, mode)
    else:
        os.mknod(name, mode)
    for inherited in {_ACCESS_ACL, _DEFAULT_ACL}.intersection(os.listxattr(name)):
        os.removexattr(name, inherited)


def _punch_hole(file: int, offset: int, length: int) -> None:
    if (end := offset + length) >= os.fstat(file).st_size:
        os.ftruncate(file, end)
        length += -end % _BLOCK
    if _libc.fallocate(file, _PUNCH_HOLE, ctypes.c_int64(offset), ctypes.c_int64(length)):
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))


def _begin_writing(file: int) -> None:
    """Let the disk work while the stream arrives. Writing it all at the next sync would stall the node's Pods too."""
    if _libc.sync_file_range(file, ctypes.c_int64(0), ctypes.c_int64(0), _BEGIN_WRITING):
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))


def _set_xattr(name: bytes, attributes: Attributes) -> None:
    if not attributes[_XATTR_NAME].startswith(_HOST_XATTRS):
        os.setxattr(name, attributes[_XATTR_NAME], attributes[_XATTR_DATA], follow_symlinks=False)


def _remove_xattr(name: bytes, attributes: Attributes) -> None:
    # A write has already removed the capabilities.
    present = map(os.fsencode, os.listxattr(name, follow_symlinks=False))
    if not attributes[_XATTR_NAME].startswith(_HOST_XATTRS) and attributes[_XATTR_NAME] in present:
        os.removexattr(name, attributes[_XATTR_NAME], follow_symlinks=False)


class _Receiver:
    def __init__(self, target: int, base: int | None) -> None:
        self._target, self._base = target, base
        self._uuid, self._budget, self._commands = 0, _Budget(self._progress), _Commands()
        self._new_inode = 0
        """The file that the stream has created last."""
        self._root_times = (root := os.fstat(target)).st_atime_ns, root.st_mtime_ns
        """Every new file begins in the root directory, whose times the stream does not restore afterwards."""
        self._hole_end = -1
        """In the open file."""
        self._unwritten = 0
        """What the open file has got since the kernel was last asked to write it to the disk."""
        self._open: tuple[bytes, int] | None = None
        self._in_directory: dict[int, Callable[[bytes, Attributes], object]] = {
            3: self._create_file,
            4: lambda name, _: _create(name, stat.S_IFDIR | 0o700),
            5: lambda name, _: _create(name, stat.S_IFCHR | 0o600),
            6: lambda name, _: _create(name, stat.S_IFIFO | 0o600),
            7: lambda name, _: _create(name, stat.S_IFSOCK | 0o600),
            8: lambda name, attributes: os.symlink(attributes[_PATH_LINK], name),
            9: self._rename,
            10: self._link,
            11: lambda name, _: os.unlink(name),
            12: lambda name, _: os.rmdir(name),
            13: _set_xattr,
            14: _remove_xattr,
            18: _change_mode,
            19: _change_owner,
            20: self._set_times,
        }
        """The commands that get a name in the working directory."""

    def _progress(self) -> tuple[int, ...]:
        """The command that has begun is applied again. Only writes and clones ask for space after a change."""
        position = self._commands.offset, self._commands.checksum
        return *position, self._uuid, self._new_inode, self._hole_end, *self._root_times

    def resume(self, offset: int, checksum: int, *state: int) -> None:
        self._commands.offset, self._commands.checksum = offset, checksum
        self._uuid, self._new_inode, self._hole_end, accessed, modified = state
        self._root_times = accessed, modified

    def apply(self, stream: io.BufferedIOBase) -> None:
        try:
            self._apply(self._commands.read(stream))
        except EOFError:
            self._budget.ask()
            raise

    def _apply(self, commands: Iterator[tuple[int, Attributes]]) -> None:
        if not self._commands.offset:
            first, attributes = next(commands)
            if first != (_SUBVOLUME if self._base is None else _SNAPSHOT):
                raise ValueError("it has another base")
            self._uuid = _number(attributes[_UUID][:16])
        for command, attributes in commands:
            if command == _WRITE:
                self._write(self._file(attributes[_PATH]), attributes[_DATA], _number(attributes[_OFFSET]))
                continue
            self._budget.spend(_COMMAND_COST + 2 * sum(map(len, attributes.values())))
            if command == _CLONE:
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
        os.utime("/", ns=self._root_times)
        self._budget.ask()

    def _set_times(self, name: bytes, attributes: Attributes) -> None:
        times = _nanoseconds(attributes[_ATIME]), _nanoseconds(attributes[_MTIME])
        os.utime(name, ns=times, follow_symlinks=False)
        if not attributes[_PATH]:
            self._root_times = times

    def _create_file(self, name: bytes, _: Attributes) -> None:
        _create(name, stat.S_IFREG | 0o600)
        self._new_inode = os.lstat(name).st_ino

    def _write(self, file: int, data: bytes, offset: int) -> None:
        if data and not data[0] and data == bytes(len(data)) and self._is_hole(file, offset):
            self._budget.spend(_COMMAND_COST + (_BLOCK if offset % _BLOCK or len(data) % _BLOCK else 0))
            _punch_hole(file, offset, len(data))
            self._hole_end = offset + len(data)
            return
        touched = offset % _BLOCK + len(data)
        self._budget.spend(_COMMAND_COST + touched + -touched % _BLOCK)
        self._unwritten += len(data)
        while data:
            written = os.pwrite(file, data, offset)
            data, offset = data[written:], offset + written
        if self._unwritten >= _UNWRITTEN_BYTES:
            self._unwritten = 0
            _begin_writing(file)

    def _is_hole(self, file: int, offset: int) -> bool:
        """The kernel sends a hole as zeros if the base has data in any part of it. Other zeros are data."""
        status = os.fstat(file)
        return status.st_ino != self._new_inode and (offset < status.st_size or offset == self._hole_end)

    def _file(self, path: bytes) -> int:
        if self._open is None or self._open[0] != path:
            self._close()
            self._open = path, _open_file(self._target, path, os.O_WRONLY)
        return self._open[1]

    def _close(self) -> None:
        if self._open is not None:
            os.close(self._open[1])
            self._open, self._hole_end, self._unwritten = None, -1, 0

    def _rename(self, name: bytes, attributes: Attributes) -> None:
        with _entry(self._target, attributes[_PATH_TO]) as (parent, new):
            os.rename(name, new, dst_dir_fd=parent)

    def _link(self, name: bytes, attributes: Attributes) -> None:
        with _entry(self._target, attributes[_PATH_LINK]) as (parent, existing):
            os.link(existing, name, src_dir_fd=parent, follow_symlinks=False)

    def _clone(self, attributes: Attributes) -> None:
        root = self._target if _number(attributes[_CLONE_UUID]) == self._uuid or self._base is None else self._base
        start, length, offset = (_number(attributes[key]) for key in (_CLONE_OFFSET, _CLONE_LENGTH, _OFFSET))
        target, source = self._file(attributes[_PATH]), _open_file(root, attributes[_CLONE_PATH], os.O_RDONLY)
        try:
            if start + length > os.fstat(source).st_size:
                raise ValueError("it clones more than a file has")
            for done in range(0, length, _CLONE_BYTES):
                self._clone_part(source, start + done, min(_CLONE_BYTES, length - done), target, offset + done)
        finally:
            os.close(source)

    def _clone_part(self, source: int, start: int, length: int, target: int, offset: int) -> None:
        self._budget.spend(length // _CLONE_SHARE)
        try:
            fcntl.ioctl(target, CLONE_RANGE, struct.pack("=qQQQ", source, start, length, offset))
        except OSError as error:
            # Only one of the files has checksums, or the nodes have different page sizes.
            if error.errno != errno.EINVAL:
                raise
            for done in range(0, length, _COPY_BYTES):
                self._write(target, os.pread(source, min(_COPY_BYTES, length - done), start + done), offset + done)


def main(target: str, base: str = "", *progress: str) -> str | int | None:
    """Return the error, if any."""
    receiver = _Receiver(os.open(target, _DIRECTORY), os.open(base, _DIRECTORY) if base else None)
    if progress:
        receiver.resume(*map(int, progress))
    os.chdir(target)
    os.chroot(".")
    try:
        with io.BufferedReader(io.FileIO(0), _COPY_BYTES) as stream:
            receiver.apply(stream)
    except EOFError:
        sys.stderr.write("the stream is invalid: a command is incomplete")
        return INCOMPLETE
    except OSError as error:
        return f"cannot apply the stream: {error}"
    except (ValueError, KeyError, OverflowError, StopIteration, struct.error) as error:
        return f"the stream is invalid: {error!r}"
    return None


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
