"""Helpers for messages."""


def pluralize(number: int, noun: str) -> str:
    """Format a count with its noun: `1 cluster`, `2 clusters`."""
    return f"{number} {noun}{'' if number == 1 else 's'}"


def are(number: int) -> str:
    """Return `is` for one and `are` otherwise."""
    return "is" if number == 1 else "are"


def printable(text: str) -> str:
    """Replace line breaks and control characters, so that untrusted text cannot control a terminal."""
    return "".join(letter if letter.isprintable() else " " for letter in text)
