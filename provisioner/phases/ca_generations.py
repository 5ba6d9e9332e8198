"""
The CA files on the operator's machine during a rotation: two generations of all CAs and the ServiceAccount key.

    pki/rotation/old, pki/rotation/new   the same files as in pki/: ca.crt, ca.key, etcd/ca.crt, … sa.key, sa.pub

Hosts receive the files in pki/, so all other commands keep working during a rotation. Calls block for milliseconds.
"""

import datetime as dt
import shutil
from pathlib import Path

from cluster.pki import catalogue, service_account_key
from cluster.process.atomic_file import write_atomically
from inventory.model import ClusterSpec
from provisioner.operation_record import CaRotation, Stage, end_operation, read_operation, record_operation
from provisioner.phases.issue_certificates import write_authority, write_service_account_key
from provisioner.state import ClusterHome

FOLDER = "rotation"


def read_rotation(home: ClusterHome) -> CaRotation:
    """Return the state of the rotation, or stage START if none is in progress."""
    return read_operation(home, CaRotation) or CaRotation()


def begin(spec: ClusterSpec, home: ClusterHome, now: dt.datetime, *, new_rotation: bool = False) -> None:
    """
    Create a new generation of CAs, without changing the active ones. It counts only when the rotation is recorded.

    Args:
        spec: The cluster.
        home: Its state directory.
        now: The current time, timezone-aware.
        new_rotation: Start over from a rotation at stage DROP, whose new generation becomes the old one. The accepted
    tokens do not change until this rotation retires them.
    """
    if read_operation(home, CaRotation) and not new_rotation:
        return
    end(home)  # if interrupted after this, no rotation exists and the active files are intact
    folder = home.pki / FOLDER
    for name in _names():
        _write(folder / "old" / name, (home.pki / name).read_bytes())
    for entry in catalogue.AUTHORITIES:
        write_authority(entry, spec, folder / "new", now)
    write_service_account_key(folder / "new")
    record_operation(home, CaRotation(Stage.START, whole=False))


def settle(pki: Path, stage: Stage) -> None:
    """Update the files in pki/ for the stage. If interrupted, calling it again completes the update."""
    for name in sorted(_names(), key=lambda name: name.endswith((".key",))):
        content = content_at_stage(pki, name, stage)
        if (pki / name).read_bytes() != content:
            _write(pki / name, content)


def is_settled(pki: Path, stage: Stage) -> bool:
    return all((pki / name).read_bytes() == content_at_stage(pki, name, stage) for name in _names())


def end(home: ClusterHome) -> None:
    """End the rotation, and delete the inactive generation with its keys."""
    end_operation(home, CaRotation)
    shutil.rmtree(home.pki / FOLDER, ignore_errors=True)


def generation(pki: Path, age: str, name: str) -> bytes:
    """Read one file of the `old` or `new` generation."""
    return (pki / FOLDER / age / name).read_bytes()


def content_at_stage(pki: Path, name: str, stage: Stage) -> bytes:
    """Return the content of a file at the given stage."""
    old, new = generation(pki, "old", name), generation(pki, "new", name)
    if name.endswith(".key"):
        return new if signs_new(stage) else old
    both = old + new
    if stage is Stage.START:
        return old
    if stage is Stage.DROP and name != service_account_key.PUBLIC_FILE:
        return new
    return new if stage is Stage.RETIRE else both


def signs_new(stage: Stage) -> bool:
    return stage in (Stage.SIGN, Stage.DROP, Stage.RETIRE)


def trusted(stage: Stage) -> tuple[str, ...]:
    """Return the CA generations that are trusted at the stage."""
    if stage is Stage.START:
        return ("old",)
    return ("new",) if stage in (Stage.DROP, Stage.RETIRE) else ("old", "new")


def _names() -> list[str]:
    stems = [entry.path for entry in catalogue.AUTHORITIES]
    keys = [service_account_key.PRIVATE_FILE, service_account_key.PUBLIC_FILE]
    return [f"{stem}{suffix}" for stem in stems for suffix in (".crt", ".key")] + keys


def _write(path: Path, content: bytes) -> None:
    write_atomically(path, content, mode=0o600 if path.suffix == ".key" else 0o644)
