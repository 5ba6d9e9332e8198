"""Quote or reject user-supplied strings for use in an HAProxy configuration. No I/O."""

import hashlib
import re

_TOKEN = re.compile(r"[A-Za-z0-9_.-]+")
_ARGUMENT = re.compile(r"[A-Za-z0-9_./:-]+")
_CONTROL = re.compile(r"[\x00-\x1f\x7f]")


class InvalidConfigValue(ValueError):
    """A value cannot be represented in an HAProxy configuration."""


def quoted(text: str) -> str:
    """Quote a string as a single argument."""
    if _CONTROL.search(text):
        raise InvalidConfigValue(f"{text!r} contains a control character")
    return "'" + text.replace("'", "'\\''") + "'"


def literal(text: str) -> str:
    """Like `quoted`, for arguments in which HAProxy would expand `%` variables."""
    return quoted(text.replace("%", "%%"))


def token(text: str) -> str:
    """Validate a header or parameter name for use inside parentheses."""
    if not _TOKEN.fullmatch(text):
        raise InvalidConfigValue(f"{text!r} is not a valid name; use only letters, digits, `-`, `_` and `.`")
    return text


def argument(text: str) -> str:
    """Validate a string derived from object names for use inside parentheses."""
    if not _ARGUMENT.fullmatch(text):
        raise InvalidConfigValue(f"{text!r} is not a valid object name")
    return text


def map_key(text: str) -> str:
    """Validate a map key. It must not contain white space, which cannot occur in a request path."""
    if _CONTROL.search(text) or " " in text:
        raise InvalidConfigValue(f"{text!r} contains white space, which never matches a request path; use %20")
    return text


def digest(*parts: object) -> str:
    return hashlib.sha256(repr(parts).encode()).hexdigest()[:12]
