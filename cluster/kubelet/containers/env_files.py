"""
Read environment variables from a file in a volume (`valueFrom.fileKeyRef`).

Each entry is `NAME='value'` and may span several lines. Source: upstream pkg/kubelet/util/env.
"""

import os
import re
from collections.abc import Iterator, Mapping
from pathlib import Path

from cluster.kubelet.containers.environment import MissingReference
from cluster.kubelet.size_budget import MEBIBYTE, SizeBudget
from cluster.kubelet.volumes.sub_paths import OutsideVolume, open_below, resolve_below
from cluster.machinery.objects import Object
from cluster.process.file_trees import open_regular

MAX_BYTES = MEBIBYTE
MAX_TOTAL_BYTES = 6 * MEBIBYTE
"""The limit for all env files of a container."""
_BLANK = re.compile(r"[ \t]*(?:#[^\n]*)?(?:\n|\Z)")
_NAME = re.compile(r"[ \t]*(?![ \t])([^=\n]*)=")
_VALUE = re.compile(r"'([^']*)'[ \t]*(?:#[^\n]*)?(?:\n|\Z)")
_EMPTY = re.compile(r"[ \t][^\n]*(?:\n|\Z)|(?:\n|\Z)")


def parse(text: str) -> dict[str, str]:
    """Parse an env file. The first value of a name wins. Raises ValueError with the invalid line's number."""
    variables: dict[str, str] = {}
    at = 0
    while at < len(text):
        if blank := _BLANK.match(text, at):
            at = max(blank.end(), at + 1)
            continue
        name = _NAME.match(text, at)
        if name is None or not name[1] or name[1] != name[1].strip():
            raise ValueError(f"line {text.count(chr(10), 0, at) + 1} is not NAME='value'")
        value = _VALUE.match(text, name.end()) or _EMPTY.match(text, name.end())
        if value is None:
            raise ValueError(f"line {text.count(chr(10), 0, at) + 1}: the value must be enclosed in single quotes")
        variables.setdefault(name[1], value[1] if value.re is _VALUE else "")
        at = max(value.end(), at + 1)
    return variables


def file_references(container: Object) -> Iterator[Object]:
    for entry in container.get("env") or ():
        if reference := (entry.get("valueFrom") or {}).get("fileKeyRef"):
            yield reference


def read_files(container: Object, volumes: Mapping[str, Path]) -> dict[tuple[str, str], dict[str, str]]:
    """Read the container's env files, keyed by (volume, path). Blocking. Raises MissingReference."""
    files: dict[tuple[str, str], dict[str, str]] = {}
    budget = SizeBudget("the container's env files", MAX_TOTAL_BYTES)
    for volume, path in dict.fromkeys(
        (reference["volumeName"], reference["path"]) for reference in file_references(container)
    ):
        if volume not in volumes:
            raise MissingReference(f'cannot find the volume "{volume}" referenced by FileKeyRef')
        try:
            text = _read(volumes[volume], path)
            budget.spend(len(text))
            files[volume, path] = parse(text)
        except (OSError, OutsideVolume, ValueError) as error:
            raise MissingReference(f"couldn't parse env file {path}: {error}") from error
    return files


def _read(volume: Path, path: str) -> str:
    """Read a file without following symlinks out of the volume, which a container may have created."""
    base, parts = resolve_below(volume, path)
    if not base.joinpath(*parts).is_file():
        raise OSError("no such file")
    descriptor = open_below(base, parts, create=False)
    try:
        with open_regular(Path(f"/proc/self/fd/{descriptor}")) as file:
            return file.read(MAX_BYTES).decode(errors="surrogateescape")
    finally:
        os.close(descriptor)
