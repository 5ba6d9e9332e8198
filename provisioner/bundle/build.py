"""
Build the release of the installed Hanse: one archive for each architecture, with everything that a host needs.

The digest of a release is a hash of its inputs, so it is the same for all architectures and on all operator machines.
The archive for an architecture is built when a host first needs it.
"""

import contextlib
import dataclasses
import json
import shutil
import tempfile
from collections.abc import Collection, Iterator, Sequence
from pathlib import Path

from cluster.api.versions import NEWEST, PATCH_VERSIONS
from cluster.generated_files import REINSTALL_HINT, missing_generated
from cluster.process.atomic_file import rename_durably, write_atomically
from cluster.stored_formats import RELEASE, Content, with_version_header
from cluster.version import VERSION
from inventory.model import ComponentBuild
from provisioner.bundle import services
from provisioner.bundle.architectures import Architecture, local_architecture
from provisioner.bundle.archive import extract_runtime, join_segments, write_segment
from provisioner.bundle.builds import DEBIAN, Builds, Pinned, identity
from provisioner.bundle.bytecode import UNCOMPILED
from provisioner.bundle.cached_files import delete_unused, hold
from provisioner.bundle.debian.lock import LOCK_FILE
from provisioner.bundle.download import file_sha256
from provisioner.bundle.errors import BundleBuildError
from provisioner.bundle.layers import Layers, Report, hash_files, hash_of, recipe
from provisioner.bundle.model import Bundle
from provisioner.bundle.templates import IN_RELEASE, PLAYBOOKS, templates_in
from provisioner.bundle.upstream_builds import available_builds
from provisioner.bundle.versions import versions_in
from provisioner.file_lock import file_lock

_SCRATCH = "building-"


def ensure_bundle(
    cache: Path,
    report: Report,
    architectures: Collection[Architecture] = (),
    builds: Builds = DEBIAN,
) -> Bundle:
    """
    Return the release of the installed Hanse, and build the archives that the cache lacks.

    Args:
        cache: Kept between runs. If several runs need a build, one builds and the others wait.
        report: Called with a message for each slow step, and for each package that differs from the lock file.
        architectures: The archives to build. The default is this machine's architecture on Linux, otherwise amd64.
        builds: Upstream builds to use instead of Debian's.

    Raises:
        DownloadError, BundleBuildError, InventoryError: A failed or killed build leaves nothing that a later one uses.
    """
    _require_generated()
    sources = _sources_hash()
    wanted = sorted(architectures) or [local_architecture() or Architecture.AMD64]
    with _locked(cache, report):
        built = _read_index(_index_path(cache, sources, builds.components))
        unbuilt = set(wanted).difference(built.architectures if built else ())
        components = available_builds(builds, unbuilt, cache, report).components
        index = _index_path(cache, sources, components)
        bundle = _read_index(index)
        for architecture in wanted:
            if bundle is None or architecture not in bundle.architectures:
                remove_remains(cache)
                bundle = _add_archive(bundle, index, Layers(cache, architecture, report), sources, components)
                _write_index(index, bundle)
    assert bundle is not None  # noqa: S101 - the loop has at least one architecture
    return bundle


def built_bundle(cache: Path, builds: Builds = DEBIAN) -> Bundle | None:
    """Return the release of the installed Hanse if it has been built for any architecture."""
    return _read_index(_index_path(cache, _sources_hash(), builds.components))


def expected_digest(cache: Path, builds: Builds = DEBIAN) -> str:
    """Return the digest of the installed release without building it. If it is unbuilt, assume the locked packages."""
    index = _index_path(cache, _sources_hash(), builds.components)
    return bundle.digest if (bundle := _read_index(index)) else hash_of(index.stem, {})


def builds_of_release(cache: Path, builds: Builds, digest: str) -> Builds | None:
    """
    Return the builds with which the installed Hanse makes this release, or None if it does not.

    It makes two releases for an inventory: one with the pinned containerd, and one with Debian's.
    """
    candidates = (dataclasses.replace(builds, pinned=pinned) for pinned in (Pinned.UNUSED, Pinned.REQUIRED))
    return next((candidate for candidate in candidates if expected_digest(cache, candidate) == digest), None)


def ensure_runtime_archive(cache: Path, architecture: Architecture, releases: Sequence[Bundle], report: Report) -> Path:
    """
    Return a tar.gz file with a runtime, for a host that has no Python or no zstd.

    The runtime is taken from one of `releases` if possible, so that no mirror is needed. Otherwise it is built.
    """

    def sources() -> Iterator[tuple[str, Path]]:
        yield from (
            (release.digest, release.archive(architecture))
            for release in releases
            if architecture in release.architectures
        )
        layer = Layers(cache, architecture, report).runtime
        yield layer.path.name, layer.segment

    directory = cache / "runtimes" / architecture
    with _locked(cache, report):
        directory.mkdir(parents=True, exist_ok=True)
        for name, source in sources():
            target, partial = directory / f"{name}.tar.gz", directory / "partial"
            if not target.exists() and extract_runtime(source, partial):
                delete_unused(directory.glob("*.tar.gz"))
                rename_durably(partial, target)
            if hold(target):
                return target
    raise AssertionError("the runtime layer contains a runtime")


def remove_remains(cache: Path) -> None:
    """Delete the temporary directories of killed builds. The caller holds the lock of the cache."""
    for scratch in cache.glob(f"{_SCRATCH}*"):
        shutil.rmtree(scratch)


def release_metadata(digest: str, architecture: Architecture, replaced: dict[str, dict[str, str]]) -> Content:
    """Return the content of an archive's release.json. `replaced` has the packages that differ from the lock file."""
    content = {
        "digest": digest,
        "version": VERSION,
        "kubernetes": PATCH_VERSIONS[NEWEST],
        "architecture": architecture,
        "templates": templates_in(PLAYBOOKS).checksum,
        "replaced_packages": replaced,
    }
    return with_version_header(RELEASE, content)


def _add_archive(
    bundle: Bundle | None, index: Path, layers: Layers, sources: str, components: Sequence[ComponentBuild]
) -> Bundle:
    """Build the archive for one architecture. `bundle` is None if it is the first one."""
    parts = [layers.runtime, layers.programs(components), layers.dependencies, layers.services(sources)]
    packages = layers.versions | {build.name: build.version for build in components}
    digest = bundle.digest if bundle else hash_of(index.stem, layers.replaced)
    release = release_metadata(digest, layers.architecture, layers.replaced)
    bundle = bundle or Bundle(digest, index.parent, versions=versions_in(release, packages))
    index.parent.mkdir(exist_ok=True)
    with tempfile.TemporaryDirectory(dir=index.parents[1], prefix=_SCRATCH, ignore_cleanup_errors=True) as scratch:
        tree, metadata, archive = (Path(scratch, name) for name in ("tree", "metadata", "archive"))
        tree.mkdir()
        (tree / "release.json").write_text(json.dumps(release) + "\n")
        (tree / "packages.json").write_text(json.dumps(packages, indent=1, sort_keys=True) + "\n")
        templates_in(PLAYBOOKS).write(tree / IN_RELEASE)
        if layers.compiler is None:
            (tree / UNCOMPILED).touch()
        write_segment(tree, metadata)
        # The metadata and the runtime come first, so that they can be read without decompressing the rest.
        join_segments([metadata, *(layer.segment for layer in parts)], archive)
        checksums = {**bundle.checksums, layers.architecture: file_sha256(archive)}
        rename_durably(archive, bundle.archive(layers.architecture))
    return dataclasses.replace(bundle, checksums=checksums)


def _require_generated() -> None:
    if missing := [folder for package in services.own_packages() for folder in missing_generated(package)]:
        raise BundleBuildError(
            "cannot build the release",
            why=f"{missing[0]} is missing; it is generated when the Hanse package is built",
            next_step=f"{REINSTALL_HINT} Then run the command again.",
        )


def _sources_hash() -> str:
    return hash_files(path for package in services.own_packages() for path in package.rglob("*"))


def _index_path(cache: Path, sources: str, components: Sequence[ComponentBuild]) -> Path:
    """Return the file that describes the release with these inputs."""
    locks = hash_files((LOCK_FILE, services.LOCK_FILE))
    inputs = hash_of(recipe(), sources, templates_in(PLAYBOOKS).checksum, locks, identity(components))
    return cache / "bundles" / f"{inputs}.json"


def _read_index(index: Path) -> Bundle | None:
    if not hold(index):
        return None
    bundle = Bundle.from_record(json.loads(index.read_text()), index.parent)
    _hold_archives(bundle)
    return bundle if bundle.architectures else None


def _hold_archives(bundle: Bundle) -> None:
    for architecture in bundle.checksums:
        hold(bundle.archive(architecture))


def _write_index(index: Path, bundle: Bundle) -> None:
    """Record the release, and delete unused ones from the cache. Clusters keep their own copy of the archives."""
    write_atomically(index, json.dumps(bundle.to_record()).encode(), mode=0o644)
    hold(index)
    _hold_archives(bundle)
    delete_unused(index.parent.iterdir())


def _locked(cache: Path, report: Report) -> contextlib.AbstractContextManager[object]:
    """Allow one build at a time."""
    return file_lock(cache / "lock", "the cache of releases", report)
