"""Compare Debian package versions, as section 5.6.12 of the Debian Policy Manual specifies."""

import itertools
import re

_RUNS = re.compile(r"(\D*)(\d*)")
_DATE = re.compile(r"20\d{6}")


def compare_versions(left: str, right: str) -> int:
    """Return -1 if `left` is older than `right`, 0 if they are equal, and 1 if it is newer."""
    for left_part, right_part in zip(_split(left), _split(right), strict=True):
        for pair in itertools.zip_longest(_RUNS.findall(left_part), _RUNS.findall(right_part), fillvalue=("", "")):
            first, second = (([*map(_weight, letters), 0], int(digits or 0)) for letters, digits in pair)
            if first != second:
                return -1 if first < second else 1
    return 0


def upstream_version(version: str) -> str:
    """Return the version without Debian's additions: 1:2.1.9+ds1-5 becomes 2.1.9."""
    return re.split(r"[+~]", _split(version)[1])[0]


def is_same_minor(left: str, right: str) -> bool:
    """Compare the first two numbers. Data that is versioned by date, as ca-certificates is, has no minor versions."""
    first, second = upstream_version(left), upstream_version(right)
    return first.split(".")[:2] == second.split(".")[:2] or all(map(_DATE.fullmatch, (first, second)))


def _split(version: str) -> tuple[str, str, str]:
    """Return the epoch, the upstream version and the Debian revision."""
    epoch, rest = version.split(":", 1) if ":" in version else ("0", version)
    upstream, revision = rest.rsplit("-", 1) if "-" in rest else (rest, "")
    return epoch, upstream, revision


def _weight(character: str) -> int:
    """A tilde sorts before the end of a string, and letters sort before all other characters."""
    return -1 if character == "~" else ord(character) if character.isalpha() else ord(character) + 256
