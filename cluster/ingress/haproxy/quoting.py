"""
Build the parts of an HAProxy configuration from user-supplied strings. No I/O.

Each builder returns one argument that HAProxy reads as the given text, or raises InvalidConfigValue. `directive` checks
complete lines, so that a missed builder still cannot add a line.
"""

import hashlib
import re
from typing import NewType

from cluster.ingress.limits import MAX_REGEX_STEPS
from cluster.ingress.nginx.variables import Variable, parts_of

HERE = "@here@"
"""Placeholder for the generation's directory, replaced when the files are written."""
MAX_ARGUMENT_BYTES = 8192
"""Well below 16,383 bytes, at which HAProxy splits a line of a map file in two."""

_TOKEN = re.compile(r"[A-Za-z0-9_.-]{1,256}")
_ARGUMENT = re.compile(r"[A-Za-z0-9_./:-]+")
_CONTROL = re.compile(r"[\x00-\x1f\x7f\x85\u2028\u2029\ud800-\udfff]")
_SAMPLES = {
    "args": "query",
    "best_http_host": "req.fhdr(host)",
    "binary_remote_addr": "src",
    "escaped_request_uri": "var(txn.uri),url_enc",
    "host": "var(txn.host)",
    "is_args": "query,regsub(.+,?)",
    "pass_access_scheme": "ssl_fc,iif(https,http)",
    "query_string": "query",
    "remote_addr": "src",
    "request_method": "method",
    "request_uri": "var(txn.uri)",
    "scheme": "ssl_fc,iif(https,http)",
    "uri": "var(txn.clean)",
}

Directive = NewType("Directive", str)
"""One configuration line or runtime command, without line breaks or other control characters."""


class InvalidConfigValue(ValueError):
    """A value cannot be represented in an HAProxy configuration."""


def directive(text: str) -> Directive:
    if _CONTROL.search(text):
        raise InvalidConfigValue(f"{text[:200]!r} contains a control character")
    return Directive(text)


def _bounded(text: str) -> str:
    if len(directive(text).encode()) > MAX_ARGUMENT_BYTES:
        raise InvalidConfigValue(f"{text[:50]!r}... is longer than {MAX_ARGUMENT_BYTES} bytes")
    return text


def quoted(text: str) -> str:
    """Quote a string as a single argument."""
    if not text:
        raise InvalidConfigValue("a value is empty")  # an empty argument ends the line
    return "'" + _bounded(text).replace("'", "'\\''").replace(HERE[:-1], f"@''{HERE[1:-1]}") + "'"


def literal(text: str) -> str:
    """Like `quoted`, for arguments in which HAProxy would expand `%` variables."""
    return quoted(text.replace("%", "%%") or "%[str()]")


def template(text: str) -> str:
    """Like `literal`, but replace nginx variables with their values."""
    try:
        parts = parts_of(text)
    except ValueError as why:
        raise InvalidConfigValue(str(why)) from None
    return quoted("".join(part.replace("%", "%%") if isinstance(part, str) else _sample(part) for part in parts))


def _sample(variable: Variable) -> str:
    if variable.name in _SAMPLES:
        return f"%[{_SAMPLES[variable.name]}]"
    family, _, name = variable.name.partition("_")
    if family == "http":
        return f"%[req.fhdr({token(name.replace('_', '-'))})]"
    return f"%[{'url_param' if family == 'arg' else 'req.cook'}({token(name)})]"


def regex(pattern: str, *, ignore_case: bool = False) -> str:
    """Quote a regular expression and limit its backtracking. `.` also matches a decoded line break."""
    return quoted(f"(*LIMIT_MATCH={MAX_REGEX_STEPS})(?s{'i' if ignore_case else ''}){pattern}")


def token(text: str) -> str:
    """Validate a header or parameter name for use inside parentheses."""
    if not _TOKEN.fullmatch(text):
        raise InvalidConfigValue(f"{text[:200]!r} is not a valid name; use only letters, digits, `-`, `_` and `.`")
    return text


def argument(text: str) -> str:
    """Validate a string derived from object names for use inside parentheses."""
    if not _ARGUMENT.fullmatch(text):
        raise InvalidConfigValue(f"{text[:200]!r} is not a valid object name")
    return text


def map_key(text: str) -> str:
    """Validate a map key."""
    if " " in _bounded(text):
        raise InvalidConfigValue(f"{text[:200]!r} contains white space")
    return text


def digest(*parts: object) -> str:
    """Return a short digest, for names that also contain their namespace."""
    return fingerprint(*parts)[:12]


def fingerprint(*parts: object) -> str:
    """Return a digest that is long enough that no tenant can produce the digest of another tenant's value."""
    return hashlib.sha256(repr(parts).encode()).hexdigest()[:32]
