"""Unpack a .deb file: an ar archive that contains data.tar, usually compressed."""

import io
import os
import shutil
import tarfile
from collections.abc import Callable
from pathlib import Path, PurePosixPath

from provisioner.bundle.errors import BundleBuildError

_MAGIC = b"!<arch>\n"
_HEADER_SIZE = 60


def unpack_deb(deb: Path, target: Path, wanted: Callable[[str], bool] = lambda _: True) -> None:
    """
    Unpack the files whose relative path is `wanted`. Absolute symbolic links are changed to point into `target`.

    Owners, setuid bits and device files are not restored.
    """
    target.mkdir(parents=True, exist_ok=True)
    root = target.resolve()
    try:
        with tarfile.open(fileobj=io.BytesIO(_data_member(deb.read_bytes())), mode="r|*") as tar:
            for member in tar:
                name = str(PurePosixPath(member.name))
                if not member.isdir() and wanted(name):
                    _extract(tar, member, _inside(root, name), root)
    except (tarfile.TarError, ValueError) as error:
        raise BundleBuildError(
            f"cannot unpack {deb.name}", why=str(error), next_step="Report this as a bug in Hanse."
        ) from error


def _extract(tar: tarfile.TarFile, member: tarfile.TarInfo, path: Path, root: Path) -> None:
    path.parent.mkdir(parents=True, exist_ok=True)
    path.unlink(missing_ok=True)
    if member.issym():
        link = member.linkname
        path.symlink_to(os.path.relpath(root / link.lstrip("/"), path.parent) if link.startswith("/") else link)
    elif member.islnk():
        os.link(_inside(root, member.linkname), path, follow_symlinks=False)
    elif (content := tar.extractfile(member)) is not None:
        with path.open("wb") as out:
            shutil.copyfileobj(content, out, 1 << 20)
        path.chmod(0o755 if member.mode & 0o100 else 0o644)


def _inside(root: Path, name: str) -> Path:
    path = root / name
    if ".." in path.parts[len(root.parts) :] or not path.parent.resolve().is_relative_to(root):
        raise ValueError(f"{name} is outside the target directory")
    return path


def _data_member(content: bytes) -> bytes:
    if not content.startswith(_MAGIC):
        raise ValueError("not an ar archive")
    offset = len(_MAGIC)
    while header := content[offset : offset + _HEADER_SIZE]:
        offset, size = offset + _HEADER_SIZE, int(header[48:58])
        if header.startswith(b"data.tar"):
            return content[offset : offset + size]
        offset += size + size % 2
    raise ValueError("the archive has no data.tar")
