"""
Take a snapshot of the host's etcd member: save, verify, encrypt, rename into place, then prune old ones.

An interrupted run leaves files in only one temporary directory, which the systemd unit or the next run removes.
"""

import contextlib
import datetime as dt
import fcntl
import hashlib
import json
import os
import shutil
import subprocess
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path

from cluster.process.atomic_file import rename_durably
from cluster.snapshots.keep import Snapshot, file_name, snapshots_in, surplus
from cluster.snapshots.programs import EtcdPrograms, checked, counted
from cluster.snapshots.seal import PIECE, SnapshotLabel, sealed

UNFINISHED = ".taking"
"""The temporary directory inside the snapshot directory. Its contents are not yet encrypted."""
RESERVE = 0.1
"""The fraction of the disk to keep free. Below this, the kubelet evicts Pods."""
_DIGEST = hashlib.sha256().digest_size


class SnapshotError(RuntimeError):
    """A snapshot or one of etcd's tools failed. The message gives the reason and the fix."""


@dataclass(frozen=True, kw_only=True, slots=True)
class Plan:
    """The settings for taking a snapshot."""

    cluster: str
    folder: Path
    keep: int
    """The number of snapshots to keep."""
    public_key: bytes
    etcd: EtcdPrograms


@dataclass(frozen=True, slots=True)
class Taken:
    """A newly taken snapshot."""

    snapshot: Snapshot
    objects: int
    bytes: int
    """The size of etcd's uncompressed file."""


def take(plan: Plan, now: dt.datetime) -> Taken:
    """
    Take one snapshot. Blocking.

    Raises:
        SnapshotError: another run is in progress, the member is unreachable or has no quorum, the disk is too
            full, or the snapshot is corrupt.
        OSError: a file operation failed.
    """
    plan.folder.mkdir(mode=0o700, parents=True, exist_ok=True)
    with _lock(plan.folder), _scratch_directory(plan.folder) as unfinished:
        _prune(plan)
        _require_space(plan.folder, 2 * _database_bytes(plan.etcd))
        raw = unfinished / "raw.db"
        run_tool(plan.etcd.save(str(raw)), "save an etcd snapshot")
        revision = checked(run_tool(plan.etcd.check(str(raw)), "verify the etcd snapshot")).revision
        objects = counted(run_tool(plan.etcd.count(revision), "count the etcd keys"))
        if objects is None:
            raise SnapshotError("etcd returned no key count; see `journalctl -u etcd`")
        label = SnapshotLabel(plan.cluster, revision, objects, now.isoformat(timespec="seconds"))
        snapshot = Snapshot(plan.folder / file_name(plan.cluster, now, revision), plan.cluster, now, revision)
        partial = unfinished / snapshot.name
        with partial.open("xb") as file:
            file.writelines(sealed(verified(_read_chunks(raw)), plan.public_key, label))
        rename_durably(partial, snapshot.path)
        _prune(plan, new=snapshot.name)
        return Taken(snapshot, objects, raw.stat().st_size)


@contextlib.contextmanager
def _lock(folder: Path) -> Iterator[None]:
    """Lock the snapshot directory. The kernel releases the lock if the process dies."""
    descriptor = os.open(folder, os.O_RDONLY)
    try:
        try:
            fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError as error:
            raise SnapshotError(f"another snapshot is in progress in {folder}; wait for it to finish") from error
        yield
    finally:
        os.close(descriptor)


@contextlib.contextmanager
def _scratch_directory(folder: Path) -> Iterator[Path]:
    """Provide an empty temporary directory and delete it afterwards."""
    path = folder / UNFINISHED
    shutil.rmtree(path, ignore_errors=not path.exists())
    path.mkdir(mode=0o700)
    try:
        yield path
    finally:
        shutil.rmtree(path)


def _prune(plan: Plan, new: str = "") -> None:
    """Delete surplus snapshots. The new one is always kept, even if others have later timestamps."""
    own = [snapshot for snapshot in snapshots_in(plan.folder) if snapshot.cluster == plan.cluster]
    for old in surplus(own, plan.keep):
        if old.name != new:
            old.path.unlink()


def _database_bytes(etcd: EtcdPrograms) -> int:
    """Return the size of etcd's database. Also fails fast if the member is unreachable."""
    [status] = json.loads(run_tool(etcd.etcdctl("endpoint", "status", "-w", "json"), "get the etcd member's status"))
    return int(status["Status"]["dbSize"])


def _require_space(folder: Path, needed: int) -> None:
    disk = os.statvfs(folder)
    free = disk.f_bavail * disk.f_frsize - int(RESERVE * disk.f_blocks * disk.f_frsize)
    if free < needed:
        raise SnapshotError(
            f"not enough space in {folder}: {needed / 1e6:.0f} MB needed, {max(free, 0) / 1e6:.0f} MB free above the "
            f"{RESERVE:.0%} reserve; free up space, or keep fewer snapshots (`etcd.snapshots_kept` in the inventory)"
        )


def run_tool(argv: Sequence[str], action: str, stdin: str = "") -> str:
    """Return the output of one of etcd's tools. Raises SnapshotError."""
    done = subprocess.run(argv, input=stdin, capture_output=True, text=True, check=False)
    if done.returncode != 0:
        message = (done.stderr or done.stdout).strip()[-300:] or f"exit code {done.returncode}"
        raise SnapshotError(f"cannot {action}: {message}; see `journalctl -u etcd`")
    return done.stdout


def _read_chunks(path: Path) -> Iterator[bytes]:
    with path.open("rb") as file:
        while piece := file.read(PIECE):
            yield piece


def verified(pieces: Iterable[bytes]) -> Iterator[bytes]:
    """
    Yield the chunks unchanged, verifying the SHA-256 digest at the end of etcd's file.

    Raises SnapshotError.
    """
    digest, held = hashlib.sha256(), b""
    for piece in pieces:
        yield piece
        held += piece
        digest.update(held[:-_DIGEST])
        held = held[-_DIGEST:]
    if held != digest.digest():
        raise SnapshotError("the snapshot is damaged: its checksum does not match; check the host's disk")
