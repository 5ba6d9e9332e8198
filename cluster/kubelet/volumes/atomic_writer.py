"""
Atomically replace the files of a ConfigMap, Secret or similar volume.

Files are stored in a temporary directory. `..data` is a symlink to it that is swapped by rename, and the visible files
are symlinks through `..data`. Programs rely on this layout, which matches upstream's pkg/volume/util/atomic_writer.go.
"""

import contextlib
import os
import tempfile
import time
from collections.abc import Iterable, Mapping
from pathlib import Path
from typing import NamedTuple

from cluster.kubelet.volumes.ownership import apply_fs_group
from cluster.process.file_trees import discard_tree

MAX_PATH_DEPTH = 100
DATA = "..data"
_NEW_DATA = "..data_tmp"


class FileContent(NamedTuple):
    data: bytes
    mode: int
    uid: int = -1
    """The file's owner; -1 keeps root."""


def write_files(target: Path, files: Mapping[str, FileContent], group: int | None = None) -> bool:
    """
    Make `target` contain exactly these files, given by relative path. Return False if it already did.

    Blocking. Raises OSError, in which case the old files remain.
    """
    for name in files:
        if Path(name).is_absolute() or ".." in Path(name).parts or not name:
            raise ValueError(f"file name {name!r} is outside its volume")
        if len(Path(name).parts) > MAX_PATH_DEPTH:
            raise ValueError(f"file name {name[:100]!r}... has more than {MAX_PATH_DEPTH} path components")
    current = target / DATA
    if current.exists() and _has_files(current, files):
        _link_names(target, files)  # an earlier write may have been interrupted
        return False
    target.mkdir(parents=True, exist_ok=True)
    fresh = Path(tempfile.mkdtemp(prefix=time.strftime("..%Y_%m_%d_%H_%M_%S.", time.gmtime()), dir=target))
    try:
        # mkdtemp uses mode 0700, but other users must be able to read the files.
        fresh.chmod(0o755)
        for name, content in files.items():
            _write_one(fresh, name, content)
        if group is not None:
            apply_fs_group(fresh, group, read_only=True)
        old = os.readlink(current) if current.is_symlink() else None
        temporary = target / _NEW_DATA
        temporary.unlink(missing_ok=True)
        temporary.symlink_to(fresh.name)
        temporary.replace(current)
    except OSError:
        discard_tree(fresh)
        raise
    _link_names(target, files)
    if old and old != fresh.name:
        discard_tree(target / old)
    return True


def make_mount_points(target: Path, paths: Iterable[str]) -> None:
    """
    Create directories for the mounts inside a volume, which the runtime cannot do in a read-only mount.

    They are beside `..data`, so updates leave them in place, and they hide a file of the same name. Blocking. Raises
    OSError.
    """
    for path in paths:
        directory = target
        for part in Path(path).parts:
            directory /= part
            if directory.is_symlink() or directory.name in (DATA, _NEW_DATA):
                break  # containers may already use the link
            directory.mkdir(0o755, exist_ok=True)


def _write_one(root: Path, name: str, content: FileContent) -> None:
    path = root / name
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_bytes(content.data)
    path.chmod(content.mode)
    if content.uid >= 0:
        os.chown(path, content.uid, -1)


def _has_files(current: Path, files: Mapping[str, FileContent]) -> bool:
    present = {str(p.relative_to(current)) for p in current.rglob("*") if p.is_file()}
    wanted = {str(Path(name)) for name in files}
    return present == wanted and all((current / name).read_bytes() == c.data for name, c in files.items())


def _link_names(target: Path, files: Mapping[str, FileContent]) -> None:
    wanted = {Path(name).parts[0] for name in files}
    for entry in target.iterdir():
        if entry.is_symlink() and not entry.name.startswith("..") and entry.name not in wanted:
            entry.unlink()
    for name in wanted:
        link = target / name
        if not link.is_symlink():
            with contextlib.suppress(FileExistsError):
                link.symlink_to(f"{DATA}/{name}")
