"""
Write files atomically, so that neither a reader nor a crash ever exposes a partial file.

Used for the provisioner's state and for the local state of services.
"""

import os
import tempfile
from pathlib import Path


def write_atomically(path: Path, content: bytes, *, mode: int = 0o600, durable: bool = True) -> None:
    """
    Write a file atomically, creating parent directories. It is private until `mode` is set. Raises OSError.

    `durable=False` skips fsync, for frequently written files that may be corrupted by a power loss.
    """
    path.parent.mkdir(parents=True, exist_ok=True)
    descriptor, temporary = tempfile.mkstemp(dir=path.parent, prefix=f".{path.name}.")
    try:
        with os.fdopen(descriptor, "wb") as out:
            out.write(content)
            out.flush()
            if durable:
                os.fsync(out.fileno())
        Path(temporary).chmod(mode)
        Path(temporary).replace(path)
    except BaseException:
        Path(temporary).unlink(missing_ok=True)
        raise


def sync_path(path: Path) -> None:
    """Flush a file to disk, or a directory, which makes a rename in it durable. Raises OSError."""
    descriptor = os.open(path, os.O_RDONLY | os.O_CLOEXEC)
    try:
        os.fsync(descriptor)
    finally:
        os.close(descriptor)
