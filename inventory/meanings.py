"""
What the values of settings mean. Each function returns equal results for the spellings of one value. Pure.

A setting names its function as `meaning`. Text that a function does not understand means only itself.
"""

import ipaddress
import re
from collections.abc import Hashable
from fractions import Fraction
from pathlib import PurePath

_NUMBER = r"[0-9]+(?:\.[0-9]+)?"
_SECONDS = {"h": Fraction(3600), "m": Fraction(60), "s": Fraction(1), "ms": Fraction(1, 1000)}
_FACTORS = {
    "": Fraction(1),
    "m": Fraction(1, 1000),
    **{prefix: Fraction(1000**power) for power, prefix in enumerate("kMGTPE", 1)},
    **{f"{prefix}i": Fraction(1024**power) for power, prefix in enumerate("KMGTPE", 1)},
}


def addresses(text: str) -> Hashable:
    """IP addresses, networks or DNS names, separated by commas, in an order that matters."""
    return tuple(_address(part) for part in text.split(","))


def address_range(text: str) -> Hashable:
    """An address, a network, or two addresses with a hyphen."""
    return tuple(_address(part.strip()) for part in text.split("-"))


def _address(text: str) -> str:
    try:
        return str(ipaddress.ip_network(text))
    except ValueError:
        return text.lower()


def endpoint(text: str) -> Hashable:
    """HOST or HOST:PORT."""
    host, port = re.sub(r":[0-9]+$", "", text), re.findall(r":([0-9]+)$", text)
    return (_address(host.strip("[]")), *port) if ":" not in host or host.startswith("[") else (_address(text),)


def url(text: str) -> Hashable:
    """A URL, which may list several servers."""
    if not (parts := re.fullmatch(r"([^/]*)://([^/?]*@)?([^/?]*)(.*)", text)):
        return text
    scheme, login, servers, rest = parts.groups("")
    default_port = {"http": ":80", "https": ":443"}.get(scheme, "")
    endpoints = frozenset(endpoint(server.removesuffix(default_port)) for server in servers.split(","))
    return scheme, login, endpoints, rest or "/"


def duration(text: str) -> Hashable:
    part = rf"({_NUMBER})(h|ms|m|s)"
    if not re.fullmatch(f"({part})+", text):
        return text
    return sum(Fraction(number) * _SECONDS[unit] for number, unit in re.findall(part, text))


def quantity(text: str) -> Hashable:
    """A quantity such as 500Mi, or a percentage."""
    parts = re.fullmatch(rf"({_NUMBER})(.*)", text)
    if parts and parts[2] == "%":
        return Fraction(parts[1]), "%"
    return Fraction(parts[1]) * _FACTORS[parts[2]] if parts and parts[2] in _FACTORS else text


def cpu_list(text: str) -> Hashable:
    """Return the ranges of a list such as 0-1,4, with adjacent ones joined."""
    ranges: list[tuple[int, int]] = []
    for first, last in sorted((int(a), int(b or a)) for a, b in re.findall(r"([0-9]+)(?:-([0-9]+))?", text)):
        if ranges and first <= ranges[-1][1] + 1:
            ranges[-1] = ranges[-1][0], max(last, ranges[-1][1])
        else:
            ranges.append((first, last))
    return tuple(ranges)


def taint(text: str) -> Hashable:
    return text.replace("=:", ":")


def words(text: str) -> Hashable:
    return tuple(text.split())


def file_name(text: str) -> Hashable:
    """A file on the operator's machine. The caller resolves it against the inventory's directory."""
    return PurePath(text) if text and not text.startswith("~") else text
