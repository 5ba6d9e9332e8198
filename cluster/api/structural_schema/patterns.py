"""
User-supplied regular expressions, run by a linear-time engine so that no pattern can stall the server.

RE2 has the same syntax as upstream's Go, so the same patterns are accepted. It is imported on first use.
"""

import functools
from collections.abc import Callable
from typing import Any

from cluster.machinery.memo import KIB, MIB, memoized

_MEMORY_BUDGETS = (128 * KIB, MIB, 8 * MIB)
"""A pattern gets the first budget that it fits into, for its program and the states that matching adds."""


class BadPatternError(ValueError):
    """The string is not a valid RE2 regular expression."""


def searcher(pattern: str) -> Callable[[str], bool]:
    """Return a predicate that is true if a string contains a match. Raises BadPatternError."""
    _compile_pattern(pattern)
    return functools.partial(_contains_match, pattern)


# RE2's Python wrapper is slow, and objects of a kind repeat most of their values.
@memoized("pattern_matches", 512 * KIB, entry_limit=KIB)
def _contains_match(pattern: str, text: str) -> bool:
    return _compile_pattern(pattern).search(text) is not None


def finder(pattern: str) -> Callable[[str], list[str]]:
    """Return a function that finds all matches in a string. Raises BadPatternError."""
    compiled = _compile_pattern(pattern)
    return lambda text: [match.group() for match in compiled.finditer(text)]


@memoized(
    "patterns",
    128 * MIB,
    entry_limit=16 * MIB,
    size=lambda compiled, pattern: compiled.options.max_mem + 8 * len(pattern),
)
def _compile_pattern(pattern: str) -> Any:
    import re2

    options = re2.Options()
    options.log_errors = False
    for budget in _MEMORY_BUDGETS:
        options.max_mem = budget
        try:
            return re2.compile(pattern, options)
        except re2.error as error:
            text = error.args[0] if error.args else ""
            reason = text.decode() if isinstance(text, bytes) else str(text)
            if "pattern too large" not in reason:
                break
        finally:
            re2.purge()  # its own cache is bounded in entries
    raise BadPatternError(reason)
