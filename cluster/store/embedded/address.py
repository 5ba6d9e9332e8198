"""
Parse the --etcd-servers value for the embedded store: `embedded:///path/to/file.db` or `embedded://:memory:`.

Query parameters: `synchronous=normal` acknowledges writes before they reach the disk, so they survive a crash but not a
power loss. `quota=BYTES` sets the size (default 2 GiB) at which only deletes are accepted.
"""

from dataclasses import dataclass
from pathlib import Path
from urllib.parse import parse_qsl, unquote

SCHEME = "embedded://"
DEFAULT_QUOTA = 2 * 1024**3
_SYNCHRONOUS = ("full", "normal")
_EXAMPLE = "for example embedded:///var/lib/hanse/store.db or embedded://:memory:"


@dataclass(frozen=True, slots=True)
class Address:
    path: Path | None
    """None keeps everything in memory."""
    synchronous: str = "full"
    quota: int = DEFAULT_QUOTA
    """Bytes."""


def parse_address(text: str) -> Address:
    """Parse an embedded store URL. Raises ValueError."""
    location, _, query = text.removeprefix(SCHEME).partition("?")
    settings = dict(parse_qsl(query, keep_blank_values=True))
    synchronous = settings.pop("synchronous", "full")
    quota = settings.pop("quota", str(DEFAULT_QUOTA))
    if settings:
        raise ValueError(f"{text}: unknown setting {', '.join(sorted(settings))}; supported: synchronous, quota")
    if synchronous not in _SYNCHRONOUS:
        raise ValueError(f"{text}: synchronous is {synchronous!r}; use {' or '.join(_SYNCHRONOUS)}")
    if not quota.isdecimal() or int(quota) == 0:
        raise ValueError(f"{text}: quota is {quota!r}; expected a number of bytes")
    if location == ":memory:":
        return Address(None, synchronous, int(quota))
    path = Path(unquote(location))
    if not path.is_absolute() or location.endswith("/"):
        raise ValueError(f"{text} does not specify an absolute file path; {_EXAMPLE}")
    return Address(path, synchronous, int(quota))
