"""Read the addons directory: the objects its files define, and the files that are invalid. Blocking."""

from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import NamedTuple

from cluster.api import resources
from cluster.machinery.manifests import ENSURE_EXISTS, MODE_LABEL, SUFFIXES, ManifestError, read_manifests
from cluster.machinery.objects import Object

MAX_BYTES = 16 * 1024 * 1024
"""Maximum size of one file."""
_FIRST = ("CustomResourceDefinition", "Namespace")
_LAST = ("ValidatingWebhookConfiguration", "MutatingWebhookConfiguration", "APIService")
"""Applied last, because they block other requests until their backends are running."""


class AddonKey(NamedTuple):
    """The identity of an object across manifests. The API version is ignored."""

    group: str
    kind: str
    namespace: str
    name: str

    def __str__(self) -> str:
        return f"{self.kind} {self.namespace}/{self.name}" if self.namespace else f"{self.kind} {self.name}"


@dataclass(frozen=True, slots=True)
class Addon:
    """One object defined in a manifest file."""

    file: str
    wanted: Object

    @property
    def create_only(self) -> bool:
        return bool(self.wanted["metadata"]["labels"][MODE_LABEL] == ENSURE_EXISTS)


@dataclass(frozen=True, slots=True)
class Folder:
    addons: Mapping[AddonKey, Addon]
    """The addons, in apply order."""
    broken: Mapping[str, str]
    """The error for each invalid file."""


Signature = tuple[tuple[str, int, int, int], ...]


def signature_of(directory: Path) -> Signature:
    """Return a value that changes whenever a file changes. Raises OSError if the directory is unreadable."""
    found = []
    for file in _files(directory):
        status = file.stat()
        found.append((str(file.relative_to(directory)), status.st_ino, status.st_size, status.st_mtime_ns))
    return tuple(found)


def read_folder(directory: Path) -> Folder:
    """Read all manifests. An invalid file does not affect the others. Raises OSError if the directory is unreadable."""
    addons: dict[AddonKey, Addon] = {}
    broken: dict[str, str] = {}
    for file in _files(directory):
        name = str(file.relative_to(directory))
        try:
            if file.stat().st_size > MAX_BYTES:
                raise ManifestError(f"the file is larger than {MAX_BYTES} bytes")
            read = {key_of(obj): Addon(name, obj) for obj in read_manifests(file.read_bytes())}
        except (ManifestError, OSError) as error:
            broken[name] = str(error)
            continue
        duplicate = next((key for key in read if key in addons), None)
        if duplicate is not None:
            broken[name] = f"{duplicate} is already defined in {addons[duplicate].file}"
            continue
        addons |= read
    return Folder({key: addons[key] for key in sorted(addons, key=_rank)}, broken)


def _files(directory: Path) -> list[Path]:
    """List manifests recursively, skipping dotfiles (partial writes and editor files)."""
    if not directory.is_dir():
        raise FileNotFoundError(f"directory {directory} does not exist")
    return sorted(
        file
        for file in directory.rglob("*")
        if file.suffix in SUFFIXES
        and not any(part.startswith(".") for part in file.relative_to(directory).parts)
        and file.is_file()
    )


def key_of(obj: Object) -> AddonKey:
    known = resources.by_kind(obj["apiVersion"], obj["kind"])
    namespaced = known is None or known.namespaced
    namespace = (obj["metadata"].get("namespace") or "default") if namespaced else ""
    return AddonKey(obj["apiVersion"].rpartition("/")[0], obj["kind"], namespace, obj["metadata"]["name"])


def _rank(key: AddonKey) -> int:
    """Return the apply priority of an object. Objects of equal priority keep their file order."""
    return 0 if key.kind in _FIRST else 2 if key.kind in _LAST else 1
