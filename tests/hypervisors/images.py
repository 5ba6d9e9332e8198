"""Disk images for machines that need not boot."""

import hashlib
import io
import struct
from pathlib import Path

import yaml

from provisioner.machines.hypervisor import images


def qcow2_header(folder: Path, gib: int = 3, backing_file: int = 0) -> str:
    """Write a file that has only the header of an image, and return its path."""
    path = folder / f"header-{gib}.qcow2"
    path.write_bytes(struct.pack(">4sIQIIQ", b"QFI\xfb", 3, backing_file, 0, 16, gib << 30))
    return str(path)


def publish(image: Path, monkeypatch) -> None:
    """Make the file, with its current content, the build that the name debian-13 stands for."""
    checksum = hashlib.sha512(image.read_bytes()).hexdigest()
    image.with_name("SUMS").write_text(f"{'0' * 128}  {image.name}.json\n{checksum}  {image.name}\n")
    monkeypatch.setattr(images, "PUBLISHED", {"debian-13": (image.parent.as_uri(), image.name, "SUMS")})


def read_seed(image: bytes, name: str):
    from pycdlib import PyCdlib

    iso, content = PyCdlib(), io.BytesIO()
    iso.open_fp(io.BytesIO(image))
    assert iso.pvd.volume_identifier.strip() == b"cidata"
    iso.get_file_from_iso_fp(content, rr_path=f"/{name}")
    return yaml.safe_load(content.getvalue())
