"""Releases that consist of their metadata only."""

import functools
import hashlib
import io
import json
import tarfile
from pathlib import Path
from typing import Any

import zstandard

from provisioner.bundle.architectures import Architecture
from provisioner.bundle.build import release_metadata
from provisioner.bundle.model import Bundle
from provisioner.bundle.versions import versions_in
from tests.operators.simulated.world import OLD_RELEASE, RELEASES, Host

INSTALLED, OTHER = "a" * 16, "b" * 16
_PACKAGES = {"etcd-server": "3.5.16", "containerd": "1.7.24"}


@functools.cache
def _metadata(digest: str) -> list[dict[str, Any]]:
    if digest == OLD_RELEASE:
        return [release_metadata(digest, Architecture.AMD64, {}) | {"kubernetes": "1.36.2"}, _PACKAGES]
    return [release_metadata(digest, Architecture.AMD64, {}), _PACKAGES]


def unpacked(host: Host) -> dict[str, list[dict[str, Any]]]:
    """Return the fact `releases`."""
    return {
        digest: _metadata(digest)
        for digest in (INSTALLED, OTHER, OLD_RELEASE)
        if f"{RELEASES}/{digest}/archive" in host.files
    }


def write_release(digest: str, folder: Path) -> Bundle:
    packed = io.BytesIO()
    with tarfile.open(fileobj=packed, mode="w") as tar:
        for name, metadata in zip(("./release.json", "./packages.json"), _metadata(digest), strict=True):
            content, entry = json.dumps(metadata).encode(), tarfile.TarInfo(name)
            entry.size = len(content)
            tar.addfile(entry, io.BytesIO(content))
    archive = zstandard.compress(packed.getvalue())
    checksums = {Architecture.AMD64: hashlib.sha256(archive).hexdigest()}
    bundle = Bundle(digest, folder, checksums, versions_in(*_metadata(digest)))
    bundle.archive(Architecture.AMD64).write_bytes(archive)
    return bundle
