"""Warnings for volumes with overlapping file paths."""

from collections.abc import Iterable
from dataclasses import dataclass, field
from typing import NamedTuple

from cluster.machinery.field_errors import quoted
from cluster.machinery.objects import Object

_OVERLAP_LIMIT = 100
"""The maximum number of warnings for one volume."""
_DEPTH_LIMIT = 32
"""The rest of a deeper path counts as one name."""


class _FilePath(NamedTuple):
    path: str
    source: str

    def __str__(self) -> str:
        return quoted(self.path) if not self.source else f"{quoted(self.path)} ({self.source})"


def overlapping(volumes: Iterable[Object]) -> list[str]:
    warnings: list[str] = []
    for volume in volumes:
        name = volume.get("name") or ""
        for key, named_by, shown in (
            ("configMap", "name", "ConfigMap"),
            ("secret", "secretName", "Secret"),
            ("downwardAPI", "", "DownwardAPI"),
        ):
            source = volume.get(key) or {}
            if len(source.get("items") or ()) > 1:
                places = _items(source, "")
                description = f"{shown} {quoted(source.get(named_by) or '')}" if named_by else shown
                warnings += [_warning(name, description, clash) for clash in _Paths().add(places)]
        if volume.get("projected"):
            warnings += _in_projected(name, volume["projected"].get("sources") or ())
    return warnings


def _warning(volume: str, description: str, clash: str) -> str:
    return f"volume {quoted(volume)} ({description}): overlapping paths: {clash}"


def _items(source: Object, shown: str) -> list[_FilePath]:
    return [_FilePath(item.get("path") or "", shown) for item in source.get("items") or ()]


def _in_projected(volume: str, sources: Iterable[Object]) -> list[str]:
    warnings: list[str] = []
    known = _Paths()
    for source in sources:
        if not any(source.values()):
            warnings.append(f"volume {quoted(volume)} (Projected) has no sources provided")
            continue
        warnings += [_warning(volume, "Projected", clash) for clash in known.add(_file_paths(source))]
    return warnings


def _file_paths(source: Object) -> list[_FilePath]:
    for key, shown in (("configMap", "ConfigMap"), ("secret", "Secret")):
        if (source.get(key) or {}).get("items"):
            return _items(source[key], f"{shown} {quoted(source[key].get('name') or '')}")
    if (source.get("downwardAPI") or {}).get("items"):
        return _items(source["downwardAPI"], "DownwardAPI")
    if token := source.get("serviceAccountToken"):
        return [_FilePath(token.get("path") or "", "ServiceAccountToken")]
    return []


@dataclass(slots=True)
class _Directory:
    children: dict[str, "_Directory"] = field(default_factory=dict)
    here: list[int] = field(default_factory=list)
    below: list[int] = field(default_factory=list)
    """Like `here`, these are indexes of paths."""


class _Paths:
    """The paths of one volume as a tree, so that finding overlaps does not compare all pairs."""

    def __init__(self) -> None:
        self._root = _Directory()
        self._paths: list[_FilePath] = []
        self._reported = 0

    def add(self, locations: Iterable[_FilePath]) -> list[str]:
        """Add paths and describe their overlaps with earlier ones."""
        warnings = []
        for location in locations:
            new = location._replace(path=location.path.rstrip("/"))
            if new.path and self._reported < _OVERLAP_LIMIT:
                overlapping = self._insert(new)[: _OVERLAP_LIMIT - self._reported]
                warnings += [f"{new} with {self._paths[index]}" for index in overlapping]
                self._reported += len(overlapping)
        return warnings

    def _insert(self, new: _FilePath) -> list[int]:
        directory, overlapping = self._root, []
        for name in new.path.split("/", _DEPTH_LIMIT):
            directory.below.append(len(self._paths))
            directory = directory.children.setdefault(name, _Directory())
            overlapping += directory.here
        directory.here.append(len(self._paths))
        self._paths.append(new)
        return sorted(overlapping + directory.below)
