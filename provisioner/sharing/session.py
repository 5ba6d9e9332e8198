"""
Keep a local state directory in sync with its shared state. See decisions/0017-shared-state-and-adoption.md.

The caller holds the local lock. Everything here blocks.
"""

import contextlib
import getpass
import os
import secrets
import socket
import threading
import time
from collections.abc import Callable, Iterator
from dataclasses import replace

from cluster.clock import monotonic, utc_now
from cluster.process.atomic_file import write_atomically
from provisioner.errors import ProvisionError
from provisioner.sharing import archive
from provisioner.sharing.archive import Archive
from provisioner.sharing.bucket import Lock, StateObject, Stored
from provisioner.sharing.link import Link, write_link
from provisioner.state import ClusterHome, LockedError, current_command

AUTOSCALER = "(provision pools autoscale)"
"""How the autoscaler appears as the holder of a lock."""
TURN_TIMEOUT = 1800.0  # seconds for the autoscaler to finish its change
LOCK_POLL_INTERVAL = 1.0  # seconds
MAX_LOST_RACES = 10
"""How often in a row another operator may change the object between a read and the attempt to lock it."""


class SharedState:
    def __init__(self, home: ClusterHome, link: Link, report: Callable[[str], None]) -> None:
        self._home = home
        self._link = link
        self._report = report
        self._object = StateObject(home, link.url, link.endpoint)
        self._held: Stored | None = None
        self._uploading = threading.Lock()
        self._uploads_begun = self._last_upload = 0
        self.downloaded = False
        """Whether local files were replaced."""

    def __str__(self) -> str:
        return str(self._object)

    def read(self) -> Stored:
        """Return the shared state. Raises ProvisionError if it is gone or older than the local copy."""
        stored, home = self._object.read(), self._home
        detach = f"`provision state detach {home.name}`"
        if stored is not None and not stored.archive:
            raise ProvisionError(
                f"{home.kind} {home.name} was destroyed from another machine",
                why=f"{self} records that",
                next_step=f"Run {detach}, then delete {home.path} unless you need the snapshots in it.",
            )
        if stored is None or stored.revision < self._link.revision:
            raise ProvisionError(
                f"the shared state {self} is {'older than the local copy' if stored else 'missing'}",
                why=f"this machine has revision {self._link.revision}",
                next_step=f"Restore the object, or run {detach} and share the local copy again.",
            )
        return stored

    def is_current(self, stored: Stored) -> bool:
        """Return whether the local files are at least as new as the shared ones."""
        return stored.revision == self._link.revision or self._is_own(stored.lock)

    def download(self, stored: Stored) -> None:
        """Replace the local files. Changes that a killed run did not upload are saved first."""
        home, link = self._home, self._link
        files, local = verified_files(home, stored, link.key, str(self), link.revision), archive.read_files(home)
        if link.lock_id and archive.digest(local) != link.digest:
            saved = home.path / archive.UNSENT / link.lock_id
            for name, content in local.items():
                write_atomically(saved / name, content, mode=0o600)
            self._report(f"warning: another operator took over from an unfinished run; its files are now in {saved}")
        self._save(lock_id="")
        archive.write_files(home, files)
        self._save(revision=stored.revision, digest=archive.digest(files))
        self.downloaded = True

    @contextlib.contextmanager
    def locked(self, max_wait: float) -> Iterator[None]:
        """Hold the shared lock with up-to-date local files, and upload the changes at the end. Raises LockedError."""
        self._acquire(max_wait)
        unshared, self._home.checkpoint = self._home.checkpoint, self.upload
        try:
            yield
        finally:
            self._home.checkpoint = unshared
            self.upload(unlock=True)

    def upload(self, *, unlock: bool = False) -> None:
        """Upload local changes. Concurrent calls share an upload. Raises LockedError and BucketError."""
        begun_before = self._uploads_begun
        with self._uploading:
            if unlock or (self._last_upload <= begun_before and self._held and self._held.lock):
                self._uploads_begun += 1
                self._upload(unlock=unlock)
                self._last_upload = self._uploads_begun

    def _upload(self, *, unlock: bool) -> None:
        held, home = self._held, self._home
        assert held is not None  # noqa: S101 - only called inside `locked`
        files = archive.read_files(home)
        is_destroyed = archive.RECORD not in files
        digest = archive.digest(files)
        if not unlock and (is_destroyed or digest == self._link.digest):
            return
        new = replace(held, lock=None) if unlock else held
        if digest != self._link.digest:
            new = self._with_files(new, files, held.revision + 1)
        self._held = self._replace_own(new, held, files)
        if not is_destroyed:
            self._save(revision=self._held.revision, digest=digest, lock_id="" if unlock else self._link.lock_id)

    def remove_lock(self, stored: Stored) -> bool:
        """Remove another run's lock. Return False if the object has changed since it was read."""
        return self._object.write(replace(stored, lock=None), stored) is not None

    def _with_files(self, stored: Stored, files: archive.Files, revision: int) -> Stored:
        state = Archive(self._home.kind, self._home.name, files, revision)
        data = archive.encrypt(state, self._link.key) if archive.RECORD in files else b""
        return replace(stored, revision=revision, archive=data)

    def _replace_own(self, new: Stored, held: Stored, files: archive.Files) -> Stored:
        written = self._object.write(new, held)
        # An earlier upload may have succeeded although it was reported as failed.
        if written is None and (stored := self._object.read()) and self._is_own(stored.lock):
            written = self._object.write(self._with_files(new, files, stored.revision + 1), stored)
        if written is None:
            raise LockedError(
                f"this run lost its lock on {self}",
                why="another operator ran `provision state unlock`",
                next_step="Make sure that no other run is in progress, then run the same command again.",
            )
        return written

    def _acquire(self, max_wait: float) -> None:
        deadline, is_waiting, lost_races = monotonic() + max_wait, False, 0
        while self._held is None:
            stored = self.read()
            if stored.lock and not self._is_own(stored.lock):
                if monotonic() >= deadline + (TURN_TIMEOUT if AUTOSCALER in stored.lock.holder else 0):
                    raise locked_error(self._home, stored.lock)
                if not is_waiting:
                    self._report(f"waiting for {stored.lock.holder}, which holds the lock on {self}")
                is_waiting, lost_races = True, 0
                time.sleep(LOCK_POLL_INTERVAL)
                continue
            if lost_races == MAX_LOST_RACES:
                raise LockedError(
                    f"cannot lock {self}",
                    why=f"it was changed during each of {lost_races} attempts",
                    next_step="Wait until the other operators' runs finish, then run the same command again.",
                )
            # Download before locking: a lock with this machine's ID means that the local files are the newest.
            if not self.is_current(stored):
                self.download(stored)
            lock = _new_lock(self._link.lock_id or secrets.token_hex(6))
            self._save(lock_id=lock.id)
            self._held = self._object.write(replace(stored, lock=lock), stored)
            lost_races += 1

    def _is_own(self, lock: Lock | None) -> bool:
        return lock is not None and lock.id == self._link.lock_id

    def _save(self, **changes: str | int) -> None:
        self._link = replace(self._link, **changes)  # type: ignore[arg-type]
        if self._home.path.exists():  # a destroy may have removed it
            write_link(self._home, self._link)


def verified_files(
    home: ClusterHome, stored: Stored, key: archive.StateKey, source: str, known: int = 0
) -> archive.Files:
    """Decrypt a shared state, and check that it is this cluster's and not older than the revision `known`."""
    state = archive.decrypt(stored.archive, key, source)
    is_replayed = state.revision < known
    if is_replayed or (state.kind, state.name) != (home.kind, home.name):
        raise ProvisionError(
            f"the shared state {source} was replaced",
            why="it contains an older state than this machine has" if is_replayed else f"it is that of {state.name}",
            next_step="Find out who can write to the bucket, and restore the object from the bucket's versions.",
        )
    return state.files


def locked_error(home: ClusterHome, lock: Lock) -> LockedError:
    return LockedError(
        f"{home.kind} {home.name} is being changed by another operator",
        why=f"{lock.holder} has held the lock since {lock.since}",
        next_step="Wait until that run finishes; $HANSE_LOCK_TIMEOUT sets the seconds to wait. If it was killed, run "
        f"`{home.command('state unlock')} --id {lock.id}`.",
    )


def _new_lock(lock_id: str) -> Lock:
    try:
        user = getpass.getuser()
    except (KeyError, OSError):  # containers often run with a user ID that has no name
        user = str(os.getuid())
    holder = f"{user}@{socket.gethostname()}, process {os.getpid()}{current_command()}"
    return Lock(lock_id, holder, f"{utc_now():%Y-%m-%d %H:%M:%S} UTC")
