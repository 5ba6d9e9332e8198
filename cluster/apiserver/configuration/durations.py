"""Parses Go durations in flags and configuration files."""

_UNITS = {"ns": 1e-9, "us": 1e-6, "µs": 1e-6, "ms": 0.001, "s": 1.0, "m": 60.0, "h": 3600.0}


def duration(text: str) -> float:
    """Convert a Go duration (`1h30m`, `500ms`, `0`) to seconds. Raises ValueError."""
    total, number, at = 0.0, "", 0
    while at < len(text):
        if text[at].isdigit() or text[at] == ".":
            number += text[at]
            at += 1
            continue
        unit = text[at : at + 2] if text[at : at + 2] in _UNITS else text[at]
        if not number or unit not in _UNITS:
            raise ValueError(f"{text!r} is not a valid duration; expected a value such as 5m or 1h30m")
        total += float(number) * _UNITS[unit]
        number, at = "", at + len(unit)
    if number and float(number) != 0:
        raise ValueError(f"{text!r} has no unit; expected a value such as 5m or 1h30m")
    return total
