"""
User-supplied regular expressions, run by a linear-time engine so that no pattern can stall the server.

RE2 has the same syntax as upstream's Go, so the same patterns are accepted. It is imported on first use.
"""

import functools
from collections.abc import Callable
from typing import Any

_CACHED_LENGTH = 400


class BadPatternError(ValueError):
    """The string is not a valid RE2 regular expression."""


def searcher(pattern: str) -> Callable[[str], bool]:
    """Return a predicate that is true if a string contains a match. Raises BadPatternError."""
    compiled = _compile_pattern(pattern)
    return lambda text: (
        _contains_match(pattern, text)
        if len(text) + len(pattern) <= _CACHED_LENGTH
        else compiled.search(text) is not None
    )


@functools.lru_cache(maxsize=1024)  # RE2's Python wrapper is slow, and objects of a kind repeat most of their values
def _contains_match(pattern: str, text: str) -> bool:
    return _compile_pattern(pattern).search(text) is not None


def finder(pattern: str) -> Callable[[str], list[str]]:
    """Return a function that finds all matches in a string. Raises BadPatternError."""
    compiled = _compile_pattern(pattern)
    return lambda text: [found.group() for found in compiled.finditer(text)]


@functools.lru_cache(maxsize=2048)
def _compile_pattern(pattern: str) -> Any:
    import re2

    options = re2.Options()
    options.log_errors = False
    try:
        return re2.compile(pattern, options)
    except re2.error as error:
        text = error.args[0] if error.args else ""
        raise BadPatternError(text.decode() if isinstance(text, bytes) else str(text)) from None
