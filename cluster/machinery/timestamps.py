"""
API timestamps: RFC 3339 in UTC, with second precision for Time and microsecond precision for MicroTime.

Source: k8s.io/apimachinery, pkg/apis/meta/v1 (time.go, micro_time.go).
"""

import datetime
import re

from cluster.machinery.memo import MIB, memoized

_RFC3339 = re.compile(
    r"(\d{4})-(\d{2})-(\d{2})[Tt](\d{2}):(\d{2}):(\d{2})(?:[.,](\d+))?(?:([Zz])|([+-])(\d{2}):(\d{2}))", re.ASCII
)
_LAYOUT, _MICRO_LAYOUT = "2006-01-02T15:04:05Z07:00", "2006-01-02T15:04:05.000000Z07:00"
_LENGTH_LIMIT = 1024
_MICROSECONDS = re.compile(r"\.\d{6}(?!\d)", re.ASCII)
_UP_TO_SECONDS = len("2006-01-02T15:04:05")


def format_time(moment: datetime.datetime) -> str:
    """`2026-01-02T03:04:05Z`; fractions of a second are cut off."""
    utc = moment.astimezone(datetime.UTC)
    return f"{utc.year:04d}-{utc.month:02d}-{utc.day:02d}T{utc.hour:02d}:{utc.minute:02d}:{utc.second:02d}Z"


def format_micro_time(moment: datetime.datetime) -> str:
    """`2026-01-02T03:04:05.000006Z`, as Leases and Events use it."""
    return f"{format_time(moment)[:-1]}.{moment.astimezone(datetime.UTC).microsecond:06d}Z"


def from_unix(seconds: int, nanos: int = 0) -> datetime.datetime:
    return datetime.datetime.fromtimestamp(0, datetime.UTC) + datetime.timedelta(
        seconds=seconds, microseconds=nanos // 1000
    )


@memoized("times", 1 * MIB, size=lambda _, text: 300 + len(text))  # Tables repeat them
def parse_time(text: str) -> datetime.datetime:
    """Parse a Time or MicroTime. Raises ValueError, with the message of Go's time.Parse for most invalid inputs."""
    match = _RFC3339.fullmatch(text)
    if len(text) > _LENGTH_LIMIT:
        raise ValueError(f"parsing time: longer than {_LENGTH_LIMIT} characters")
    if match is None:
        raise ValueError(f'parsing time "{text}"{_parse_error(text)}')
    year, month, day, hour, minute, second = (int(part) for part in match.groups()[:6])
    fraction = (match[7] or "")[:6].ljust(6, "0")
    offset = datetime.timedelta(0)
    if match[9]:
        offset = datetime.timedelta(hours=int(match[10]), minutes=int(match[11])) * (-1 if match[9] == "-" else 1)
    try:
        moment = datetime.datetime(year, month, day, hour, minute, second, int(fraction), tzinfo=datetime.UTC) - offset
    except (ValueError, OverflowError):
        part = next(
            (
                name
                for name, value, low, high in _ranges(year, month, day, hour, minute, second)
                if not low <= value <= high
            ),
            "day",
        )
        raise ValueError(f'parsing time "{text}": {part} out of range') from None
    return moment


def parse_micro_time(text: str) -> datetime.datetime:
    """A MicroTime, which has exactly six digits after the second. Raises ValueError as `parse_time`."""
    parsed = parse_time(text)
    rest = text[_UP_TO_SECONDS:]
    if not _MICROSECONDS.match(rest):
        if not rest.startswith(".") or not rest[1:7].isdigit():
            raise ValueError(f'parsing time "{text}" as "{_MICRO_LAYOUT}": cannot parse "{rest}" as ".000000"')
        raise ValueError(f'parsing time "{text}" as "{_MICRO_LAYOUT}": cannot parse "{rest[7:]}" as "Z07:00"')
    return parsed


def _ranges(year: int, month: int, day: int, hour: int, minute: int, second: int) -> list[tuple[str, int, int, int]]:
    return [
        ("month", month, 1, 12),
        ("hour", hour, 0, 23),
        ("minute", minute, 0, 59),
        ("second", second, 0, 59),
        ("day", day, 1, 31),
    ]


_STEPS = (("2006", r"\d{4}"), ("-", "-"), ("01", r"\d{2}"), ("-", "-"), ("02", r"\d{2}"), ("T", "T"),
          ("15", r"\d{2}"), (":", ":"), ("04", r"\d{2}"), (":", ":"), ("05", r"\d{2}"),
          ("Z07:00", r"(?:\.\d+)?(?:Z|[+-]\d{2}:\d{2})"))  # fmt: skip


def _parse_error(text: str) -> str:
    """Return Go's description of where parsing failed and what was expected."""
    rest = text
    for expected, pattern in _STEPS:
        match = re.match(pattern, rest, re.ASCII)
        if match is None:
            return f' as "{_LAYOUT}": cannot parse "{rest}" as "{expected}"'
        rest = rest[match.end() :]
    return f': extra text: "{rest}"'
