"""
The state as a part of the off-site copy. `clusters/NAME/offsite/` has one value in each file:

    series      the random part of the directory's name in the bucket
    serial      the number of the last state that was sent
    sent-keys   a hash of the keys and the releases' checksums in that state
    sent        the digest of the last state that all etcd hosts received
    saved-key   the ID of the recovery key, once an operator has saved it
"""

import hmac
import json
import os
import secrets
from typing import Literal

from cluster.process.atomic_file import write_atomically
from provisioner.operation_record import without_runs
from provisioner.sharing import archive
from provisioner.sharing.archive import Archive, Files, StateKey
from provisioner.snapshots.keys import private_key
from provisioner.snapshots.recovery_key import id_of
from provisioner.state import ClusterHome

Value = Literal["series", "serial", "sent-keys", "sent", "saved-key"]
_RELEASES = "release.json"
_NEEDED = (archive.RECORD, "changing.json", "journal", "files/", "ssh/", "offsite/series")
_REISSUED = ("pki/hosts/", "pki/admin.")


def read_value(home: ClusterHome, name: Value) -> str:
    path = home.path / "offsite" / name
    return path.read_text() if path.exists() else ""


def write_value(home: ClusterHome, name: Value, value: str) -> None:
    write_atomically(home.path / "offsite" / name, value.encode(), mode=0o600)


def start_series(home: ClusterHome) -> None:
    write_value(home, "series", secrets.token_hex(4))


def directory_of(home: ClusterHome) -> str:
    """Return the name of the cluster's directory in the bucket, or "" if it has none yet."""
    series = read_value(home, "series")
    return series and f"{id_of(private_key(home.pki))}-{series}"


def is_key_saved(home: ClusterHome) -> bool:
    return read_value(home, "saved-key") == id_of(private_key(home.pki))


def keys_digest(files: Files) -> str:
    keys = [name for name in files if _is_key(name) and name.endswith((".key", ".yaml"))]
    checksums = [name for name in files if name.startswith("release-contents/")]
    return archive.digest({name: files[name] for name in (*keys, *checksums)})


def state_digest(files: Files) -> str:
    """Return a hash that ignores logs, observations, and the certificates that a restore issues again."""
    needed = {name: data for name, data in without_runs(files).items() if _is_key(name) or name.startswith(_NEEDED)}
    # A machine adds a checksum when it gets an archive, as a recovery does.
    releases = json.loads(files.get(_RELEASES, b"{}"), object_hook=lambda entry: entry | {"checksums": None})
    return archive.digest(needed | {_RELEASES: json.dumps(releases).encode()})[:16]


def _is_key(name: str) -> bool:
    return name.startswith("pki/") and not name.startswith(_REISSUED)


def encrypt_state(home: ClusterHome, files: Files) -> bytes:
    without_log = {name: data for name, data in without_runs(files).items() if not name.startswith(home.ledger.name)}
    return archive.encrypt(Archive(home.kind, home.name, without_log), _key(private_key(home.pki), os.urandom(16)))


def decrypt_state(data: bytes, private: bytes, source: str) -> Archive:
    """Raises InventoryError or NewerVersionError."""
    return archive.decrypt(data, _key(private, archive.salt_of(data, source)), source)


def _key(private: bytes, salt: bytes) -> StateKey:
    """The key is symmetric, so that a host cannot forge a state, whose hooks would run on the operator's machine."""
    return StateKey(salt, hmac.digest(private, b"hanse off-site state" + salt, "sha256"))
