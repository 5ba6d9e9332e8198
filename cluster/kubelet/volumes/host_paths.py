"""Check hostPath volumes against their type. Blocking."""

import contextlib
import stat
from pathlib import Path

from cluster.kubelet.volumes.volume import VolumeError


def check_host_path(path: str, kind: str) -> None:
    """Check the path's type, creating the path for the OrCreate types. Raises VolumeError with upstream's message."""
    target = Path(path)
    if kind == "DirectoryOrCreate" and not target.exists():
        target.mkdir(mode=0o755, parents=True, exist_ok=True)
    elif kind == "FileOrCreate" and not target.exists():
        try:
            target.touch(mode=0o644)
        except OSError as error:
            raise VolumeError(f"open {path}: {str(error.strerror).lower()}") from error
    tests = {
        "Directory": (stat.S_ISDIR, "directory"), "DirectoryOrCreate": (stat.S_ISDIR, "directory"),
        "File": (stat.S_ISREG, "file"), "FileOrCreate": (stat.S_ISREG, "file"),
        "Socket": (stat.S_ISSOCK, "socket file"), "CharDevice": (stat.S_ISCHR, "character device"),
        "BlockDevice": (stat.S_ISBLK, "block device"),
    }  # fmt: skip
    if kind in tests:
        check, description = tests[kind]
        with contextlib.suppress(FileNotFoundError, NotADirectoryError):
            if check(target.stat().st_mode):
                return
        raise VolumeError(f"hostPath type check failed: {path} is not a {description}")
