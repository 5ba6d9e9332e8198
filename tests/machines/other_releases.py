"""Create releases that differ from the installed one in some files, for tests of upgrades."""

import hashlib
import io
import json
import pathlib
import subprocess
import tarfile
from collections.abc import Mapping

from provisioner.bundle.architectures import local_architecture
from provisioner.bundle.build import ensure_bundle
from tests.machines.conftest import Operator

Changes = Mapping[str, str | bytes | None]
"""The new content by path in the release. None deletes a file."""


def other_release(
    cluster: Operator, folder: pathlib.Path, name: str, changes: Changes, *, complete: bool = True
) -> str:
    """
    Import a release with these changes, once, and return its digest.

    Without `complete`, it has only these files, which is enough for a release that is rejected for its metadata.
    """
    digest = _digest(installed_archive(cluster).name, name, changes)
    if not (cluster.home / "cache" / "imported" / f"{digest}.json").exists():
        _, file = release_file(cluster, folder, name, changes, complete=complete)
        done = cluster.provision("bundle", "import", str(file))
        assert done.code == 0, done.err
        file.unlink()
    return digest


def installed_archive(cluster: Operator) -> pathlib.Path:
    bundle = ensure_bundle(cluster.home / "cache", print)  # another build may have removed it from the cache
    return bundle.archive(local_architecture())


def _digest(archive: str, name: str, changes: Changes) -> str:
    digest = hashlib.sha256(f"{archive}{name}".encode())
    for path, content in sorted(changes.items()):
        digest.update(path.encode())
        digest.update(content.encode() if isinstance(content, str) else content or b"")
    return digest.hexdigest()[:16]


def release_file(
    cluster: Operator, folder: pathlib.Path, name: str, changes: Changes, *, complete: bool = True
) -> tuple[str, pathlib.Path]:
    """Create a bundle file with these changes. Return its digest and path."""
    archive = installed_archive(cluster)
    tree = folder / ("tree" if complete else name)
    if not tree.exists():
        tree.mkdir()
        if complete:
            subprocess.run(["tar", "--zstd", "-xf", str(archive), "-C", str(tree)], check=True)
    before = {path: (tree / path).read_bytes() if (tree / path).exists() else None for path in changes}
    for path, content in changes.items():
        _put(tree / path, content)
        for compiled in (tree / path).parent.glob(f"__pycache__/{(tree / path).stem}.*"):
            compiled.unlink()
    digest = _digest(archive.name, name, changes)
    packed = folder / "release.tar.zst"
    subprocess.run(["tar", "--sort=name", "-C", str(tree), "-I", "zstd -1 -T0", "-cf", str(packed), "."], check=True)
    for path, earlier in before.items():
        _put(tree / path, earlier)
    note = json.dumps({"digest": digest, "sha256": hashlib.sha256(packed.read_bytes()).hexdigest()}).encode()
    file = folder / f"{name}.bundle"
    with tarfile.open(file, "w") as tar:
        entry = tarfile.TarInfo("bundle.json")
        entry.size = len(note)
        tar.addfile(entry, io.BytesIO(note))
        tar.add(packed, "release.tar.zst")
    return digest, file


def _put(path: pathlib.Path, content: str | bytes | None) -> None:
    """Replace the file instead of writing to it, so that hard links keep the old content."""
    path.unlink(missing_ok=True)
    if content is not None:
        path.write_bytes(content.encode() if isinstance(content, str) else content)
        path.chmod(0o755 if path.parent.name == "bin" else 0o644)
