"""
The CA files on the operator's machine during a rotation: two generations of all CAs and the ServiceAccount key.

    pki/rotation/old, pki/rotation/new   the same files as in pki/: ca.crt, ca.key, etcd/ca.crt, … sa.key, sa.pub
    pki/rotation/stage.json              the desired stage, which determines the files in pki/

Hosts receive the files in pki/, so all other commands keep working during a rotation. Calls block for milliseconds.
"""

import datetime as dt
import os
import shutil
import tempfile
from dataclasses import asdict, dataclass
from enum import StrEnum
from pathlib import Path

from cluster.pki import catalogue, service_account_key
from cluster.pki.authority import make_authority
from cluster.process.atomic_file import write_atomically
from cluster.stored_formats import CA_ROTATION
from inventory.model import ClusterSpec
from provisioner.phases.issue_certificates import authority_name
from provisioner.state_files import read_stored, write_stored

FOLDER = "rotation"


class Stage(StrEnum):
    """
    A stage of the rotation. Every stage except the first and last trusts both generations or can roll back to that.
    """

    START = "start"
    """Only the old CAs."""
    TRUST = "trust"
    """Both are trusted, the old ones sign."""
    SIGN = "sign"
    """Both are trusted, the new ones sign."""
    DROP = "drop"
    """Only the new CAs; tokens signed with the old key are still valid."""
    RETIRE = "retire"
    """The old generation is removed entirely."""


@dataclass(frozen=True, slots=True)
class Progress:
    """The state of a rotation, stored in stage.json."""

    stage: Stage = Stage.START
    whole: bool = True
    """Whether all hosts have reached the stage and its gate has passed."""
    back: bool = False
    """Whether the stage is the target of a rollback."""


def read_progress(pki: Path) -> Progress:
    """Return the rotation state, or START if none is in progress. Raises ProvisionError if the file is corrupt."""
    known = read_stored(
        pki / FOLDER / "stage.json",
        CA_ROTATION,
        lambda reported: Progress(Stage(reported["stage"]), bool(reported["whole"]), bool(reported["back"])),
        next_step="Restore it from a backup of the cluster's directory; the CA files are intact.",
    )
    return known or Progress()


def write_progress(pki: Path, progress: Progress) -> None:
    write_stored(pki / FOLDER / "stage.json", CA_ROTATION, asdict(progress))


def begin(spec: ClusterSpec, pki: Path, now: dt.datetime, *, new_rotation: bool = False) -> None:
    """
    Atomically create a new generation of CAs, without changing the active ones.

    Args:
        spec: The cluster.
        pki: Its PKI directory.
        now: The current time, timezone-aware.
        new_rotation: Start over from a rotation at stage DROP, whose new generation becomes the old one. The accepted
    tokens do not change until this rotation retires them.
    """
    if (pki / FOLDER).exists() and not new_rotation:
        return
    shutil.rmtree(pki / f".{FOLDER}.former", ignore_errors=True)
    folder = Path(tempfile.mkdtemp(dir=pki, prefix=f".{FOLDER}."))
    try:
        for name in _names():
            _copy(pki / name, folder / "old" / name)
        for entry in catalogue.AUTHORITIES:
            authority = make_authority(authority_name(entry, spec), now=now)
            write_atomically(folder / "new" / f"{entry.path}.crt", authority.certificate_pem, mode=0o644)
            write_atomically(folder / "new" / f"{entry.path}.key", authority.key_pem, mode=0o600)
        private, public = service_account_key.make_service_account_key()
        write_atomically(folder / "new" / service_account_key.PRIVATE_FILE, private, mode=0o600)
        write_atomically(folder / "new" / service_account_key.PUBLIC_FILE, public, mode=0o644)
        write_stored(folder / "stage.json", CA_ROTATION, asdict(Progress(Stage.START, whole=False)))
        if new_rotation:  # if interrupted here, no rotation exists and the active files are intact
            os.rename(pki / FOLDER, pki / f".{FOLDER}.former")
        os.rename(folder, pki / FOLDER)
        shutil.rmtree(pki / f".{FOLDER}.former", ignore_errors=True)
    except BaseException:
        shutil.rmtree(folder, ignore_errors=True)
        raise


def settle(pki: Path, stage: Stage) -> None:
    """Update the files in pki/ for the stage. If interrupted, calling it again completes the update."""
    for name in sorted(_names(), key=lambda name: name.endswith((".key",))):
        content = content_at_stage(pki, name, stage)
        if (pki / name).read_bytes() != content:
            write_atomically(pki / name, content, mode=0o600 if name.endswith(".key") else 0o644)


def is_settled(pki: Path, stage: Stage) -> bool:
    return all((pki / name).read_bytes() == content_at_stage(pki, name, stage) for name in _names())


def end(pki: Path) -> None:
    """Delete the inactive generation, including its keys."""
    shutil.rmtree(pki / FOLDER, ignore_errors=True)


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


def _copy(source: Path, target: Path) -> None:
    mode = 0o600 if source.suffix == ".key" else 0o644
    write_atomically(target, source.read_bytes(), mode=mode)
