"""
Reads and writes TSIG key files in `tsig-keygen` and BIND format: `key "NAME" { algorithm A; secret "S"; };`.

Secrets come only from files and never appear in an error, log line or repr.
"""

import base64
import binascii
import os
import re
import secrets
from dataclasses import dataclass, field
from pathlib import Path

from cluster import text_file
from cluster.process.atomic_file import sync_path

ALGORITHMS = {"hmac-sha256": "sha256", "hmac-sha384": "sha384", "hmac-sha512": "sha512"}
"""TSIG algorithm names mapped to hashlib names. MD5 and SHA-1 are not supported."""
MIN_SECRET = 16  # bytes
MAX_FILE = 64 << 10  # bytes

_KEY = re.compile(r'key\s+"?([A-Za-z0-9._-]{1,253})"?\s*\{([^{}]*)\}\s*;', re.ASCII)
_ALGORITHM = re.compile(r'\balgorithm\s+"?([A-Za-z0-9.-]+)"?\s*;')
_SECRET = re.compile(r'\bsecret\s+"?([A-Za-z0-9+/=]+)"?\s*;')
_QUOTED_OR_COMMENT = re.compile(r'("[^"\n]*")|(?:#|//)[^\n]*|/\*.*?\*/', re.DOTALL)


class KeyFileError(ValueError):
    """The file has no usable key. The message names the file and the problem, never the content."""


@dataclass(frozen=True, slots=True)
class TsigSecret:
    name: str
    """Lower case, without a final dot."""
    algorithm: str
    """One of ALGORITHMS."""
    secret: bytes = field(repr=False)


def read_key_file(path: Path) -> tuple[TsigSecret, ...]:
    """
    Return all keys in the file, in order.

    Raises KeyFileError if the file is unreadable, has no key, or has a weak or malformed key.
    """
    try:
        text = text_file.read(path)
    except (OSError, ValueError) as error:
        why = error.strerror if isinstance(error, OSError) else error
        raise KeyFileError(f"cannot read the TSIG key file {path}: {why}") from None
    if len(text) > MAX_FILE:
        raise KeyFileError(f"{path} has {len(text)} bytes; a TSIG key file has at most {MAX_FILE}")
    keys = [_read_key(path, *match.groups()) for match in _KEY.finditer(_without_comments(text))]
    if not keys:
        raise KeyFileError(f"{path} contains no TSIG key; generate one with `tsig-keygen NAME`")
    return tuple(keys)


def _without_comments(text: str) -> str:
    """Strip comments outside quotes. A quoted secret may contain `//`."""
    return _QUOTED_OR_COMMENT.sub(lambda match: match[1] or " ", text)


def _read_key(path: Path, name: str, body: str) -> TsigSecret:
    algorithm, secret = _ALGORITHM.search(body), _SECRET.search(body)
    if algorithm is None or secret is None:
        raise KeyFileError(f"{path}: key {name} needs an algorithm and a secret")
    chosen = algorithm[1].lower().removesuffix(".")
    if chosen not in ALGORITHMS:
        raise KeyFileError(f"{path}: key {name} uses {chosen}; use one of {', '.join(ALGORITHMS)}")
    try:
        raw = base64.b64decode(secret[1], validate=True)
    except binascii.Error:
        raise KeyFileError(f"{path}: the secret of key {name} is not base64") from None
    if len(raw) < MIN_SECRET:
        raise KeyFileError(f"{path}: the secret of key {name} has {len(raw)} bytes; it needs at least {MIN_SECRET}")
    return TsigSecret(name.lower().rstrip("."), chosen, raw)


def write_new_key(path: Path, name: str) -> None:
    """Write a new random key, readable only by its owner, unless the file exists. Raises OSError."""
    secret = base64.b64encode(secrets.token_bytes(32)).decode()
    text = f'key "{name}" {{\n\talgorithm hmac-sha256;\n\tsecret "{secret}";\n}};\n'
    path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
    temporary = path.with_name(f".{path.name}.{os.getpid()}")
    handle = os.open(temporary, os.O_WRONLY | os.O_CREAT | os.O_TRUNC, 0o600)
    try:
        with os.fdopen(handle, "w") as file:
            file.write(text)
        sync_path(temporary)
        os.link(temporary, path)  # unlike a rename, a link never replaces an existing key
        sync_path(path.parent)
    except FileExistsError:
        return
    finally:
        temporary.unlink(missing_ok=True)
