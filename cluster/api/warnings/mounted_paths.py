"""Warnings for volumes with overlapping file paths."""

from collections.abc import Iterable
from typing import NamedTuple

from cluster.machinery.field_errors import quoted
from cluster.machinery.objects import Object


class _FilePath(NamedTuple):
    path: str
    source: str

    def __str__(self) -> str:
        return quoted(self.path) if not self.source else f"{quoted(self.path)} ({self.source})"


def overlapping(volumes: Iterable[Object]) -> list[str]:
    found: list[str] = []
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
                what = f"{shown} {quoted(source.get(named_by) or '')}" if named_by else shown
                found += [_warning(name, what, clash) for clash in _clashes([], places)]
        if volume.get("projected"):
            found += _in_projected(name, volume["projected"].get("sources") or ())
    return found


def _warning(volume: str, what: str, clash: str) -> str:
    return f"volume {quoted(volume)} ({what}): overlapping paths: {clash}"


def _items(source: Object, shown: str) -> list[_FilePath]:
    return [_FilePath(item.get("path") or "", shown) for item in source.get("items") or ()]


def _in_projected(volume: str, sources: Iterable[Object]) -> list[str]:
    found: list[str] = []
    known: list[_FilePath] = []
    for source in sources:
        if not any(source.values()):
            found.append(f"volume {quoted(volume)} (Projected) has no sources provided")
            continue
        found += [_warning(volume, "Projected", clash) for clash in _clashes(known, _file_paths(source))]
    return found


def _file_paths(source: Object) -> list[_FilePath]:
    for key, shown in (("configMap", "ConfigMap"), ("secret", "Secret")):
        if (source.get(key) or {}).get("items"):
            return _items(source[key], f"{shown} {quoted(source[key].get('name') or '')}")
    if (source.get("downwardAPI") or {}).get("items"):
        return _items(source["downwardAPI"], "DownwardAPI")
    if token := source.get("serviceAccountToken"):
        return [_FilePath(token.get("path") or "", "ServiceAccountToken")]
    return []


def _clashes(known: list[_FilePath], places: Iterable[_FilePath]) -> list[str]:
    """Compare each path with all earlier ones, and append it to `known`."""
    found = []
    for location in places:
        new = location._replace(path=location.path.rstrip("/"))
        if new.path:
            found += [
                f"{new} with {old}"
                for old in known
                if old.path and (f"{old.path}/".startswith(f"{new.path}/") or f"{new.path}/".startswith(f"{old.path}/"))
            ]
        known.append(new)
    return found
