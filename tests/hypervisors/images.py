"""Disk images for machines that need not boot."""

import io
import struct
from pathlib import Path

import yaml


def qcow2_header(folder: Path, gib: int = 3, backing_file: int = 0) -> str:
    """Write a file that has only the header of an image, and return its path."""
    path = folder / f"header-{gib}.qcow2"
    path.write_bytes(struct.pack(">4sIQIIQ", b"QFI\xfb", 3, backing_file, 0, 16, gib << 30))
    return str(path)


def read_seed(image: bytes, name: str):
    from pycdlib import PyCdlib

    iso, content = PyCdlib(), io.BytesIO()
    iso.open_fp(io.BytesIO(image))
    assert iso.pvd.volume_identifier.strip() == b"cidata"
    iso.get_file_from_iso_fp(content, rr_path=f"/{name}")
    return yaml.safe_load(content.getvalue())
