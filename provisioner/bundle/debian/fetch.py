"""
Download locked Debian packages.

A package that the mirror has dropped is replaced by an update of the same minor version. If there is none, the locked
file comes from Debian's snapshot archive.
"""

from collections.abc import Callable, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from provisioner.bundle.architectures import Architecture, local_architecture
from provisioner.bundle.debian.deb_file import unpack_deb
from provisioner.bundle.debian.index import USE_ANOTHER_MIRROR, PackageIndex
from provisioner.bundle.debian.mirrors import (
    SECURITY,
    SECURITY_MIRROR_VARIABLE,
    SNAPSHOTS_VARIABLE,
    Mirror,
    find_mirror,
)
from provisioner.bundle.debian.packages import Package, with_libraries
from provisioner.bundle.debian.versions import compare_versions, is_same_minor
from provisioner.bundle.download import download
from provisioner.bundle.errors import DownloadError, FileMissingError

_CONCURRENT_DOWNLOADS = 6


class _NoUpdateError(Exception):
    """The mirror has no acceptable replacement. The message says what it has instead."""


def fetch_locked(
    locked: Mapping[str, Package],
    mirror: Mirror,
    snapshot: Mirror,
    index: PackageIndex,
    directory: Path,
    report: Callable[[str], None],
) -> dict[str, Package]:
    """
    Download packages to `deb_path(directory, package)` and return the ones that were used, by name.

    The index is read only if a locked file is missing. Raise DownloadError.
    """
    missing = _download_all(list(locked.values()), mirror, directory)
    if not missing:
        return dict(locked)
    used = dict(locked)
    for package in missing:
        try:
            if used[package.name] == package:  # otherwise, an update that depends on it has replaced it
                used = _with_update(used, package, index)
        except _NoUpdateError as reason:
            report(f"{package.name} {package.version} is no longer on the mirror; using Debian's snapshot archive")
            _download_archived(package, snapshot, directory, str(reason))
    replacements = [package for package in used.values() if package != locked.get(package.name)]
    for package in _download_all(replacements, mirror, directory):
        raise DownloadError(
            f"cannot download {package.name} {package.version}",
            why=f"the mirror's index lists {package.path}, but the file is missing",
            next_step=USE_ANOTHER_MIRROR,
        )
    for package in replacements:
        before = locked.get(package.name)
        if before is None or before not in missing:
            report(f"Using {package.name} {package.version}, which a newer package depends on")
        elif before.version != package.version:
            report(f"{package.name} {before.version} is no longer on the mirror; using {package.version} instead")
    return used


def deb_path(directory: Path, package: Package) -> Path:
    return directory / f"{package.name}_{package.sha256[:16]}.deb"


def unpack_packages(wanted: Mapping[str, Sequence[str]], work: Path, target: Path) -> dict[str, str]:
    """
    Unpack the newest version of some packages for this machine, without their dependencies. Return their versions.

    Args:
        wanted: Package names by Debian release.
        work: A directory for the downloads.
        target: The directory that receives the files.
    """
    mirror = find_mirror()
    index = PackageIndex(mirror, local_architecture() or Architecture.AMD64, lambda _: None)
    packages = [index.newest(release, name) for release, names in wanted.items() for name in names]
    for package in packages:
        unpack_deb(_download(package, mirror, work), target)
    return {package.name: package.version for package in packages}


def _with_update(used: Mapping[str, Package], package: Package, index: PackageIndex) -> dict[str, Package]:
    """A security update moves to the main archive with the next point release, so the same version is accepted."""
    try:
        newest = index.newest(package.release, package.name)
        updated = with_libraries(used, [newest], index.newest)
    except FileMissingError as error:
        raise _NoUpdateError(error.what) from error
    if compare_versions(newest.version, package.version) < 0:
        raise _NoUpdateError(f"{newest.version} is older")
    for name, before in used.items():
        if not is_same_minor(before.version, updated[name].version):
            raise _NoUpdateError(f"an update needs {name} {updated[name].version}, which is another minor version")
    return updated


def _download_archived(package: Package, snapshot: Mirror, directory: Path, reason: str) -> None:
    try:
        _download(package, snapshot, directory)
    except DownloadError as error:
        security = f" Security updates come from {SECURITY_MIRROR_VARIABLE}." if SECURITY in package.suite else ""
        raise DownloadError(
            f"cannot download {package.name} {package.version}",
            why=f"the mirror does not have it, and {reason}; {error.what}: {error.why}",
            next_step=f"{USE_ANOTHER_MIRROR}{security} Or set {SNAPSHOTS_VARIABLE} to a reachable snapshot archive, "
            "or install a newer version of Hanse.",
        ) from error


def _download(package: Package, mirror: Mirror, directory: Path) -> Path:
    url = mirror.url(package.suite, package.path)
    return download(url, package.sha256, deb_path(directory, package), proxy=mirror.proxy)


def _download_all(packages: Sequence[Package], mirror: Mirror, directory: Path) -> list[Package]:
    """Return the packages that the mirror does not have."""

    def is_missing(package: Package) -> bool:
        try:
            _download(package, mirror, directory)
        except FileMissingError:
            return True
        return False

    with ThreadPoolExecutor(_CONCURRENT_DOWNLOADS) as pool:
        return [package for package, missing in zip(packages, pool.map(is_missing, packages), strict=True) if missing]
