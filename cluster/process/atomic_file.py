"""
Replace files so that a reader never sees a partial one, and a power cut undoes nothing that has been reported.

All functions block and raise OSError. See cluster/decisions/0092-power-cuts.md.
"""

import ctypes
import errno
import os
import tempfile
from pathlib import Path

SHELL_FUNCTIONS = """
rename_durably() { sync -- "$1" && mv -T -- "$1" "$2" && sync -- "$(dirname -- "$2")"; }
rename_tree_durably() { sync -f -- "$1" && rename_durably "$1" "$2"; }
"""
"""The functions of the same names, for the scripts that run on hosts."""


def write_atomically(path: Path, content: bytes, *, mode: int = 0o600, durable: bool = True) -> None:
    """
    Write a file, creating parent directories. It is private until `mode` is set.

    `durable=False` does not wait for the disk. After a power cut, the file may then be old, empty or damaged.
    """
    path.parent.mkdir(parents=True, exist_ok=True)
    descriptor, temporary = tempfile.mkstemp(dir=path.parent, prefix=f".{path.name}.")
    try:
        with os.fdopen(descriptor, "wb") as out:
            out.write(content)
            os.fchmod(descriptor, mode)
        if durable:
            rename_durably(Path(temporary), path)
        else:
            Path(temporary).replace(path)
    except BaseException:
        Path(temporary).unlink(missing_ok=True)
        raise


def rename_durably(source: Path, target: Path) -> None:
    """Write a file to disk, and then its new name. Of a directory, this writes the entries but not their data."""
    sync_path(source)
    source.replace(target)
    sync_path(target.parent)


def rename_tree_durably(source: Path, target: Path) -> None:
    """Write a directory to disk with all its files, and then its new name."""
    sync_file_system(source)
    rename_durably(source, target)


def remove_durably(path: Path) -> None:
    """Delete a file, if it exists, so that a power cut does not bring it back."""
    try:
        path.unlink()
    except FileNotFoundError:
        return
    sync_path(path.parent)


def sync_path(path: Path) -> None:
    """Write a file to disk, or the entries of a directory."""
    descriptor = os.open(path, os.O_RDONLY | os.O_CLOEXEC)
    try:
        os.fsync(descriptor)
    except OSError as error:
        if error.errno != errno.EINVAL:  # shared folders and some network file systems cannot sync a directory
            raise
    finally:
        os.close(descriptor)


def sync_file_system(path: Path) -> None:
    """Write the file system of `path` to disk, including mapped pages. For many files, that is faster than `fsync`."""
    libc = ctypes.CDLL(None, use_errno=True)
    if not hasattr(libc, "syncfs"):  # macOS
        os.sync()
        return
    descriptor = os.open(path, os.O_RDONLY | os.O_CLOEXEC)
    try:
        if libc.syncfs(descriptor):
            number = ctypes.get_errno()
            raise OSError(number, os.strerror(number), str(path))
    finally:
        os.close(descriptor)
