"""What is sent to a host: the archive of a release, or a delta archive without the files that the host already has."""

import hashlib
import inspect
import json
import posixpath
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path

from provisioner.bundle.archive import add_file, read_members, writing_archive
from provisioner.bundle.download import file_sha256
from provisioner.phases.distribution import host_script

SCRIPT_IN_DELTA = f"{host_script.DELTA_DIRECTORY}/complete.py"
_MIN_REUSED_SHARE = 1 / 3
"""With fewer unchanged bytes, compressing the others again takes longer than the smaller upload saves."""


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

    Return None if it would save little, or if `whole` is damaged. Sending `whole` then reports the damage.
    """
    if file_sha256(whole.path) != whole.sha256:
        return None
    reused, reused_size, total_size = {}, 0, 0
    for member, content in read_members(whole.path):
        path = posixpath.normpath(member.name)
        total_size += member.size
        if content and path in installed and hashlib.sha256(content.read()).hexdigest() == installed[path]:
            reused[member.name] = (path, member.mode, member.mtime, installed[path])
            reused_size += member.size
    if reused_size < total_size * _MIN_REUSED_SHARE:
        return None
    with writing_archive(target) as tar:
        for member, content in read_members(whole.path):
            if member.name not in reused:
                tar.addfile(member, content)
        add_file(tar, f"./{SCRIPT_IN_DELTA}", inspect.getsource(host_script).encode())
        listed = json.dumps(list(reused.values())).encode()
        add_file(tar, f"./{host_script.DELTA_DIRECTORY}/{host_script.REUSED_FILE}", listed)
    return Payload(target, file_sha256(target), base) if target.stat().st_size < whole.size else None
