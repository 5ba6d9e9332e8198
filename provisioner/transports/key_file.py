"""Can a private key file be used? Asked before anybody is dialled: a wrong file is no host's fault."""

import base64
import binascii
import re
from pathlib import Path

from cluster.shell_quoting import shell_command
from provisioner.errors import HostUnreachableError

_PUBLIC = re.compile(rb"(ssh|ecdsa|sk)-[\w@.-]+ AAAA|---- BEGIN SSH2 PUBLIC KEY|-----BEGIN (RSA )?PUBLIC KEY")
_OPENSSH = re.compile(rb"-----BEGIN OPENSSH PRIVATE KEY-----(.+?)-----END", re.DOTALL)
_ENCRYPTED = (b"Proc-Type: 4,ENCRYPTED", b"BEGIN ENCRYPTED PRIVATE KEY")
_MOST = 64 << 10  # bytes


class KeyFileError(HostUnreachableError):
    """The file that `ssh.key` names cannot be used. Remedy: name another one; no host was asked."""

    exit_code = 2
    was_contacted = False


def require_usable(path: str, host: str = "") -> None:
    """Raises KeyFileError. One with a passphrase is usable: an agent may hold it."""
    file = Path(path).expanduser()
    try:
        with file.open("rb") as opened:
            content = opened.read(_MOST)
    except FileNotFoundError:
        raise _unusable(file, "there is no such file", "Correct `ssh.key` in the inventory.", host) from None
    except OSError as error:
        cure = "Name a private key that you may read."
        raise _unusable(file, (error.strerror or str(error)).lower(), cure, host) from None
    if _PUBLIC.match(content.lstrip()):
        other = file.with_suffix("") if file.suffix == ".pub" else "the private one"
        raise _unusable(file, "this is the public half of a key", f"Name the other half: `ssh.key: {other}`.", host)
    if content.startswith(b"PuTTY-User-Key-File"):
        cure = f"Run `{shell_command('puttygen', file, '-O', 'private-openssh', '-o', 'NEW')}`, and name the new file."
        raise _unusable(file, "this is a key in PuTTY's own form", cure, host)
    if b"PRIVATE KEY" not in content:
        raise _unusable(file, "this is no private key", "Correct `ssh.key` in the inventory.", host)


def is_encrypted(path: str) -> bool:
    """Whether it has a passphrase, so that only an agent can use it."""
    with Path(path).expanduser().open("rb") as opened:
        content = opened.read(_MOST)
    if any(mark in content for mark in _ENCRYPTED):
        return True
    found = _OPENSSH.search(content)
    if found is None:
        return False
    try:
        # `openssh-key-v1`, a zero, and then the length and name of the cipher.
        return base64.b64decode(found[1])[19:23] != b"none"
    except binascii.Error:
        return False


def public_half(path: str) -> bytes:
    """
    As an agent names the key, also of one with a passphrase.

    Empty where neither the file nor one of that name with .pub tells it (PEM).
    """
    file = Path(path).expanduser()
    found = _OPENSSH.search(file.read_bytes()[:_MOST])
    try:
        if found is not None:
            # Cipher, how it gets its key, with which options; how many keys there are; the public half.
            rest = base64.b64decode(found[1])[15:]
            for _ in range(3):
                rest = _after(rest)
            return rest[8 : 8 + int.from_bytes(rest[4:8])]
        return base64.b64decode(file.with_name(f"{file.name}.pub").read_bytes().split()[1])
    except (OSError, IndexError, binascii.Error):
        return b""


def _after(packed: bytes) -> bytes:
    """What follows a string with its length before it."""
    return packed[4 + int.from_bytes(packed[:4]) :]


def _unusable(file: Path, why: str, cure: str, host: str) -> KeyFileError:
    return KeyFileError(f"the SSH key {file} cannot be used", why=why, next_step=cure, host=host)
