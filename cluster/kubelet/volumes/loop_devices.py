"""
Attach files as loop devices. All functions block.

Hosts that are containers have no udev, so missing nodes in /dev are created here. Source: linux/loop.h.

An attached device is only ever opened for reading. A kernel without CONFIG_BLK_DEV_WRITE_MOUNTED refuses to mount a
device that is open for writing, and to open a mounted one for writing.
"""

import contextlib
import errno
import fcntl
import os
import stat
import struct
from collections.abc import Iterator
from pathlib import Path

_CONTROL, _CONTROL_NUMBER, _MAJOR = Path("/dev/loop-control"), os.makedev(10, 237), 7
_FREE, _CONFIGURE, _CLEAR, _STATUS, _RESIZE = 0x4C82, 0x4C0A, 0x4C01, 0x4C05, 0x4C07
_AUTOCLEAR, _DIRECT_IO = 4, 16
_INFO = struct.Struct("=QQQQQIIII64s64s32sQQ")
_CONFIGURATION = struct.Struct(f"=II{_INFO.size}s64x")
_TRIES = 20
"""Attempts to get a free device, because other programs may take it first."""


def device_of(file: Path) -> Path | None:
    """Return the loop device backed by a file, even if the file has been renamed. Raises OSError."""
    wanted = file.stat()
    for reported in Path("/sys/block").glob("loop*/loop/backing_file"):
        with contextlib.suppress(OSError):  # the device was detached meanwhile
            if Path(reported.read_text().strip()).name == file.name:
                device = _node(int(reported.parts[-3].removeprefix("loop")))
                if _is_backed_by(device, wanted):
                    return device
    return None


@contextlib.contextmanager
def attached(file: Path, *, direct: bool = False) -> Iterator[Path]:
    """
    Attach a file as a device that detaches itself when it is neither mounted nor held by this context.

    With `direct`, the file's pages are not cached a second time, if its file system allows that.
    """
    device, opened = _attach(file, _AUTOCLEAR | (_DIRECT_IO if direct else 0))
    try:
        yield device
    finally:
        os.close(opened)


def attach(file: Path) -> Path:
    """Attach a file as a device until `detach` is called. Idempotent. Raises OSError."""
    device, opened = _attach(file, 0)
    os.close(opened)
    return device


def detach(file: Path) -> None:
    """Detach the file's loop device, if any. Raises OSError."""
    if file.exists() and (device := device_of(file)) is not None:
        with _open_descriptor(device) as opened:
            fcntl.ioctl(opened, _CLEAR)


def fit(device: Path) -> None:
    """Update the device's size after its file has grown. Raises OSError."""
    with _open_descriptor(device) as opened:
        fcntl.ioctl(opened, _RESIZE)


def forbid_discard(device: Path) -> None:
    """Keep `fstrim` from punching holes into the device's file, if the host allows that. A container does not."""
    setting = Path("/sys/block", device.name, "queue", "discard_max_bytes")
    if os.access(setting, os.W_OK) and int(setting.read_text()):
        setting.write_text("0")


def _attach(file: Path, flags: int) -> tuple[Path, int]:
    """Attach a file and return the device with an open descriptor that keeps it attached."""
    wanted = file.stat()
    for _ in range(_TRIES):
        if (device := device_of(file)) is not None:
            opened = os.open(device, os.O_RDONLY | os.O_CLOEXEC)
            if _backing_file(opened) == (wanted.st_dev, wanted.st_ino):
                return device, opened
            os.close(opened)  # it was detached while being opened
            continue
        with _open_descriptor(_control()) as control:
            device = _node(fcntl.ioctl(control, _FREE))
        try:
            with _open_descriptor(device, os.O_RDWR) as opened, _open_descriptor(file, os.O_RDWR) as backing:
                name = os.fsencode(file)[-63:]
                info = _INFO.pack(0, 0, 0, 0, 0, 0, 0, 0, flags, name, b"", b"", 0, 0)
                fcntl.ioctl(opened, _CONFIGURE, _CONFIGURATION.pack(backing, 0, info))
                return device, os.open(device, os.O_RDONLY | os.O_CLOEXEC)
        except OSError as error:
            if error.errno != errno.EBUSY:
                raise
    raise OSError(errno.EBUSY, f"cannot get a free loop device for {file}")


def can_attach() -> bool:
    """Return whether this host may use loop devices, which an unprivileged container may not."""
    try:
        with _open_descriptor(_control()):
            return True
    except OSError:
        return False


def _control() -> Path:
    if not _CONTROL.exists():
        with contextlib.suppress(FileExistsError):
            os.mknod(_CONTROL, stat.S_IFCHR | 0o600, _CONTROL_NUMBER)
    return _CONTROL


def _node(number: int) -> Path:
    device = Path(f"/dev/loop{number}")
    if not device.exists():
        with contextlib.suppress(FileExistsError):
            os.mknod(device, stat.S_IFBLK | 0o600, os.makedev(_MAJOR, number))
    return device


def _is_backed_by(device: Path, file: os.stat_result) -> bool:
    with _open_descriptor(device) as opened:
        return _backing_file(opened) == (file.st_dev, file.st_ino)


def _backing_file(opened: int) -> tuple[int, int] | None:
    """Return the (device, inode) of the backing file, or None if the loop device is free."""
    buffer = bytearray(_INFO.size)
    try:
        fcntl.ioctl(opened, _STATUS, buffer)
    except OSError as error:
        if error.errno == errno.ENXIO:
            return None
        raise
    info = _INFO.unpack(buffer)
    return info[0], info[1]


@contextlib.contextmanager
def _open_descriptor(path: Path, mode: int = os.O_RDONLY) -> Iterator[int]:
    descriptor = os.open(path, mode | os.O_CLOEXEC)
    try:
        yield descriptor
    finally:
        os.close(descriptor)
