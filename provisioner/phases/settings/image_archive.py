"""Read image archives in the formats of `docker save` and OCI, optionally compressed with gzip."""

import gzip
import json
import tarfile
import zlib
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from provisioner.bundle.download import file_sha256
from provisioner.phases.settings.files import unusable
from provisioner.transports.base import CHUNK_SIZE

_SAVE = "Create it with `docker save IMAGE:TAG` or `podman save IMAGE:TAG`"


@dataclass(frozen=True, slots=True)
class ImageArchive:
    path: Path
    digest: str
    images: tuple[str, ...]
    """The full names of its images, under which Pods look for them."""
    short_names: tuple[str, ...] = ()
    """The names that containerd stores without the default registry, as it does for an OCI archive."""

    def chunks(self) -> Iterator[bytes]:
        """Yield the uncompressed archive."""
        with gzip.open(self.path) if _is_compressed(self.path) else self.path.open("rb") as file:
            while chunk := file.read(CHUNK_SIZE):
                yield chunk


def read_archive(path: Path) -> ImageArchive:
    """Read an archive's checksum and image names. Raises InventoryError."""
    try:
        digest = file_sha256(path)
        with tarfile.open(path, "r:gz") if _is_compressed(path) else tarfile.open(path, "r:") as archive:
            names = _image_names(archive)
    except OSError as error:
        raise unusable(path, error.strerror or str(error), "Check the path and its mode") from error
    except (tarfile.TarError, zlib.error, EOFError, ValueError, KeyError, TypeError, AttributeError) as error:
        raise unusable(path, f"it is not an image archive ({error})", _SAVE) from error
    if not names:
        raise unusable(path, "it contains no image with a name", _SAVE)
    short_names = tuple(name for name in dict.fromkeys(names) if name != full_name(name))
    return ImageArchive(path, digest, tuple(dict.fromkeys(map(full_name, names))), short_names)


def _is_compressed(path: Path) -> bool:
    with path.open("rb") as file:
        return file.read(2) == b"\x1f\x8b"


def full_name(name: str) -> str:
    """Add the default registry and repository to an image name, as in `docker.io/library/nginx:1`."""
    first, slash, rest = name.partition("/")
    if not slash or not ("." in first or ":" in first or first == "localhost"):
        first, rest = "docker.io", name
    return f"{first}/library/{rest}" if first == "docker.io" and "/" not in rest else f"{first}/{rest}"


def _image_names(archive: tarfile.TarFile) -> list[str]:
    members = {member.name.removeprefix("./"): member for member in archive}

    def document(name: str) -> Any:
        file = archive.extractfile(members[name])
        return json.load(file) if file else None

    if "oci-layout" not in members:
        return [full_name(tag) for image in document("manifest.json") for tag in image.get("RepoTags") or ()]
    annotations = (manifest.get("annotations") or {} for manifest in document("index.json")["manifests"])
    names = (
        annotation.get("io.containerd.image.name") or annotation.get("org.opencontainers.image.ref.name", "")
        for annotation in annotations
    )
    return [name for name in names if "/" in name]  # a bare tag names no image
