"""Parses durations: in Go's syntax, as Kubernetes has them, and as people write them in Hanse's commands. Pure."""

import datetime as dt
import re

_SECOND = 10**9
_GO_UNITS = {
    "ns": 1,
    **dict.fromkeys(("us", "µs", "μs"), 10**3),
    "ms": 10**6,
    "s": _SECOND,
    "m": 60 * _SECOND,
    "h": 3600 * _SECOND,
}
_GO_TERM = re.compile(r"(?=.)([0-9]*)(?:\.([0-9]*))?([^0-9.]*)", re.DOTALL)
_MAX_INT64 = 2**63 - 1
_DIGITS = len(str(_MAX_INT64))
_UNITS = {
    **dict.fromkeys(("s", "sec", "secs", "second", "seconds"), 1),
    **dict.fromkeys(("m", "min", "mins", "minute", "minutes"), 60),
    **dict.fromkeys(("h", "hr", "hrs", "hour", "hours"), 3600),
    **dict.fromkeys(("d", "day", "days"), 86400),
    **dict.fromkeys(("w", "week", "weeks"), 7 * 86400),
}
_AMOUNT = r"([0-9]{1,9}(?:\.[0-9]+)?) ?([a-z]+) ?"


def go_nanoseconds(text: str) -> int:
    """Parse a duration as Go's time.ParseDuration does. Raises ValueError with Go's message."""
    terms = text[1:] if text.startswith(("+", "-")) else text
    if terms == "0":
        return 0
    total = 0
    for whole, fraction, unit in _GO_TERM.findall(terms) or [("", "", "")]:
        if not (whole or fraction) or len(whole.lstrip("0")) > _DIGITS:
            raise ValueError(f'time: invalid duration "{text}"')
        if not unit:
            raise ValueError(f'time: missing unit in duration "{text}"')
        if unit not in _GO_UNITS:
            raise ValueError(f'time: unknown unit "{unit}" in duration "{text}"')
        decimals = fraction[:_DIGITS]
        total += int(whole[-_DIGITS:] + decimals) * _GO_UNITS[unit] // 10 ** len(decimals)
    if total > _MAX_INT64:
        raise ValueError(f'time: invalid duration "{text}"')
    return -total if text.startswith("-") else total


def go_seconds(text: str) -> float:
    """Parse a length of time in Go's syntax, such as `1m30s`. Raises ValueError, also if it is negative."""
    try:
        if (nanoseconds := go_nanoseconds(text)) >= 0:
            return nanoseconds / _SECOND
    except ValueError as error:
        raise ValueError(f"{text!r} is not a duration such as 15s or 1h30m") from error
    raise ValueError(f"the duration {text!r} is negative")


def parse_duration(text: str) -> dt.timedelta:
    """Parse a length of time as a person writes it: `10m`, `1h30m`, `7d` or `5 minutes`. Raises ValueError."""
    words = " ".join(text.lower().split())
    amounts = re.findall(_AMOUNT, words)
    if not re.fullmatch(f"(?:{_AMOUNT})+", words) or any(unit not in _UNITS for _, unit in amounts):
        raise ValueError(f"{text!r} is not a duration such as 30m, 2h or 1d")
    try:
        return dt.timedelta(seconds=sum(float(number) * _UNITS[unit] for number, unit in amounts))
    except OverflowError:
        raise ValueError(f"the duration {text!r} is too long") from None
