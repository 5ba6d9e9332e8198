"""Parse the values of annotations. Every function runs in linear time and raises ValueError with the reason."""

import ipaddress
import re

from cluster.net.families import Network

MAX_NUMBER = 100_000_000
MAX_NETWORKS = 4000
_SIZES = {"": 1, "k": 1 << 10, "m": 1 << 20, "g": 1 << 30}
_SIZE = re.compile(r"([0-9]{1,15})([kmg]?)b?", re.IGNORECASE | re.ASCII)
_NUMBER = re.compile(r"[0-9]{1,9}")
_TRUE, _FALSE = ("true", "t", "1"), ("false", "f", "0")


def boolean(text: str) -> bool:
    if text.lower() not in (*_TRUE, *_FALSE):
        raise ValueError(f"expected true or false, got {text!r}")
    return text.lower() in _TRUE


def number(text: str, maximum: int = MAX_NUMBER) -> int:
    if not _NUMBER.fullmatch(text.strip()) or int(text.strip()) > maximum:
        raise ValueError(f"expected a number from 0 to {maximum}, got {text!r}")
    return int(text.strip())


def size(text: str) -> int:
    """Parse a size such as `8m` into bytes."""
    if not (match := _SIZE.fullmatch(text.strip())):
        raise ValueError(f"expected a size such as 8m, got {text!r}")
    return min(int(match[1]) * _SIZES[match[2].lower()], 1 << 62)


def seconds(text: str) -> float:
    parsed = float(text.strip().removesuffix("s"))
    if not parsed >= 0:
        raise ValueError(f"expected a non-negative duration, got {text!r}")
    return parsed


def items(text: str, maximum: int) -> tuple[str, ...]:
    """Parse a comma-separated list."""
    parts = tuple(filter(None, map(str.strip, text.split(","))))
    if len(parts) > maximum:
        raise ValueError(f"lists {len(parts)} items; the limit is {maximum}")
    return parts


def network(text: str) -> Network:
    """Parse an address or a CIDR. `ipaddress` accepts any text as an IPv6 zone, so zones are rejected."""
    if "%" in text:
        raise ValueError(f"{text!r} has an IPv6 zone, which is not allowed")
    return ipaddress.ip_network(text, strict=False)


def networks(text: str) -> tuple[str, ...]:
    parsed = tuple(str(network(part)) for part in items(text, MAX_NETWORKS))
    if not parsed:
        raise ValueError("no CIDR is listed")
    return parsed
