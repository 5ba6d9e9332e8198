"""Which upstream builds replace Debian's in a release: those of the inventory, and a pinned containerd."""

import os
from collections.abc import Iterable
from dataclasses import dataclass, replace
from enum import Enum, auto

from inventory.model import ClusterSpec, ComponentBuild, ComponentDownload
from provisioner.bundle.architectures import Architecture
from provisioner.bundle.debian.lock import read_lock
from provisioner.bundle.versions import minor_of

CONTAINERD_VERSION = "2.3.7"
_CHECKSUMS = {
    Architecture.AMD64: "09a1b669ac6d21e7e24c3c33a9805b48987ba5845e8d88f039c47013a0c0025c",
    Architecture.ARM64: "e08530c6c8a23c612606da5d2832aed9bed8fc7f8c1b41df0f148a701b931d69",
}
"""Of containerd-VERSION-linux-ARCH.tar.gz. Confirm new ones with two independent sources; see RELEASING.md."""

MIRROR_VARIABLE = "HANSE_CONTAINERD_MIRROR"
NO_MIRROR = "none"
_UPSTREAM = "https://github.com/containerd/containerd/releases/download"


class Pinned(Enum):
    """Whether a release has the pinned containerd."""

    UNUSED = auto()
    PREFERRED = auto()
    """Debian's build takes its place if this machine has no access to it."""
    REQUIRED = auto()


@dataclass(frozen=True, slots=True)
class Builds:
    named: tuple[ComponentBuild, ...] = ()
    """Those that the inventory specifies. They are always required."""
    pinned: Pinned = Pinned.UNUSED

    @property
    def may_pin(self) -> bool:
        return all(build.name != "containerd" for build in self.named)

    @property
    def has_pinned(self) -> bool:
        """Whether `components` includes the pinned containerd."""
        is_preferred = self.pinned is Pinned.PREFERRED and mirror() != NO_MIRROR
        return self.may_pin and (is_preferred or self.pinned is Pinned.REQUIRED)

    @property
    def components(self) -> tuple[ComponentBuild, ...]:
        return (*self.named, pinned_containerd()) if self.has_pinned else self.named

    def not_older_than(self, versions: Iterable[str]) -> "Builds":
        """Return the builds for hosts that run these versions of containerd. Lack of access must not downgrade them."""
        debian = minor_of(read_lock()[Architecture.AMD64]["containerd"].version)
        is_newer = any(minor_of(version) > debian for version in versions if version)
        return replace(self, pinned=Pinned.REQUIRED) if is_newer and self.pinned is Pinned.PREFERRED else self


DEBIAN = Builds()


def builds_of(spec: ClusterSpec) -> Builds:
    """Local machines are for trying things out, and a federation's hosts run no containerd."""
    return Builds(spec.components, Pinned.UNUSED if spec.provider.is_local or spec.federation else Pinned.PREFERRED)


def mirror() -> str:
    return os.environ.get(MIRROR_VARIABLE, "").rstrip("/") or _UPSTREAM


def pinned_containerd() -> ComponentBuild:
    version = CONTAINERD_VERSION
    downloads = tuple(
        ComponentDownload(
            architecture=architecture,
            url=f"{mirror()}/v{version}/containerd-{version}-linux-{architecture}.tar.gz",
            sha256=checksum,
        )
        for architecture, checksum in _CHECKSUMS.items()
    )
    return ComponentBuild(name="containerd", version=version, downloads=downloads)


def identity(components: Iterable[ComponentBuild]) -> list[tuple[str, str, list[str]]]:
    """Return what determines the programs of these builds. Their URLs do not."""
    return [(build.name, build.version, [download.sha256 for download in build.downloads]) for build in components]
