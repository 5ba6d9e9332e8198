"""The files of a claim as a listing shows them, and their paths. Pure."""

from collections.abc import Collection
from enum import StrEnum

import msgspec

from cluster.data.applications.contents import Time
from cluster.data.errors import BackupError

MAX_ENTRIES = 100_000
TOO_MANY = f"there are more than {MAX_ENTRIES} files; list a smaller directory"
_MAX_PATH_BYTES = 4096


class Kind(StrEnum):
    FILE = "file"
    DIRECTORY = "directory"
    LINK = "symlink"
    OTHER = "other"


class Entry(msgspec.Struct, frozen=True):
    path: str
    """From the claim's root, which is `/`. Bytes that are not UTF-8 are replaced."""
    kind: Kind
    bytes: int
    modified: Time
    mode: int
    """The permissions, without setuid, setgid and sticky."""
    uid: int
    gid: int


def clean_path(text: str) -> str:
    """Return a path in the form that an Entry has. Raises ValueError."""
    parts = [part for part in text.split("/") if part not in ("", ".")]
    if ".." in parts or "\0" in text:
        raise ValueError("a path cannot contain .. or a zero byte")
    try:
        is_too_long = len(text.encode()) > _MAX_PATH_BYTES
    except UnicodeEncodeError:
        raise ValueError("a path must be valid UTF-8") from None
    if is_too_long:
        raise ValueError(f"a path has at most {_MAX_PATH_BYTES} bytes")
    return "/" + "/".join(parts)


def choose_claim(wanted: str, claims: Collection[str], source: str) -> str:
    """Return the wanted claim, or the only one. Raises BackupError."""
    if wanted in claims or (not wanted and len(claims) == 1):
        return wanted or next(iter(claims))
    if not claims:
        raise BackupError(f"{source} has the files of no claim", "Choose another one from `provision backup list`.")
    why = f"{source} has no claim {wanted}" if wanted else f"{source} has several claims"
    raise BackupError(why, f"Choose one with --claim: {', '.join(sorted(claims))}")
