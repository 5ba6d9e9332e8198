"""
Export a release to one file and import it, for air-gapped sites.

The file is a tar archive of bundle.json (the digest and checksums) and one release archive for each architecture.
"""

import contextlib
import json
import shutil
import tarfile
import tempfile
from pathlib import Path
from typing import IO, Any

from cluster.process.atomic_file import rename_durably
from cluster.stored_formats import BUNDLE, RELEASE, TEMPLATES, migrate_to_current, parsed, with_version_header
from cluster.version import PREVIOUS, VERSION, is_too_old
from provisioner.bundle.architectures import Architecture
from provisioner.bundle.archive import add_file, read_members
from provisioner.bundle.download import file_sha256
from provisioner.bundle.model import Bundle, archive_name
from provisioner.bundle.templates import IN_RELEASE, Templates, templates_file
from provisioner.bundle.versions import ReleaseVersions, versions_in
from provisioner.errors import InventoryError, ProvisionError
from provisioner.state_files import known_format, read_stored, write_stored

_MANIFEST, _STEM = "bundle.json", "release"
_MAX_METADATA = 1 << 22
_METADATA = _RELEASE, _PACKAGES, _TEMPLATES = "./release.json", "./packages.json", f"./{IN_RELEASE}"
_EXPORT_AGAIN = "Create one with `provision bundle export FILE` on a machine with Internet access."


def export_bundle(bundle: Bundle, target: Path) -> None:
    """Write all archives of the bundle to one file, atomically."""
    checksums = {architecture: bundle.checksums[architecture] for architecture in bundle.architectures}
    manifest = json.dumps(with_version_header(BUNDLE, {"digest": bundle.digest, "checksums": checksums})).encode()
    partial = target.with_name(f".{target.name}.part")
    try:
        with tarfile.open(partial, "w") as tar:
            add_file(tar, _MANIFEST, manifest)
            for architecture in checksums:
                tar.add(bundle.archive(architecture), archive_name(_STEM, architecture))
        rename_durably(partial, target)
    except OSError as error:
        partial.unlink(missing_ok=True)
        raise ProvisionError(
            f"cannot write {target}", why=str(error), next_step="Choose a writable directory with enough free space."
        ) from error


def import_bundle(source: Path, cache: Path) -> Bundle:
    """Verify a bundle file and store its archives. Raise InventoryError if it is invalid, damaged or too old."""
    directory = cache / "imported"
    directory.mkdir(parents=True, exist_ok=True)
    with tempfile.TemporaryDirectory(dir=directory, prefix=".importing-") as scratch:
        extracted = _extract(source, Path(scratch))
        (versions, templates), *_ = [_read_metadata(extracted.archive(name), source) for name in extracted.checksums]
        require_installable(extracted.digest, versions.hanse_version)
        if templates:
            templates.write(templates_file(directory, extracted.digest))
        # The same release may have been imported before for another architecture.
        earlier = imported(cache, extracted.digest)
        checksums = {**(earlier.checksums if earlier else {}), **extracted.checksums}
        for archive in Path(scratch).iterdir():
            rename_durably(archive, directory / archive.name)
    bundle = Bundle(extracted.digest, directory, checksums, versions)
    record_import(bundle)
    return bundle


def version_of(bundle: Bundle) -> str:
    """Return the version of Hanse that built a release, or "". If its record lacks that, read an archive."""
    for archive in () if bundle.versions.hanse_version else map(bundle.archive, bundle.architectures):
        with contextlib.suppress(InventoryError):  # it is damaged, which matters only when a host needs it
            return _read_metadata(archive, archive)[0].hanse_version
    return bundle.versions.hanse_version


def require_installable(digest: str, version: str) -> None:
    """Raise InventoryError if a release of this version of Hanse is too old to be installed."""
    if version and is_too_old(version):
        raise InventoryError(
            f"release {digest} is of Hanse {version}",
            why=f"Hanse {VERSION} installs {PREVIOUS} and later",
            next_step="Use the installed release, or export a newer one with `provision bundle export FILE`. "
            "`provision etcd restore` can restore the snapshots of every release on it.",
        )


def record_import(bundle: Bundle) -> None:
    write_stored(bundle.directory / f"{bundle.digest}.json", BUNDLE, bundle.to_record(), mode=0o644)


def imported(cache: Path, digest: str) -> Bundle | None:
    """Return a release that was imported earlier."""
    directory = cache / "imported"
    if not any((directory / archive_name(digest, architecture)).exists() for architecture in Architecture):
        return None
    return read_stored(
        directory / f"{digest}.json",
        BUNDLE,
        lambda record: Bundle.from_record(record, directory),
        next_step="Import the release again with `provision bundle import FILE`.",
    )


def imported_digests(cache: Path) -> list[str]:
    return sorted(path.stem for path in (cache / "imported").glob("*.json"))


def forget_imported(cache: Path, digest: str) -> None:
    """Delete an imported release. Clusters that run it keep their own copy. Raise InventoryError if it is unknown."""
    directory = cache / "imported"
    archives = [directory / archive_name(digest, architecture) for architecture in Architecture]
    if not any(archive.exists() for archive in archives):
        raise InventoryError(
            f"release {digest} was not imported",
            why=f"releases in {directory}: {', '.join(imported_digests(cache)) or 'none'}",
            next_step="Specify one of these releases.",
        )
    for path in (directory / f"{digest}.json", templates_file(directory, digest), *archives):
        path.unlink(missing_ok=True)


def _extract(source: Path, directory: Path) -> Bundle:
    try:
        with tarfile.open(source) as tar:
            bundle = _read_manifest(tar, source, directory)
            for architecture, expected in bundle.checksums.items():
                with bundle.archive(architecture).open("wb") as out:
                    shutil.copyfileobj(_member(tar, archive_name(_STEM, architecture)), out)
                if (actual := file_sha256(bundle.archive(architecture))) != expected:
                    raise InventoryError(
                        f"{source} is damaged",
                        why=f"its sha256 is {actual}, expected {expected}",
                        next_step="Export the release again, and compare checksums after copying the file.",
                    )
    except (OSError, tarfile.TarError, ValueError, KeyError, AttributeError) as error:
        raise InventoryError(
            f"{source} is not a bundle", why=str(error) or type(error).__name__, next_step=_EXPORT_AGAIN
        ) from error
    return bundle


def _read_metadata(archive: Path, source: Path) -> tuple[ReleaseVersions, Templates | None]:
    metadata: dict[str, Any] = {}
    try:
        with contextlib.closing(read_members(archive)) as members:
            for member, content in members:
                if member.name in _METADATA and content is not None:
                    metadata[member.name] = json.loads(content.read(_MAX_METADATA))
                if len(metadata) == (3 if "templates" in metadata.get(_RELEASE, ()) else 2):
                    break
        with known_format():
            release = migrate_to_current(RELEASE, metadata[_RELEASE], str(source))
            own = metadata.get(_TEMPLATES)
            templates = parsed(TEMPLATES, own, str(source), Templates.from_record) if own else None
        named = {"kubernetes": release["kubernetes"], "version": release.get("version", "")}
        return versions_in(named, metadata.get(_PACKAGES, {})), templates
    except (OSError, tarfile.TarError, ValueError, TypeError, KeyError) as error:
        raise InventoryError(
            f"{source} does not contain a release",
            why=f"its release.json cannot be read: {str(error) or type(error).__name__}",
            next_step=_EXPORT_AGAIN,
        ) from error


def _read_manifest(tar: tarfile.TarFile, source: Path, directory: Path) -> Bundle:
    content: Any = json.loads(_member(tar, _MANIFEST).read(_MAX_METADATA))
    if not isinstance(content, dict):
        raise ValueError(f"{_MANIFEST} is not a JSON object")
    with known_format():
        manifest = migrate_to_current(BUNDLE, content, str(source))
    digest = manifest.get("digest")
    if not isinstance(digest, str) or not manifest.get("checksums"):
        raise ValueError(f"{_MANIFEST} has no digest or no checksum")
    # The digest becomes a file name here and a directory name on hosts.
    if not (8 <= len(digest) <= 64 and set(digest) <= set("0123456789abcdef")):
        raise ValueError(f"{digest[:80]!r} is not a valid digest")
    return Bundle.from_record(manifest, directory)


def _member(tar: tarfile.TarFile, name: str) -> IO[bytes]:
    member = tar.getmember(name)
    content = tar.extractfile(member) if member.isreg() else None
    if content is None:
        raise ValueError(f"{name} is not a regular file")
    return content
