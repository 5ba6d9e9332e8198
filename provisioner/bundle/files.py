"""
A bundle as one file that is carried to where no registry is: `export_bundle` and `import_bundle`.

The file is a tar of `bundle.json` (digest, sha256 and size of the archive, version) and `release.tar.zst`.
"""

import hashlib
import io
import json
import subprocess
import tarfile
import tempfile
from pathlib import Path
from typing import IO, Any

from cluster.stored_formats import BUNDLE, RELEASE, marked, migrate_to_current
from provisioner.bundle.build import Bundle
from provisioner.bundle.versions import ReleaseVersions, etcd_in
from provisioner.errors import InventoryError, ProvisionError
from provisioner.state_files import known_format, read_stored, write_stored

_NOTE, _ARCHIVE = "bundle.json", "release.tar.zst"
_MAX_NOTE = 4096
_SAYING = _RELEASE, _PACKAGES = "./release.json", "./packages.json"
"""Files of a release that say what it carries; its archive is sorted by name, so they are near its beginning."""


def export_bundle(bundle: Bundle, target: Path) -> None:
    """Whole or not at all."""
    told = {"digest": bundle.digest, "sha256": bundle.archive_sha256, "size": bundle.size}
    note = json.dumps(marked(BUNDLE, told)).encode()
    partial = target.with_name(f".{target.name}.part")
    try:
        with tarfile.open(partial, "w") as tar:
            entry = tarfile.TarInfo(_NOTE)
            entry.size = len(note)
            tar.addfile(entry, io.BytesIO(note))
            tar.add(bundle.archive, _ARCHIVE)
        partial.rename(target)
    except OSError as error:
        partial.unlink(missing_ok=True)
        raise ProvisionError(
            f"cannot write {target}", why=str(error), next_step="Give a place with room for it."
        ) from error


def import_bundle(source: Path, cache: Path) -> Bundle:
    """Check the file and keep its bundle. Raises InventoryError for what is no bundle, or not whole."""
    folder = cache / "imported"
    folder.mkdir(parents=True, exist_ok=True)
    try:
        with tarfile.open(source) as tar:
            note = _read_note(tar, source)
            with tempfile.NamedTemporaryFile(dir=folder, delete=False) as out:
                found = _copy(_member(tar, _ARCHIVE), out)
            if found != note["sha256"]:
                Path(out.name).unlink()
                raise InventoryError(
                    f"{source} is no bundle that could be used",
                    why=f"its sha256 is {found}, it says {note['sha256']}",
                    next_step="Export it again, and compare the files' digests after carrying them.",
                )
    except (OSError, tarfile.TarError, ValueError, KeyError) as error:
        raise InventoryError(
            f"{source} is no bundle",
            why=str(error) or type(error).__name__,
            next_step="Make one with `provision bundle export FILE` where registries can be reached.",
        ) from error
    try:
        note |= _carried_in(Path(out.name), source)._asdict()
        archive = folder / f"{note['digest']}.tar.zst"
        Path(out.name).rename(archive)
    except BaseException:
        Path(out.name).unlink(missing_ok=True)
        raise
    write_stored(folder / f"{note['digest']}.json", BUNDLE, note, mode=0o644)
    return _bundle(note, archive)


def _carried_in(archive: Path, source: Path) -> ReleaseVersions:
    """What the release itself says. Raises InventoryError."""
    told: dict[str, Any] = {}
    try:
        with subprocess.Popen(["zstd", "-dcq", str(archive)], stdout=subprocess.PIPE) as unpacking:
            with tarfile.open(fileobj=unpacking.stdout, mode="r|") as tar:
                for one in tar:
                    if one.name in _SAYING and (file := tar.extractfile(one)) is not None:
                        told[one.name] = json.loads(file.read(_MAX_NOTE))
                    if len(told) == len(_SAYING):
                        break
            unpacking.kill()
        with known_format():
            release = migrate_to_current(RELEASE, told[_RELEASE], str(source))
        return ReleaseVersions(str(release["kubernetes"]), etcd_in(told.get(_PACKAGES, {})))
    except (OSError, tarfile.TarError, ValueError, TypeError, KeyError) as error:
        raise InventoryError(
            f"{source} holds no release",
            why=f"its release.json cannot be read: {str(error) or type(error).__name__}",
            next_step="Make one with `provision bundle export FILE` where registries can be reached.",
        ) from error


def imported(cache: Path, digest: str) -> Bundle | None:
    """One that was imported before."""
    archive, note = cache / "imported" / f"{digest}.tar.zst", cache / "imported" / f"{digest}.json"
    if not archive.exists():
        return None
    return read_stored(
        note,
        BUNDLE,
        lambda told: _bundle(told, archive),
        next_step="Import it again with `provision bundle import FILE`.",
    )


def forget_imported(cache: Path, digest: str) -> None:
    """Clusters that run it keep an archive of their own. Raises InventoryError for one that was not imported."""
    folder = cache / "imported"
    if not (folder / f"{digest}.tar.zst").exists():
        known = ", ".join(sorted(path.stem for path in folder.glob("*.json"))) or "none"
        raise InventoryError(
            f"release {digest} was not imported",
            why=f"releases in {folder}: {known}",
            next_step="Name one of these.",
        )
    for ending in ("json", "tar.zst"):
        (folder / f"{digest}.{ending}").unlink(missing_ok=True)


def _bundle(note: dict[str, Any], archive: Path) -> Bundle:
    return Bundle(
        note["digest"], archive, archive.stat().st_size, note["sha256"], note["kubernetes"], note.get("etcd", "")
    )


def _read_note(tar: tarfile.TarFile, source: Path) -> dict[str, Any]:
    told: Any = json.loads(_member(tar, _NOTE).read(_MAX_NOTE))
    if not isinstance(told, dict):
        raise ValueError(f"{_NOTE} is no JSON object")
    with known_format():
        note = migrate_to_current(BUNDLE, told, str(source))
    # It becomes a file's name here and a folder's on hosts.
    if not all(isinstance(note.get(key), str) for key in ("digest", "sha256")):
        raise ValueError(f"{_NOTE} names no digest")
    if not (8 <= len(note["digest"]) <= 64 and set(note["digest"]) <= set("0123456789abcdef")):
        raise ValueError(f"{note['digest'][:80]!r} is no digest")
    return note


def _member(tar: tarfile.TarFile, name: str) -> IO[bytes]:
    member = tar.getmember(name)
    content = tar.extractfile(member) if member.isreg() else None
    if content is None:
        raise ValueError(f"{name} is no file in it")
    return content


def _copy(source: IO[bytes], target: IO[bytes]) -> str:
    """Returns the sha256 of what was copied."""
    digest = hashlib.sha256()
    while piece := source.read(1 << 20):
        digest.update(piece)
        target.write(piece)
    target.flush()
    return digest.hexdigest()
