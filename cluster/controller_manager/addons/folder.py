"""Read the addons directory: the objects its files define, and the files that are invalid. Blocking."""

from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path

from cluster.api.addon_objects import AddonKey, key_of
from cluster.machinery.manifests import ENSURE_EXISTS, MODE_LABEL, ManifestError, manifest_files, read_manifests
from cluster.machinery.objects import Object

MAX_BYTES = 16 * 1024 * 1024
"""Maximum size of one file."""
_FIRST = ("CustomResourceDefinition", "Namespace")
_LAST = ("ValidatingWebhookConfiguration", "MutatingWebhookConfiguration", "APIService")
"""Applied last, because they block other requests until their backends are running."""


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
    held: frozenset[AddonKey] = frozenset()
    """The objects in files that are invalid only because of a duplicate. They are neither applied nor pruned."""


Signature = tuple[tuple[str, int, int, int], ...]


def signature_of(directory: Path) -> Signature:
    """Return a value that changes whenever a file changes. Raises OSError if the directory is unreadable."""
    signature = []
    for file in manifest_files(directory):
        status = file.stat() if file.exists() else file.lstat()
        signature.append((str(file.relative_to(directory)), status.st_ino, status.st_size, status.st_mtime_ns))
    return tuple(signature)


def read_folder(directory: Path) -> Folder:
    """Read all manifests. An invalid file does not affect the others. Raises OSError if the directory is unreadable."""
    addons: dict[AddonKey, Addon] = {}
    broken: dict[str, str] = {}
    held: set[AddonKey] = set()
    for file in manifest_files(directory):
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
            held |= read.keys()
            continue
        addons |= read
    return Folder({key: addons[key] for key in sorted(addons, key=_rank)}, broken, frozenset(held))


def _rank(key: AddonKey) -> int:
    """Return the apply priority of an object. Objects of equal priority keep their file order."""
    return 0 if key.kind in _FIRST else 2 if key.kind in _LAST else 1
