"""
Read and modify the Secret encryption keys in `encryption.yaml` on the operator's machine.

The first key encrypts, and all keys decrypt. Names are numbered (`key1`, `key2`), which gives their age.
"""

import base64
import re
import secrets
from collections.abc import Sequence
from dataclasses import dataclass, field
from pathlib import Path

import yaml

from cluster.pki import encryption_config
from cluster.process.atomic_file import write_atomically
from provisioner.errors import ProvisionError

RETIRED = "encryption-retired.yaml"
"""The file of retired keys, which older snapshots need. It exists only in pki/ on the operator's machine."""
_NAME = re.compile(r"key([1-9][0-9]{0,8})")
_KEY_BYTES = 32


@dataclass(frozen=True, slots=True)
class EncryptionKey:
    name: str
    secret: str = field(repr=False)
    """base64 of 32 bytes."""

    @property
    def number(self) -> int:
        match = _NAME.fullmatch(self.name)
        return int(match[1]) if match else 0


def parse_keys(content: bytes, path: str) -> tuple[EncryptionKey, ...]:
    """
    Return the keys in order; the first encrypts.

    Args:
        content: The file's content.
        path: The path for error messages, which never contain a key.

    Raises:
        ProvisionError: The file is not in the format that `provision` writes, so it is managed manually.
    """
    try:
        [entry] = yaml.safe_load(content)["resources"]
        first, last = entry["providers"]
        keys = tuple(EncryptionKey(str(key["name"]), str(key["secret"])) for key in first["secretbox"]["keys"])
        is_managed = entry["resources"] == ["secrets"] and last == {"identity": {}} and bool(keys)
    except (yaml.YAMLError, ValueError, KeyError, TypeError):
        is_managed, keys = False, ()
    if not is_managed or any(not key.number for key in keys) or len({key.name for key in keys}) < len(keys):
        raise ProvisionError(
            f"{path} was changed by hand",
            why="it is not one list of secretbox keys (key1, key2, …) for secrets",
            next_step="Rotate it by hand: add a key after the first, move it to the front, then rewrite every Secret.",
        )
    return keys


def newer_name(names: Sequence[str]) -> str:
    """Return a key name that is newer than all of `names`, which include retired keys."""
    return f"key{max(int(match[1]) for name in names if (match := _NAME.fullmatch(name))) + 1}"


def make_key(name: str) -> EncryptionKey:
    return EncryptionKey(name, base64.b64encode(secrets.token_bytes(_KEY_BYTES)).decode())


def first(keys: Sequence[EncryptionKey], name: str) -> tuple[EncryptionKey, ...]:
    """Return the keys with the named one first. Raises KeyError."""
    return (named(keys, name), *(key for key in keys if key.name != name))


def named(keys: Sequence[EncryptionKey], name: str) -> EncryptionKey:
    return {key.name: key for key in keys}[name]


def read_keys(pki: Path) -> tuple[EncryptionKey, ...]:
    """Read the keys. Raises ProvisionError."""
    path = pki / encryption_config.FILE
    try:
        return parse_keys(path.read_bytes(), str(path))
    except FileNotFoundError as error:
        raise ProvisionError(
            f"there is no {path}",
            why="`provision cluster` did not finish creating the cluster",
            next_step="Run `provision cluster` again.",
        ) from error


def active_keys(pki: Path) -> tuple[EncryptionKey, ...]:
    """Return the keys, or nothing if the file is missing or managed manually."""
    try:
        return read_keys(pki)
    except ProvisionError:
        return ()


def write_keys(pki: Path, keys: Sequence[EncryptionKey]) -> None:
    """Write the keys atomically."""
    content = encryption_config.render([(key.name, key.secret) for key in keys])
    write_atomically(pki / encryption_config.FILE, content, mode=0o600)


def retired_names(pki: Path) -> list[str]:
    return [name for name, _ in _read_retired(pki)]


def with_retired(pki: Path, keys: Sequence[EncryptionKey]) -> tuple[EncryptionKey, ...]:
    """Return the keys followed by the retired keys."""
    names = {key.name for key in keys}
    return (*keys, *(EncryptionKey(name, secret) for name, secret in _read_retired(pki) if name not in names))


def retire(pki: Path, keys: Sequence[EncryptionKey]) -> None:
    """Record keys as retired. Call this before removing them, so that none is lost."""
    known = dict(_read_retired(pki)) | {key.name: key.secret for key in keys}
    content = yaml.safe_dump({"keys": [{"name": name, "secret": secret} for name, secret in known.items()]})
    write_atomically(pki / RETIRED, content.encode(), mode=0o600)


def _read_retired(pki: Path) -> list[tuple[str, str]]:
    path = pki / RETIRED
    if not path.exists():
        return []
    try:
        return [(str(key["name"]), str(key["secret"])) for key in yaml.safe_load(path.read_text())["keys"]]
    except (yaml.YAMLError, KeyError, TypeError):
        raise ProvisionError(
            f"cannot read {path}",
            why="it is not a list of keys with name and secret",
            next_step="Restore it from a backup of the cluster's directory, or move it elsewhere.",
        ) from None
