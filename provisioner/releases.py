"""
The release that a cluster should run, and its archives.

Both are stored with the cluster, so that it can be reconciled and get more hosts after another version of Hanse has
been installed on the operator's machine.

    clusters/NAME/release.json                 the current and previous release, and an upgrade in progress
    clusters/NAME/bundle/DIGEST.tar.zst        their archives for amd64
    clusters/NAME/bundle/DIGEST.arm64.tar.zst  their archives for arm64
    clusters/NAME/bundle/ARCHIVE.sha256        the checksum of an archive that differs from the recorded one
    clusters/NAME/release-contents/ARCHIVE     the content digest that verifies a copy from a host
    clusters/NAME/release-contents/DIGEST.templates  the templates of each release that hosts have run

`bundle/` is not shared with colleagues. A machine that lacks an archive gets one with the same files, but other bytes.
"""

import contextlib
import os
import shutil
from collections.abc import Callable, Collection, Iterator, Mapping
from dataclasses import dataclass, replace
from pathlib import Path

from cluster.process.atomic_file import rename_durably, sync_path, write_atomically
from cluster.stored_formats import RELEASES, Content
from provisioner.bundle.architectures import Architecture, architecture_of
from provisioner.bundle.archive import content_digest
from provisioner.bundle.build import builds_of_release, built_bundle, ensure_bundle, ensure_runtime_archive
from provisioner.bundle.builds import DEBIAN, Builds
from provisioner.bundle.download import file_sha256
from provisioner.bundle.files import imported, imported_digests, require_installable, version_of
from provisioner.bundle.layers import Report
from provisioner.bundle.model import Bundle, archive_name
from provisioner.bundle.versions import UNKNOWN_VERSIONS, ReleaseVersions
from provisioner.errors import InventoryError, ProvisionError
from provisioner.state import ClusterHome
from provisioner.state_files import read_stored, write_stored

CopyRelease = Callable[[str, Architecture], None]
"""Copy the release with this digest from a host and pass it to `store_copy`, or report why that is not possible."""


def copy_nothing(_digest: str, _architecture: Architecture) -> None:
    """A `CopyRelease` that asks no host."""


@dataclass(frozen=True, slots=True)
class ReleaseState:
    """The content of a cluster's release.json."""

    current: Bundle
    earlier: Bundle | None = None
    """The release before the last upgrade."""
    going_to: str = ""
    """The target of an upgrade in progress. Hosts may run either release until it finishes."""
    paused: bool = False
    paused_after: str = ""
    """The value of --pause-after at which the upgrade last paused."""
    back: bool = False
    """The upgrade in progress is a rollback, so `--back` resumes it."""
    raised_from: str = ""
    """If the last upgrade raised the Kubernetes version, the release that it started from, which may be `current`."""


def read_release_state(home: ClusterHome) -> ReleaseState | None:
    """Return None until the cluster has been created completely. Raise ProvisionError for a damaged file."""
    return read_stored(
        _state_file(home),
        RELEASES,
        lambda content: _parse_state(content, _archives(home)),
        next_step=f"Delete the file, then run `{home.command('upgrade')} --to` with the release that `status` shows.",
    )


def _parse_state(content: Content, archives: Path) -> ReleaseState:
    if "kubernetes" not in content["current"]:
        raise ValueError("the current release has no Kubernetes version")
    earlier = Bundle.from_record(content["earlier"], archives) if content.get("earlier") else None
    current, going_to = Bundle.from_record(content["current"], archives), content.get("going_to", "")
    back = content.get("back", going_to == current.digest)
    paused, paused_after = content.get("paused", False), content.get("paused_after", "")
    return ReleaseState(current, earlier, going_to, paused, paused_after, back, content.get("raised_from", ""))


def keep_release(home: ClusterHome, bundle: Bundle) -> None:
    """Record that the cluster runs this release. The archives are stored before the record refers to them."""
    state = read_release_state(home)
    if state and state.current.digest == bundle.digest and not state.going_to:
        return
    earlier, raised_from = state.current if state else None, ""
    if state and state.current.digest == bundle.digest:
        earlier, raised_from = state.earlier, state.raised_from
    release = _store_archives(home, bundle)
    _write(home, ReleaseState(release, earlier, raised_from=raised_from))
    for path in (*_archives(home).glob("*"), *contents_directory(home).glob("*.tar.zst")):
        if path.name.partition(".")[0] not in (release.digest, earlier and earlier.digest):
            path.unlink()


def record_contents(home: ClusterHome) -> None:
    """Record the content digests of the intact archives, for other machines. It takes seconds for each new archive."""
    state = read_release_state(home)
    for release in filter(None, (state.current, state.earlier) if state else ()):
        for architecture in release.architectures:
            archive = release.archive(architecture)
            target = contents_directory(home) / archive.name
            if target.exists() or _own_checksum(archive).exists():
                continue
            if file_sha256(archive) == release.checksums[architecture]:
                write_atomically(target, f"{content_digest(archive)}\n".encode())


def recorded_contents(home: ClusterHome, digest: str, architecture: Architecture) -> str:
    """Return the content digest of an archive, or "" if no machine that has the archive has recorded it."""
    path = contents_directory(home) / archive_name(digest, architecture)
    return path.read_text().strip() if path.exists() else ""


@contextlib.contextmanager
def scratch_files(home: ClusterHome, *names: str) -> Iterator[list[Path]]:
    """Yield paths among the cluster's archives, where `keep_release` deletes what a killed run left."""
    _archives(home).mkdir(parents=True, exist_ok=True)
    paths = [_archives(home) / name for name in names]
    try:
        yield paths
    finally:
        for path in paths:
            path.unlink(missing_ok=True)


def store_copy(home: ClusterHome, digest: str, architecture: Architecture, archive: Path) -> None:
    """Move a file from `scratch_files` into place as this machine's archive of a release."""
    target = _archives(home) / archive_name(digest, architecture)
    write_atomically(_own_checksum(target), file_sha256(archive).encode())
    rename_durably(archive, target)


def begin_upgrade(home: ClusterHome, bundle: Bundle, *, back: bool = False) -> None:
    """Mark an upgrade as in progress. Other changes are rejected until `keep_release` or `end_upgrade`."""
    if state := read_release_state(home):
        resumed = state.going_to == bundle.digest
        paused_after, back = (state.paused_after, back or state.back) if resumed else ("", back)
        _write(home, replace(state, going_to=bundle.digest, paused=False, paused_after=paused_after, back=back))


def pause_upgrade(home: ClusterHome, after: str) -> None:
    """`after` is the value of --pause-after."""
    if state := read_release_state(home):
        _write(home, replace(state, paused=True, paused_after=after))


def end_upgrade(home: ClusterHome) -> None:
    """Record that every host runs the current release again."""
    if state := read_release_state(home):
        _write(home, ReleaseState(state.current, state.earlier, raised_from=state.raised_from))


def store_kubernetes_version(home: ClusterHome, version: str, raised_from: str = "") -> None:
    """Record the version that all services have now. See `ReleaseState.raised_from`."""
    record = home.read_record()
    if record and record.kubernetes_version != version:
        if state := read_release_state(home):
            _write(home, replace(state, raised_from=raised_from))
        home.write_record(replace(record, kubernetes_version=version))


def earlier_release(home: ClusterHome) -> str:
    """Return the digest that `--back` goes to. Raise InventoryError if there is none."""
    state = read_release_state(home)
    if state and state.going_to:
        return state.going_to if state.back else state.current.digest
    if state is None or state.earlier is None:
        raise InventoryError(
            f"{home.kind} {home.name} has no earlier release",
            why="it has not been upgraded from this machine",
            next_step="Specify a release with --to RELEASE, or a Kubernetes version with --kubernetes VERSION.",
        )
    return state.earlier.digest


def resume_options(home: ClusterHome, state: ReleaseState) -> str:
    """Describe the commands that resume an upgrade in progress and, if that is possible, revert it."""
    upgrade, current = home.command("upgrade"), state.current.digest
    revertible = state.going_to != current
    if state.back:
        return f"`{upgrade} --back` to resume" + (f", or with --to {current} to return to that release" * revertible)
    return f"`{upgrade}` to resume" + (f", or with --back to roll back to {current}" * revertible)


def recorded_bundle(home: ClusterHome) -> Bundle | None:
    """Return the release that hosts should run, or None for a new cluster. Raise ProvisionError during an upgrade."""
    state = read_release_state(home)
    if state is None:
        return None
    if state.going_to:
        progress = f"is paused after {state.paused_after}" if state.paused else "did not finish"
        raise ProvisionError(
            f"{home.kind} {home.name} is partly upgraded",
            why=f"the {'rollback' if state.back else 'upgrade'} to {state.going_to} {progress}",
            next_step=f"Run {resume_options(home, state)}.",
        )
    return state.current


def bundle_of(home: ClusterHome, report: Report, builds: Builds = DEBIAN) -> Bundle:
    """Return the release that hosts should run, and build it if it is the installed one. See `known_bundle`."""
    return known_bundle(home, report, builds) or ensure_bundle(home.cache, report, (), builds)


def known_bundle(home: ClusterHome, report: Report, builds: Builds, initial_release: str = "") -> Bundle | None:
    """
    Return the release that hosts should run: the recorded one, or for a new cluster the installed one if it is built.

    Args:
        report: Called if the recorded release differs from the installed one.
        builds: The upstream builds that the cluster gets.
        initial_release: The digest of an imported release to use for a new cluster.
    """
    recorded = recorded_bundle(home)
    if recorded is None:
        if not initial_release:
            return built_bundle(home.cache, builds)
        bundle = find_bundle(home, initial_release, {})
        require_installable(bundle.digest, version_of(bundle))
        return bundle
    if builds_of_release(home.cache, builds, recorded.digest) is None:
        report(
            f"{home.kind} {home.name} stays on its release {recorded.digest}; "
            f"run `{home.command('upgrade')}` to upgrade it to the installed one"
        )
    return recorded


def with_architectures(
    home: ClusterHome,
    bundle: Bundle,
    architectures: Collection[Architecture],
    builds: Builds,
    report: Report,
    copy: CopyRelease = copy_nothing,
) -> Bundle:
    """
    Return the same release with archives for these architectures. Missing ones are imported, copied or built.

    Raise ProvisionError if an archive is missing, no host provides it, and the release is not the installed one.
    """
    for architecture in sorted(architectures):
        if architecture not in _as_stored(home, bundle).architectures:
            _link_archives(home, _as_stored(home, bundle))
            bundle = replace(bundle, directory=_archives(home))
            bundle = _with_archive(home, bundle, architecture, builds, report, copy)
    return _as_stored(home, bundle)


def _with_archive(
    home: ClusterHome,
    bundle: Bundle,
    architecture: Architecture,
    builds: Builds,
    report: Report,
    copy: CopyRelease,
) -> Bundle:
    """Store a missing archive with the cluster, from the source that costs least."""
    own_builds = builds_of_release(home.cache, builds, bundle.digest)
    built = built_bundle(home.cache, own_builds) if own_builds else None
    source = _cached(bundle.digest, architecture, imported(home.cache, bundle.digest), built)
    if source is None and _may_be_on_hosts(bundle, architecture):
        copy(bundle.digest, architecture)
        if architecture in _as_stored(home, bundle).architectures:
            return bundle
    if source is None and own_builds:
        source = _cached(bundle.digest, architecture, ensure_bundle(home.cache, report, [architecture], own_builds))
    if source is None:
        raise ProvisionError(
            f"release {bundle.digest} is not available for {architecture}",
            why="this machine lacks its archive, no host provided it, and the installed Hanse builds another release",
            next_step=f"Import it with `provision bundle import FILE`, or run `{home.command('upgrade')}` to move "
            "to the installed release, which can be built for every architecture.",
        )
    checksum = source.checksums[architecture]
    # The recorded checksum stays, because a colleague's archive has it.
    checksums = {architecture: checksum, **bundle.checksums}
    own_checksum = _own_checksum(bundle.archive(architecture))
    if checksums[architecture] != checksum or own_checksum.exists():
        write_atomically(own_checksum, checksum.encode())
    _link_archives(home, replace(source, checksums={architecture: checksum}))
    if (state := read_release_state(home)) and state.current.digest == bundle.digest:
        recorded = {architecture: checksum, **state.current.checksums}
        _write(home, replace(state, current=replace(state.current, checksums=recorded)))
    return replace(bundle, checksums=checksums)


def _cached(digest: str, architecture: Architecture, *candidates: Bundle | None) -> Bundle | None:
    matching = (bundle for bundle in candidates if bundle and bundle.digest == digest)
    return next((bundle for bundle in matching if architecture in bundle.architectures), None)


def _may_be_on_hosts(bundle: Bundle, architecture: Architecture) -> bool:
    """A release without checksums is known only from the hosts, for example after an adoption."""
    return architecture in bundle.checksums or not bundle.checksums


def runtime_archive(home: ClusterHome, machine: str, report: Report, copy: CopyRelease = copy_nothing) -> Path | None:
    """
    Return a runtime for a host without Python or zstd, preferably from a release that needs no mirror.

    `machine` is the output of `uname -m`. Return None for an unsupported architecture.
    """
    if (architecture := architecture_of(machine)) is None:
        return None
    state = read_release_state(home)
    candidates = [
        _as_stored(home, state.current) if state else None,
        built_bundle(home.cache),
        *(imported(home.cache, digest) for digest in imported_digests(home.cache)),
    ]
    releases = [release for release in candidates if release and architecture in release.architectures]
    if state and not releases and _may_be_on_hosts(state.current, architecture):
        copy(state.current.digest, architecture)
        releases = [_as_stored(home, state.current)]
    return ensure_runtime_archive(home.cache, architecture, releases, report)


def find_bundle(
    home: ClusterHome,
    digest: str,
    on_hosts: Mapping[str, ReleaseVersions],
    builds: Builds = DEBIAN,
) -> Bundle:
    """
    Find a release by digest: stored with the cluster, imported, unpacked on hosts, or built here.

    `on_hosts` has the versions of the hosts' releases. Raise InventoryError if there is no such release.
    """
    state = read_release_state(home)
    for release in (state.current, state.earlier) if state else ():
        if release and release.digest == digest and (release.architectures or digest in on_hosts):
            return replace(release, versions=on_hosts.get(digest, release.versions))
    if bundle := imported(home.cache, digest):
        return bundle
    own_builds = builds_of_release(home.cache, builds, digest)
    if own_builds and (installed := built_bundle(home.cache, own_builds)):
        return installed
    if digest in on_hosts:
        return unpacked_bundle(home, digest, on_hosts[digest])
    raise InventoryError(
        f"there is no release {digest}",
        why=f"it is not in {home.cache / 'imported'}, and the hosts cannot provide it",
        next_step="Import it with `provision bundle import FILE`.",
    )


def unpacked_bundle(home: ClusterHome, digest: str, versions: ReleaseVersions = UNKNOWN_VERSIONS) -> Bundle:
    """Return a release that the hosts already have, and that therefore needs no archive."""
    return Bundle(digest, _archives(home), {}, versions)


def _store_archives(home: ClusterHome, bundle: Bundle) -> Bundle:
    """Store the archives, and include those that `with_architectures` added while the release was being installed."""
    _link_archives(home, bundle)
    stored = replace(bundle, directory=_archives(home))
    added = [
        architecture
        for architecture in Architecture
        if architecture not in bundle.checksums and stored.archive(architecture).exists()
    ]
    checksums = {
        **bundle.checksums,
        **{architecture: file_sha256(stored.archive(architecture)) for architecture in added},
    }
    return replace(stored, checksums=checksums)


def _link_archives(home: ClusterHome, bundle: Bundle) -> None:
    for architecture in bundle.architectures:
        source = bundle.archive(architecture)
        target = _archives(home) / source.name
        if not target.exists():
            target.parent.mkdir(parents=True, exist_ok=True)
            _link_or_copy(source, target)


def _link_or_copy(source: Path, target: Path) -> None:
    for incomplete in target.parent.glob(".*"):
        incomplete.unlink()
    with contextlib.suppress(OSError):  # the cache may be on another file system
        os.link(source, target)
        sync_path(target.parent)
        return
    partial = target.with_name(f".{target.name}.{os.getpid()}")
    rename_durably(shutil.copyfile(source, partial), target)


def _write(home: ClusterHome, state: ReleaseState) -> None:
    content = {
        "current": state.current.to_record(),
        "earlier": state.earlier and state.earlier.to_record(),
        **{name: getattr(state, name) for name in ("going_to", "paused", "paused_after", "back", "raised_from")},
    }
    write_stored(_state_file(home), RELEASES, content)


def _state_file(home: ClusterHome) -> Path:
    return home.path / "release.json"


def contents_directory(home: ClusterHome) -> Path:
    return home.path / "release-contents"


def _own_checksum(archive: Path) -> Path:
    return archive.with_name(f"{archive.name}.sha256")


def _as_stored(home: ClusterHome, bundle: Bundle) -> Bundle:
    """Return the release with the checksums of this machine's archives."""
    if bundle.directory != _archives(home):
        return bundle
    files = {architecture: _own_checksum(bundle.archive(architecture)) for architecture in Architecture}
    own = {architecture: path.read_text() for architecture, path in files.items() if path.exists()}
    return replace(bundle, checksums={**bundle.checksums, **own})


def _archives(home: ClusterHome) -> Path:
    return home.path / "bundle"
