"""
The string formats that schemas can validate. As upstream, unknown formats are ignored.

Source: k8s.io/kube-openapi, pkg/validation/strfmt.
"""

import binascii
import datetime
import ipaddress
import re
import unicodedata
import uuid
from collections.abc import Callable, Mapping

from cluster.durations import go_nanoseconds
from cluster.machinery import names, timestamps
from cluster.net.urls import parsed_url

_DATE = re.compile(r"\d{4}-\d{2}-\d{2}")
_DURATION = re.compile(
    r"(\d+(\.\d+)?|\.\d+)\s*(ns|us|µs|μs|ms|s|m|h|d|w|hours?|minutes?|seconds?|days?|weeks?|mins?|secs?|hrs?)"
)
_MAC = re.compile(
    r"[0-9A-Fa-f]{2}([:-][0-9A-Fa-f]{2}){5}|[0-9A-Fa-f]{2}([:-][0-9A-Fa-f]{2}){7}|([0-9A-Fa-f]{4}\.){2,3}[0-9A-Fa-f]{4}"
)
_HOSTNAME = re.compile(
    r"[a-zA-Z0-9](-?[a-zA-Z0-9]{0,62})?|([a-zA-Z0-9]([-a-zA-Z0-9]{0,61}[a-zA-Z0-9])?\.)+[a-zA-Z]{2,63}"
)
"""As in upstream's regular expression, a single-label name may have a hyphen only as its second character."""
_UUID = re.compile(r"[0-9a-fA-F]{8}-?[0-9a-fA-F]{4}-?[0-9a-fA-F]{4}-?[0-9a-fA-F]{4}-?[0-9a-fA-F]{12}")
_COLOR = re.compile(r"#?([0-9a-fA-F]{3}|[0-9a-fA-F]{6})")
_BYTE_PART = r"\s*(0|[1-9]\d?|1\d\d|2[0-4]\d|25[0-5])\s*"
_RGB = re.compile(rf"rgb\({_BYTE_PART},{_BYTE_PART},{_BYTE_PART}\)")
_CARD = re.compile(
    r"4\d{12}(\d{3})?|(5[1-5]\d{4}|222[1-9]\d\d|22[3-9]\d{3}|2[3-6]\d{4}|27[01]\d{3}|2720\d\d)\d{10}|"
    r"3[47]\d{13}|3(?:0[0-5]|[68]\d)\d{11}|6(?:011|5\d\d)\d{12}"
)
_SSN = re.compile(r"\d{3}[- ]?\d{2}[- ]?\d{4}")
_OBJECT_ID = re.compile(r"[0-9a-fA-F]{24}")


def _accepted_by(parse: Callable[[str], object]) -> Callable[[str], bool]:
    """Return a predicate that is true if `parse` accepts a string."""

    def check(text: str) -> bool:
        try:
            parse(text)
        except ValueError:
            return False
        return True

    return check


def _matched(pattern: re.Pattern[str]) -> Callable[[str], bool]:
    return lambda text: pattern.fullmatch(text) is not None


def _date(text: str) -> bool:
    return _DATE.fullmatch(text) is not None and _accepted_by(datetime.date.fromisoformat)(text)


def _uri(text: str) -> bool:
    """Accept what Go's ParseRequestURI accepts: an absolute URI or an absolute path."""
    if not text or any(c <= " " or c == "\x7f" for c in text):
        return False
    if text.startswith("/"):
        return True
    parts = parsed_url(text)
    return bool(parts and parts.scheme and (parts.netloc or parts.path))


def _email(text: str) -> bool:
    from email.utils import parseaddr  # imported lazily: it takes 5 ms and is rarely needed

    local, separator, domain = parseaddr(text)[1].rpartition("@")
    return bool(separator and local and domain) and not any(c.isspace() for c in local + domain)


def _hostname(text: str) -> bool:
    """Symbols count as digits, letters of every script as letters."""
    plain = "".join({"L": "a", "S": "0"}.get(unicodedata.category(sign)[0], sign) for sign in text)
    short = all(len(part.encode()) <= 63 for part in text.split("."))
    return len(text.encode()) <= 255 and short and _HOSTNAME.fullmatch(plain) is not None


def _byte(text: str) -> bool:
    try:
        binascii.a2b_base64(text, strict_mode=True)
    except (binascii.Error, ValueError):
        return False
    return True


def _uuid_of(version: int) -> Callable[[str], bool]:
    return lambda text: _UUID.fullmatch(text) is not None and uuid.UUID(text).version == version


def _isbn10(text: str) -> bool:
    digits = text.replace("-", "").replace(" ", "")
    if not re.fullmatch(r"\d{9}[\dX]", digits):
        return False
    return sum((10 - at) * (10 if c == "X" else int(c)) for at, c in enumerate(digits)) % 11 == 0


def _isbn13(text: str) -> bool:
    digits = text.replace("-", "").replace(" ", "")
    if not re.fullmatch(r"\d{13}", digits):
        return False
    return sum((3 if at % 2 else 1) * int(c) for at, c in enumerate(digits)) % 10 == 0


def _credit_card(text: str) -> bool:
    digits = re.sub(r"\D", "", text)
    if not _CARD.fullmatch(digits):
        return False
    total = 0
    for at, digit in enumerate(reversed(digits)):
        number = int(digit) * (2 if at % 2 else 1)
        total += number - 9 if number > 9 else number
    return total % 10 == 0


_CHECKS: Mapping[str, Callable[[str], bool]] = {
    "bsonobjectid": _matched(_OBJECT_ID),
    "uri": _uri,
    "email": _email,
    "hostname": _hostname,
    "ipv4": _accepted_by(ipaddress.IPv4Address),
    "ipv6": lambda text: "%" not in text and _accepted_by(ipaddress.IPv6Address)(text),
    "cidr": lambda text: "/" in text and "%" not in text and _accepted_by(ipaddress.ip_interface)(text),
    "mac": _matched(_MAC),
    "uuid": _matched(_UUID),
    "uuid3": _uuid_of(3),
    "uuid4": _uuid_of(4),
    "uuid5": _uuid_of(5),
    "isbn": lambda text: _isbn10(text) or _isbn13(text),
    "isbn10": _isbn10,
    "isbn13": _isbn13,
    "creditcard": _credit_card,
    "ssn": _matched(_SSN),
    "hexcolor": _matched(_COLOR),
    "rgbcolor": _matched(_RGB),
    "byte": _byte,
    "password": lambda text: True,
    "date": _date,
    "duration": lambda text: _DURATION.fullmatch(text.strip()) is not None or _go_duration(text),
    "datetime": _accepted_by(timestamps.parse_time),
    "k8s-short-name": lambda text: not names.dns_label(text),
    "k8s-long-name": lambda text: not names.dns_subdomain(text),
}


def _go_duration(text: str) -> bool:
    try:
        go_nanoseconds(text)
    except ValueError:
        return False
    return True


def _normal(name: str) -> str:
    """`date-time` and `datetime` are one format; those of upstream's own keep their dashes."""
    return name if name.startswith("k8s-") else name.replace("-", "")


def is_known(name: str) -> bool:
    return _normal(name) in _CHECKS


def fits(name: str, text: str) -> bool:
    """Return whether a string has the format. Every string matches an unknown format."""
    check = _CHECKS.get(_normal(name))
    return check is None or check(text)
