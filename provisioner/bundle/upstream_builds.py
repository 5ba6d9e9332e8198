"""Download the builds of containerd and runc that an inventory specifies instead of Debian's."""

import tarfile
from pathlib import Path, PurePosixPath

from cluster.net.urls import without_credentials
from inventory.model import ComponentBuild
from provisioner.bundle.architectures import Architecture
from provisioner.bundle.download import download
from provisioner.bundle.elf import elf_architecture
from provisioner.errors import InventoryError

_CONTAINERD_PROGRAMS = ("containerd", "containerd-shim-runc-v2", "ctr")


def upstream_programs(build: ComponentBuild, architecture: Architecture, downloads: Path) -> dict[str, bytes]:
    """Return the programs of a build by name. Raise DownloadError or InventoryError."""
    field = f"components.{build.name}.{architecture}"
    source = next((candidate for candidate in build.downloads if candidate.architecture == architecture), None)
    if source is None:
        raise InventoryError(
            f"{field} is missing",
            why=f"the inventory specifies a build of {build.name}, and the release is needed for {architecture} hosts",
            next_step=f"Add the url and sha256 of the {architecture} build.",
        )
    file = download(source.url, source.sha256, downloads / f"{build.name}_{source.sha256[:16]}")
    try:
        programs = _from_archive(file) if build.name == "containerd" else {build.name: file.read_bytes()}
        for name, content in programs.items():
            if elf_architecture(content) is not architecture:
                raise ValueError(f"{name} is not a Linux program for {architecture}")
    except (tarfile.TarError, ValueError) as error:
        raise InventoryError(
            f"{field} is not a usable build of {build.name}",
            why=f"{without_credentials(source.url)}: {str(error).splitlines()[0].rstrip(':')}",
            next_step=f"Use upstream's containerd-VERSION-linux-{architecture}.tar.gz and runc.{architecture}.",
        ) from error
    return programs


def _from_archive(file: Path) -> dict[str, bytes]:
    programs = {}
    with tarfile.open(file) as tar:
        for member in tar:
            name = PurePosixPath(member.name).name
            if name in _CONTAINERD_PROGRAMS and member.isreg() and (content := tar.extractfile(member)):
                programs[name] = content.read()
    if missing := [name for name in _CONTAINERD_PROGRAMS if name not in programs]:
        raise ValueError(f"the archive does not contain {', '.join(missing)}")
    return programs
