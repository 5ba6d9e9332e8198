"""A bundle: a release, with its archives on the operator's machine."""

from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from cluster.api.versions import NEWEST, PATCH_VERSIONS
from cluster.version import VERSION
from provisioner.bundle.architectures import Architecture
from provisioner.bundle.versions import ReleaseVersions

_INSTALLED = ReleaseVersions(PATCH_VERSIONS[NEWEST], hanse_version=VERSION)


def archive_name(stem: str, architecture: Architecture) -> str:
    """Archives for amd64 keep the name that they had when it was the only architecture."""
    return f"{stem}.tar.zst" if architecture is Architecture.AMD64 else f"{stem}.{architecture}.tar.zst"


@dataclass(frozen=True, slots=True)
class Bundle:
    digest: str
    """The name of the release on hosts of every architecture."""
    directory: Path = Path()
    """The directory that contains the archives."""
    checksums: Mapping[Architecture, str] = field(default_factory=dict)
    """The sha256 of each archive. Empty for a release that exists only on the hosts."""
    versions: ReleaseVersions = _INSTALLED

    @property
    def architectures(self) -> list[Architecture]:
        """The architectures whose archive exists."""
        return [
            architecture
            for architecture in Architecture
            if architecture in self.checksums and self.archive(architecture).exists()
        ]

    def to_record(self) -> dict[str, Any]:
        return {"digest": self.digest, "checksums": self.checksums, **self.versions._asdict()}

    @classmethod
    def from_record(cls, record: Mapping[str, Any], directory: Path) -> "Bundle":
        """Older records have only some of the versions. Raise KeyError or ValueError for a damaged record."""
        checksums = {Architecture(name): str(checksum) for name, checksum in record["checksums"].items()}
        versions = ReleaseVersions(**{name: str(record.get(name, "")) for name in ReleaseVersions._fields})
        return cls(record["digest"], directory, checksums, versions)

    def archive(self, architecture: Architecture) -> Path:
        return self.directory / archive_name(self.digest, architecture)


UNBUILT = Bundle("that is installed here")
"""A placeholder in the plan of a dry run, which builds nothing."""
