"""
The cloud images of virtual machines: those that distributions publish, and the operator's own files.

An image's ID is `SOURCE#CHECKSUM`, where the source is a URL or a path.
"""

import re
import struct
from pathlib import Path

from provisioner.bundle.download import download, file_sha256, read_url
from provisioner.errors import InventoryError
from provisioner.file_lock import file_lock
from provisioner.machines.cloud.images import image_name

_DEBIAN, _UBUNTU = "https://cloud.debian.org/images/cloud", "https://cloud-images.ubuntu.com/releases"
PUBLISHED = {
    "debian-12": (f"{_DEBIAN}/bookworm/latest", "debian-12-generic-amd64.qcow2", "SHA512SUMS"),
    "debian-13": (f"{_DEBIAN}/trixie/latest", "debian-13-generic-amd64.qcow2", "SHA512SUMS"),
    "ubuntu-22.04": (f"{_UBUNTU}/jammy/release", "ubuntu-22.04-server-cloudimg-amd64.img", "SHA256SUMS"),
    "ubuntu-24.04": (f"{_UBUNTU}/noble/release", "ubuntu-24.04-server-cloudimg-amd64.img", "SHA256SUMS"),
}
"""Name -> the directory, the image in it, and its list of checksums."""

_QCOW2_HEADER = struct.Struct(">4s4xQ")  # the magic number, and the offset of the backing file's name


def resolve_image(requested: str) -> str:
    """Return the ID for a name or an absolute path. Downloads no image. Raises InventoryError, DownloadError."""
    name = image_name(requested)
    if name.startswith("/"):
        _require_qcow2(name)
        return f"{name}#{file_sha256(Path(name))}"
    if name not in PUBLISHED:
        raise _unusable(name, f"the known images are {', '.join(PUBLISHED)}")
    directory, file, checksums = PUBLISHED[name]
    listing = read_url(f"{directory}/{checksums}").decode(errors="replace")
    if not (line := re.search(rf"^([0-9a-f]{{64,128}}) [ *]{re.escape(file)}$", listing, re.MULTILINE)):
        raise _unusable(name, f"{directory}/{checksums} does not list {file}")
    return f"{directory}/{file}#{line[1]}"


def current_image(image: str, cache: Path) -> str:
    """Return the image, or if it is not in the cache, the build that the distribution has at its URL now."""
    names = {f"{directory}/{file}": name for name, (directory, file, _) in PUBLISHED.items()}
    name = names.get(image.rpartition("#")[0])
    return resolve_image(name) if name and not _cached(image, cache).exists() else image


def _cached(image: str, cache: Path) -> Path:
    return cache / "cloud-images" / f"{short_checksum(image)}.qcow2"


def short_checksum(image: str) -> str:
    return image.rpartition("#")[2][:12]


def image_file(image: str, cache: Path) -> Path:
    """Return the verified file of an image, and download it if needed. Raises InventoryError, DownloadError."""
    source, _, checksum = image.rpartition("#")
    if source.startswith("/"):
        if resolve_image(source) != image:
            raise _unusable(source, "the file has changed since it was chosen")
        return Path(source)
    cache.mkdir(parents=True, exist_ok=True)
    with file_lock(cache / "cloud-images.lock", "the cloud images"):
        return download(source, checksum, _cached(image, cache))


def _require_qcow2(path: str) -> None:
    try:
        with open(path, "rb") as file:
            magic, backing_file = _QCOW2_HEADER.unpack(file.read(_QCOW2_HEADER.size).ljust(_QCOW2_HEADER.size))
    except OSError as error:
        raise _unusable(path, str(error.strerror)) from error
    if magic != b"QFI\xfb" or backing_file:
        raise _unusable(path, "it is not a self-contained qcow2 file; `qemu-img convert -O qcow2` makes one")


def _unusable(name: str, why: str) -> InventoryError:
    return InventoryError(
        f"cannot use the image {name}",
        why=why,
        next_step="Specify a known image, or the absolute path of a qcow2 image that has cloud-init.",
    )
