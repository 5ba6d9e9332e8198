r"""
The portable part of a cluster's state directory, and its encrypted form.

An archive is `HANSE-STATE-1\n`, a salt, a nonce, and the compressed files encrypted with AES-256-GCM. The key is
derived from a passphrase with scrypt. Release archives and etcd snapshots are left out, because they are large.
"""

import base64
import hashlib
import json
import os
import zlib
from collections.abc import Mapping
from dataclasses import asdict, dataclass, field, replace
from pathlib import Path

from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives.ciphers.aead import AESGCM
from cryptography.hazmat.primitives.kdf.scrypt import Scrypt

from cluster.process.atomic_file import write_atomically
from cluster.stored_formats import STATE_ARCHIVE, migrate_to_current, with_version_header
from cluster.waiting import Wait
from provisioner.errors import InventoryError, ProvisionError
from provisioner.state import ClusterHome
from provisioner.state_files import known_format

Files = Mapping[str, bytes]
"""Path relative to the state directory -> content."""

RECORD = "cluster.json"
LINK = "shared-state.json"
UNSENT = "unsent"

_MAGIC = b"HANSE-STATE-1\n"
_SALT_BYTES, _NONCE_BYTES = 16, 12
_SETTLE_TIMEOUT = 60.0  # seconds
_LOCAL_ONLY = ("lock", "machines", "releases", "bundle", "snapshots", "user-kubeconfigs.json", LINK, UNSENT)


@dataclass(frozen=True, slots=True)
class StateKey:
    salt: bytes
    secret: bytes = field(repr=False)

    @classmethod
    def derive(cls, passphrase: str, salt: bytes = b"") -> "StateKey":
        """Derive the key of an archive from its salt, or a new key if there is no salt."""
        salt = salt or os.urandom(_SALT_BYTES)
        return cls(salt, Scrypt(salt, length=32, n=2**17, r=8, p=1).derive(passphrase.encode()))


@dataclass(frozen=True, slots=True)
class Archive:
    kind: str
    name: str
    files: Files = field(repr=False)
    revision: int = 0
    """That of a shared state. It is 0 in other archives, and in those of earlier versions."""


def is_portable(name: str) -> bool:
    """Return whether a relative path belongs in an archive. This also excludes paths outside the state directory."""
    parts = name.split("/")
    return parts[0] not in _LOCAL_ONLY and not name.startswith("tmp") and all(part and part[0] != "." for part in parts)


def read_files(home: ClusterHome) -> dict[str, bytes]:
    """Read the portable files until two passes agree, because another thread may be writing them."""
    previous, wait = None, Wait(_SETTLE_TIMEOUT)
    while True:
        try:
            current = {name: (home.path / name).read_bytes() for name in _names(home.path)}
        except FileNotFoundError as error:
            if Path(error.filename).is_symlink():
                raise ProvisionError(
                    f"cannot read {error.filename}", why="it is a broken link", next_step="Repair or delete the link."
                ) from error
            continue
        if current == previous:
            return current
        if previous is not None and wait.is_over:
            raise ProvisionError(
                f"cannot read the state in {home.path}",
                why=f"its files have kept changing for {_SETTLE_TIMEOUT:g} s",
                next_step="Stop the program that writes into this directory, then run the same command again.",
            )
        previous = current


def write_files(home: ClusterHome, files: Files) -> None:
    """Make the portable files equal to `files`. The record is written last, so a partial import is not a cluster."""
    existing = read_files(home)
    for name in sorted(files, key=lambda name: name == RECORD):
        if existing.get(name) != files[name]:
            write_atomically(home.path / name, files[name], mode=0o600)
    for name in existing.keys() - files.keys():
        path = home.path / name
        path.unlink()
        # Some directories mean something even when empty, such as pki/rotation.
        while (path := path.parent) != home.path and not any(path.iterdir()):
            path.rmdir()


def digest(files: Files) -> str:
    hashes = {name: hashlib.sha256(content).hexdigest() for name, content in files.items()}
    return hashlib.sha256(json.dumps(hashes, sort_keys=True).encode()).hexdigest()


def encrypt(archive: Archive, key: StateKey) -> bytes:
    files = {name: base64.b64encode(content).decode() for name, content in archive.files.items()}
    content = with_version_header(STATE_ARCHIVE, {**asdict(replace(archive, files={})), "files": files})
    nonce, header = os.urandom(_NONCE_BYTES), _MAGIC + key.salt
    return header + nonce + AESGCM(key.secret).encrypt(nonce, zlib.compress(json.dumps(content).encode()), header)


def salt_of(data: bytes, source: str) -> bytes:
    """Raises InventoryError if the data is not an archive."""
    if not data.startswith(_MAGIC) or len(data) <= len(_MAGIC) + _SALT_BYTES + _NONCE_BYTES:
        raise InventoryError(
            f"{source} is not a state archive",
            why="it does not have the header that `provision state export` writes",
            next_step="Check the path.",
        )
    return data[len(_MAGIC) :][:_SALT_BYTES]


def decrypt(data: bytes, key: StateKey, source: str) -> Archive:
    """Raises InventoryError or NewerVersionError."""
    header = _MAGIC + salt_of(data, source)
    nonce, encrypted = data[len(header) :][:_NONCE_BYTES], data[len(header) + _NONCE_BYTES :]
    try:
        plain = AESGCM(key.secret).decrypt(nonce, encrypted, header)
    except InvalidTag:
        raise InventoryError(
            f"cannot decrypt {source}",
            why="the passphrase is wrong, or the data is damaged",
            next_step="Use the passphrase that the state was encrypted with.",
        ) from None
    with known_format():
        content = migrate_to_current(STATE_ARCHIVE, json.loads(zlib.decompress(plain)), source)
    if rejected := [name for name in content["files"] if not is_portable(name)]:
        raise InventoryError(
            f"cannot use {source}",
            why=f"it contains {rejected[0]}, which is not part of a cluster's state",
            next_step="Export the state again.",
        )
    files = {name: base64.b64decode(encoded) for name, encoded in content["files"].items()}
    return Archive(content["kind"], content["name"], files, content.get("revision", 0))


def _names(root: Path) -> list[str]:
    names = []
    for folder, folders, files in os.walk(root):
        prefix = f"{folder}/".removeprefix(f"{root}/")
        folders[:] = [name for name in folders if is_portable(prefix + name)]
        names += [prefix + name for name in files if is_portable(prefix + name)]
    return names
