"""
The key that encrypts the backups of a federation on this host.

It is outside the state directory, so that it outlasts `destroy`, and outside the directory of the backups, so that a
copy of those does not contain it. It is one line of text, which fits into a password manager.
"""

import re
from pathlib import Path

from cluster.cli_support.operator_files import state_folder
from cluster.process.atomic_file import write_atomically
from cluster.snapshots.seal import make_key
from federation.errors import WrongInputError
from federation.host.home import Home


def key_file(home: Home) -> Path:
    return state_folder() / "federation-keys" / f"{home.name}.key"


def ensure_key(home: Home, key: bytes = b"") -> bytes:
    """Return the federation's key. If it has none, store `key` or a new one. Raises OSError or WrongInputError."""
    if not (file := key_file(home)).exists():
        file.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
        write_atomically(file, f"{(key or make_key()).hex()}\n".encode())
    return read_key(file)


def read_key(file: Path) -> bytes:
    """Raises WrongInputError."""
    try:
        if re.fullmatch(rb"[0-9a-f]{64}", text := file.read_bytes().strip()):
            return bytes.fromhex(text.decode())
        why = "it does not contain 64 hexadecimal digits"
    except OSError as error:
        why = error.strerror or str(error)
    raise WrongInputError(
        f"cannot read the key of the federation's backups from {file}",
        why=why,
        next_step="Put your copy of the key there, or give it to `federate restore` with --key-file.",
    )
