"""Download the upstream builds that replace Debian's."""

import tarfile
from collections.abc import Callable, Collection
from dataclasses import replace
from pathlib import Path, PurePosixPath

from cluster.net.urls import without_credentials
from inventory.model import ComponentBuild, ComponentDownload
from provisioner.bundle.architectures import Architecture
from provisioner.bundle.builds import (
    CONTAINERD_VERSION,
    MIRROR_VARIABLE,
    NO_MIRROR,
    Builds,
    Pinned,
    mirror,
    pinned_containerd,
)
from provisioner.bundle.download import access_error, download, is_downloaded
from provisioner.bundle.elf import elf_architecture
from provisioner.bundle.errors import DownloadError
from provisioner.errors import InventoryError

_ARCHIVED = {"containerd": ("containerd", "containerd-shim-runc-v2", "ctr"), "prometheus": ("prometheus",)}
"""The programs of each build that comes as an archive. Any other build is the program itself."""
_FILE_NAMES = {
    "containerd": "containerd-VERSION-linux-{}.tar.gz",
    "prometheus": "prometheus-VERSION.linux-{}.tar.gz",
    "runc": "runc.{}",
}


def available_builds(
    builds: Builds, architectures: Collection[Architecture], cache: Path, report: Callable[[str], None]
) -> Builds:
    """Leave out the pinned containerd if this machine has no access to it. Raise DownloadError if it is required."""
    if not builds.has_pinned or not (why := _pinned_access_error(architectures, cache)):
        return builds
    if builds.pinned is Pinned.REQUIRED:
        raise DownloadError(
            f"cannot download containerd {CONTAINERD_VERSION}, and Debian's build would be a downgrade",
            why=why,
            next_step=f"Allow the download, set ${MIRROR_VARIABLE}, or import a bundle from a machine that has access.",
        )
    report(
        f"warning: the release gets Debian's containerd, which has no security fixes, because {CONTAINERD_VERSION} "
        f"cannot be downloaded ({why}). `provision upgrade` tries again"
    )
    return replace(builds, pinned=Pinned.UNUSED)


def _pinned_access_error(architectures: Collection[Architecture], cache: Path) -> str:
    build = pinned_containerd()
    for source in (source for source in build.downloads if source.architecture in architectures):
        if is_downloaded(source.sha256, _download_path(build, source, cache)):
            continue
        if mirror() == NO_MIRROR:
            return f"${MIRROR_VARIABLE} is {NO_MIRROR}"
        if error := access_error(source.url):
            return f"{without_credentials(source.url)}: {error}"
    return ""


def _download_path(build: ComponentBuild, source: ComponentDownload, cache: Path) -> Path:
    return cache / "downloads" / source.architecture / f"{build.name}_{source.sha256[:16]}"


def upstream_programs(build: ComponentBuild, architecture: Architecture, cache: Path) -> dict[str, bytes]:
    """Return the programs of a build by name. Raise DownloadError or InventoryError."""
    field = f"components.{build.name}.{architecture}"
    source = next((candidate for candidate in build.downloads if candidate.architecture == architecture), None)
    if source is None:
        raise InventoryError(
            f"{field} is missing",
            why=f"the inventory specifies a build of {build.name}, and the release is needed for {architecture} hosts",
            next_step=f"Add the url and sha256 of the {architecture} build.",
        )
    file = download(source.url, source.sha256, _download_path(build, source, cache))
    try:
        archived = _ARCHIVED.get(build.name)
        programs = _from_archive(file, archived) if archived else {build.name: file.read_bytes()}
        for name, content in programs.items():
            if elf_architecture(content) is not architecture:
                raise ValueError(f"{name} is not a Linux program for {architecture}")
    except (tarfile.TarError, ValueError) as error:
        raise InventoryError(
            f"{field} is not a usable build of {build.name}",
            why=f"{without_credentials(source.url)}: {str(error).splitlines()[0].rstrip(':')}",
            next_step=f"Use upstream's {_FILE_NAMES[build.name].format(architecture)}.",
        ) from error
    return programs


def _from_archive(file: Path, names: Collection[str]) -> dict[str, bytes]:
    programs = {}
    with tarfile.open(file) as tar:
        for member in tar:
            name = PurePosixPath(member.name).name
            if name in names and member.isreg() and (content := tar.extractfile(member)):
                programs[name] = content.read()
    if missing := [name for name in names if name not in programs]:
        raise ValueError(f"the archive does not contain {', '.join(missing)}")
    return programs
