"""Check a private key file before connecting, so that a wrong file is not reported as an error of each host."""

import base64
import binascii
import re
from pathlib import Path

from cluster.shell_quoting import shell_command
from provisioner.errors import HostUnreachableError

_PUBLIC = re.compile(rb"(ssh|ecdsa|sk)-[\w@.-]+ AAAA|---- BEGIN SSH2 PUBLIC KEY|-----BEGIN (RSA )?PUBLIC KEY")
_OPENSSH = re.compile(rb"-----BEGIN OPENSSH PRIVATE KEY-----(.+?)-----END", re.DOTALL)
_ENCRYPTED = (b"Proc-Type: 4,ENCRYPTED", b"BEGIN ENCRYPTED PRIVATE KEY")
_MAX_SIZE = 64 << 10  # bytes


class KeyFileError(HostUnreachableError):
    """The file in `ssh.key` cannot be used. No host was contacted."""

    exit_code = 2
    was_contacted = False


def require_usable(path: str) -> None:
    """Raise KeyFileError for an unusable file. A key with a passphrase is accepted, because an agent may have it."""
    file = Path(path).expanduser()
    try:
        with file.open("rb") as opened:
            content = opened.read(_MAX_SIZE)
    except FileNotFoundError:
        raise _unusable(file, "there is no such file", "Correct `ssh.key` in the inventory.") from None
    except OSError as error:
        next_step = "Specify a private key file that you can read."
        raise _unusable(file, (error.strerror or str(error)).lower(), next_step) from None
    if _PUBLIC.match(content.lstrip()):
        other = file.with_suffix("") if file.suffix == ".pub" else "the private key"
        raise _unusable(file, "this is a public key", f"Specify the private key: `ssh.key: {other}`.")
    if content.startswith(b"PuTTY-User-Key-File"):
        next_step = (
            f"Run `{shell_command('puttygen', file, '-O', 'private-openssh', '-o', 'NEW')}`, and specify the new file."
        )
        raise _unusable(file, "this key is in PuTTY's format", next_step)
    if b"PRIVATE KEY" not in content:
        raise _unusable(file, "this is not a private key", "Correct `ssh.key` in the inventory.")


def is_encrypted(path: str) -> bool:
    """Return whether the key has a passphrase, in which case only an agent can use it."""
    with Path(path).expanduser().open("rb") as opened:
        content = opened.read(_MAX_SIZE)
    if any(mark in content for mark in _ENCRYPTED):
        return True
    match = _OPENSSH.search(content)
    if match is None:
        return False
    try:
        # The format starts with `openssh-key-v1`, a zero byte, and the length and name of the cipher.
        return base64.b64decode(match[1])[19:23] != b"none"
    except binascii.Error:
        return False


def public_key(path: str) -> bytes:
    """Return the public key in SSH wire format, or empty bytes if it cannot be determined without the passphrase."""
    file = Path(path).expanduser()
    match = _OPENSSH.search(file.read_bytes()[:_MAX_SIZE])
    try:
        if match is not None:
            # Skip the cipher, the key derivation function, its options and the number of keys.
            rest = base64.b64decode(match[1])[15:]
            for _ in range(3):
                rest = _after(rest)
            return rest[8 : 8 + int.from_bytes(rest[4:8])]
        return base64.b64decode(file.with_name(f"{file.name}.pub").read_bytes().split()[1])
    except (OSError, IndexError, binascii.Error):
        return b""


def _after(packed: bytes) -> bytes:
    """Return the bytes after a length-prefixed string."""
    return packed[4 + int.from_bytes(packed[:4]) :]


def _unusable(file: Path, why: str, next_step: str) -> KeyFileError:
    return KeyFileError(f"the SSH key {file} cannot be used", why=why, next_step=next_step)
