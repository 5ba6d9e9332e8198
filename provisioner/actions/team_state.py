"""Export, import and share a cluster's state, and lock it for a command."""

import contextlib
import os
import re
from collections.abc import Callable, Iterator
from pathlib import Path

from inventory.fields import CLUSTER_NAME_PATTERN
from provisioner.actions import user_kubeconfigs
from provisioner.actions.autoscaler.handover import autoscaler_paused, local_lock, read_autoscaler_work
from provisioner.errors import InventoryError, ProvisionError
from provisioner.machines.registry import descriptor_of
from provisioner.progress import Progress
from provisioner.releases import record_contents
from provisioner.sharing import archive
from provisioner.sharing.archive import Archive, StateKey
from provisioner.sharing.bucket import BucketError, Lock, StateObject, Stored
from provisioner.sharing.link import Link, read_link, write_link
from provisioner.sharing.session import SharedState, locked_error, verified_files
from provisioner.state import CLUSTER, FEDERATION, ClusterHome, LockedError

LOCK_TIMEOUT = "HANSE_LOCK_TIMEOUT"

Passphrase = Callable[[], str]
"""Asks for the passphrase. It is called only after the other arguments were checked."""


@contextlib.contextmanager
def locked_state(home: ClusterHome, progress: Progress) -> Iterator[Callable[[], None]]:
    """Hold the locks and pause the node autoscaler. Yield a function that resumes it early. Raises LockedError."""
    with _locks(home, progress), autoscaler_paused(home, progress) as resume:
        yield resume


@contextlib.contextmanager
def _locks(home: ClusterHome, progress: Progress) -> Iterator[None]:
    """Hold the local lock and, if the state is shared, the shared lock."""
    with local_lock(home, progress):
        link = read_link(home)
        if link is None:
            yield
            return
        shared = SharedState(home, link, progress.line)
        with shared.locked(_lock_timeout()), progress.between_phases(shared.upload):
            _refresh_logins(home, shared)
            yield
            record_contents(home)


def refresh_state(home: ClusterHome, progress: Progress) -> None:
    """Take in what colleagues and the node autoscaler have changed."""
    _download_state(home, progress)
    read_autoscaler_work(home, progress)


def _download_state(home: ClusterHome, progress: Progress) -> None:
    """Download a shared state that has changed. If the bucket is unreachable, warn and keep the local copy."""
    link = read_link(home)
    if link is None:
        return
    try:
        shared = SharedState(home, link, progress.line)
        if shared.is_current(shared.read()):
            return
        # If a local run holds the lock, it keeps the files up to date.
        with contextlib.suppress(LockedError), home.lock():
            shared = SharedState(home, read_link(home) or link, progress.line)
            if not shared.is_current(stored := shared.read()):
                shared.download(stored)
                _refresh_logins(home, shared)
    except BucketError as error:
        progress.line(f"warning: the local copy of the state may be outdated: {error.what}: {error.why}")


def export_state(home: ClusterHome, passphrase: Passphrase) -> bytes:
    """Return the encrypted state. The caller holds the lock."""
    _require_portable(home)
    record_contents(home)
    return archive.encrypt(Archive(home.kind, home.name, archive.read_files(home)), StateKey.derive(passphrase()))


def import_state(root: Path, data: bytes, source: str, passphrase: Passphrase, *, replace: bool) -> ClusterHome:
    """Create a state directory under `root` from an archive. Raises InventoryError."""
    salt = archive.salt_of(data, source)
    state = archive.decrypt(data, StateKey.derive(passphrase(), salt), source)
    if state.kind not in (CLUSTER, FEDERATION) or not re.fullmatch(CLUSTER_NAME_PATTERN, state.name):
        raise InventoryError(f"cannot use {source}", why="its cluster name is invalid", next_step="Export it again.")
    home = ClusterHome(root, state.name, kind=state.kind)
    with home.lock():
        _require_unshared(home)
        _require_replaceable(home, state.files, replace=replace)
        archive.write_files(home, state.files)
        if home.kubeconfig.exists():
            user_kubeconfigs.refresh_login(home)
    return home


def share_state(home: ClusterHome, url: str, endpoint: str, passphrase: Passphrase) -> str:
    """Upload a local state, link the directory to it, and return the object's URL. The caller holds the lock."""
    _require_portable(home)
    _require_unshared(home)
    target = StateObject(home, url, endpoint)
    existing = target.read()
    record_contents(home)
    stored, files = None, archive.read_files(home)
    if existing is None or not existing.archive:
        key = StateKey.derive(passphrase())
        revision = existing.revision + 1 if existing else 1
        data = archive.encrypt(Archive(home.kind, home.name, files, revision), key)
        stored = target.write(Stored(revision, None, data), existing)
    if stored is None:
        raise InventoryError(
            f"{target} already exists",
            why=f"a {home.kind} named {home.name} is shared there",
            next_step=f"Use it with `{home.command('state attach')} {url}`, or choose another prefix.",
        )
    stored = target.require_conditional_writes(stored)
    write_link(home, _link(url, endpoint, key, stored, files))
    return str(target)


def attach_state(home: ClusterHome, url: str, endpoint: str, passphrase: Passphrase, *, replace: bool) -> str:
    """Download a shared state, link the directory to it, and return the object's URL."""
    source = StateObject(home, url, endpoint)
    link = read_link(home)
    if link is not None and (link.url, link.endpoint) == (url, endpoint):
        return str(source)
    _require_unshared(home)
    stored = source.read()
    if stored is None or not stored.archive:
        raise InventoryError(
            f"{home.kind} {home.name} is not shared in {url}",
            why="it was destroyed" if stored else f"there is no {source}",
            next_step=f"Check the name and the URL, or run `{home.command('state share')} {url}` where its state is.",
        )
    salt = archive.salt_of(stored.archive, str(source))
    key = StateKey.derive(passphrase(), salt)
    files = verified_files(home, stored, key, str(source))
    with home.lock():
        _require_replaceable(home, files, replace=replace)
        archive.write_files(home, files)
        write_link(home, _link(url, endpoint, key, stored, files))
    return str(source)


def unlock_state(home: ClusterHome, lock_id: str, progress: Progress) -> Lock | None:
    """Remove the shared lock if it has this ID, and return it. Return None if the state is not locked."""
    link = read_link(home)
    if link is None:
        raise InventoryError(
            f"the state of {home.kind} {home.name} is not shared",
            why="a local lock ends with the process that holds it",
            next_step="There is nothing to unlock.",
        )
    shared = SharedState(home, link, progress.line)
    stored = shared.read()
    if stored.lock is None:
        return None
    if stored.lock.id != lock_id:
        raise locked_error(home, stored.lock)
    if not shared.remove_lock(stored):
        raise ProvisionError(
            "the lock was not removed",
            why="its holder has just changed the state, so it is still running",
            next_step="Wait until that run finishes.",
        )
    return stored.lock


def _link(url: str, endpoint: str, key: StateKey, stored: Stored, files: archive.Files) -> Link:
    salt, secret, digest = key.salt.hex(), key.secret.hex(), archive.digest(files)
    return Link(url=url, endpoint=endpoint, salt=salt, secret=secret, revision=stored.revision, digest=digest)


def _refresh_logins(home: ClusterHome, shared: SharedState) -> None:
    if shared.downloaded and home.kubeconfig.exists():
        user_kubeconfigs.refresh_login(home)


def _lock_timeout() -> int:
    text = os.environ.get(LOCK_TIMEOUT) or "0"
    if not text.isdecimal():
        raise InventoryError(f"invalid ${LOCK_TIMEOUT}", why=f"it is {text!r}", next_step="Set a number of seconds.")
    return int(text)


def _require_portable(home: ClusterHome) -> None:
    record = home.read_record()
    if record is not None and not descriptor_of(record.provider).is_portable(record):
        raise InventoryError(
            f"{home.kind} {home.name} cannot be managed from another machine",
            why="its hosts are local machines that run on this one",
            next_step="Use existing hosts, a remote hypervisor or a cloud provider.",
        )


def _require_unshared(home: ClusterHome) -> None:
    if link := read_link(home):
        raise InventoryError(
            f"the state of {home.kind} {home.name} is already shared",
            why=f"it is in {link.url}",
            next_step=f"Run `{home.command('state detach')}` first.",
        )


def _require_replaceable(home: ClusterHome, files: archive.Files, *, replace: bool) -> None:
    existing = archive.read_files(home)
    differing = [name for name in existing if name != home.known_hosts.name and existing[name] != files.get(name)]
    if differing and not replace:
        raise InventoryError(
            f"this machine has a different state for {home.kind} {home.name}",
            why=f"{home.path / min(differing)} differs",
            next_step="Use another HANSE_HOME, or add --replace to discard the local state, including its keys.",
        )
