"""What is sent to a host: the archive of a release, or a delta archive without the files that the host already has."""

import hashlib
import inspect
import io
import json
import posixpath
import tarfile
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path

import zstandard

from provisioner.bundle.archive import read_members
from provisioner.bundle.download import file_sha256
from provisioner.phases.distribution import host_script

SCRIPT_IN_DELTA = f"{host_script.DELTA_DIRECTORY}/complete.py"
_LEVEL = 6


@dataclass(frozen=True, slots=True)
class Payload:
    """A tar.zst file on the operator's machine."""

    path: Path
    sha256: str
    base: str = ""
    """For a delta archive, the digest of the installed release that has the other files."""

    @property
    def size(self) -> int:
        return self.path.stat().st_size


def write_delta(whole: Payload, base: str, installed: Mapping[str, str], target: Path) -> Payload | None:
    """
    Write a delta archive for hosts whose release `base` has the files `installed`, given as SHA-256 by path.

    Return None if it would not be smaller, or if `whole` is damaged. Sending `whole` then reports the damage.
    """
    if file_sha256(whole.path) != whole.sha256:
        return None
    reused = []
    compressor = zstandard.ZstdCompressor(level=_LEVEL, threads=-1, write_checksum=True)
    with (
        compressor.stream_writer(target.open("wb")) as compressed,
        tarfile.open(fileobj=compressed, mode="w|", format=tarfile.GNU_FORMAT) as tar,
    ):
        for member, content in read_members(whole.path):
            path = posixpath.normpath(member.name)
            if content is None or path not in installed:
                tar.addfile(member, content)
                continue
            data = content.read()
            if hashlib.sha256(data).hexdigest() == installed[path]:
                reused.append((path, member.mode, member.mtime, installed[path]))
            else:
                tar.addfile(member, io.BytesIO(data))
        _add(tar, SCRIPT_IN_DELTA, inspect.getsource(host_script))
        _add(tar, f"{host_script.DELTA_DIRECTORY}/{host_script.REUSED_FILE}", json.dumps(reused))
    return Payload(target, file_sha256(target), base) if target.stat().st_size < whole.size else None


def _add(tar: tarfile.TarFile, path: str, text: str) -> None:
    member, data = tarfile.TarInfo(f"./{path}"), text.encode()
    member.size = len(data)
    tar.addfile(member, io.BytesIO(data))
