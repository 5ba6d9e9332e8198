"""An ext4 file system that loses what a power cut would lose, without a machine of its own. It needs root."""

import contextlib
import fcntl
import struct
import subprocess
from collections.abc import Iterator
from pathlib import Path

from cluster.kubelet.volumes.mounts import mounts_below
from cluster.process.file_trees import opened_directory
from tests.waiting import eventually

_SHUT_DOWN, _WITHOUT_JOURNAL_FLUSH = 0x8004587D, struct.pack("=I", 2)  # source: linux/ext4.h
_OPTIONS = "loop,commit=600,noauto_da_alloc"


@contextlib.contextmanager
def lossy_disk(image: Path, point: Path, size: str = "64M") -> Iterator[Path]:
    point.mkdir()
    subprocess.run(["mkfs.ext4", "-q", image, size], check=True, capture_output=True)
    _mount(image, point)
    try:
        yield point
    finally:
        _unmount(point)
        image.unlink()


def cut_power(image: Path, point: Path) -> None:
    """Drop everything that has not been synced, and mount the disk again. Nothing may have files open in it."""
    with opened_directory(point) as directory:
        fcntl.ioctl(directory, _SHUT_DOWN, _WITHOUT_JOURNAL_FLUSH)
    _unmount(point)
    _wait_until_detached(image)  # otherwise `mount` would use the old file system again
    _mount(image, point)


def _mount(image: Path, point: Path) -> None:
    subprocess.run(["mount", "-o", _OPTIONS, image, point], check=True)


def _unmount(point: Path) -> None:
    for each in mounts_below(point):
        if each != str(point):
            subprocess.run(["umount", each], check=True)
    _wait_until_detached(point)
    subprocess.run(["umount", point], check=True)


def _wait_until_detached(path: Path) -> None:
    """Wait until no loop device has a file at or below `path`. A machine that boots keeps all mounts for a moment."""

    def is_detached() -> bool:
        files = subprocess.check_output(["losetup", "--noheadings", "--output=BACK-FILE"], text=True)
        return not any(Path(file.strip()).is_relative_to(path) for file in files.splitlines())

    eventually(is_detached, f"no loop device uses {path}")
