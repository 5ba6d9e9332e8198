"""
Keeps long URLs and headers out of the caches of the HTTP libraries, which are bounded only in entries.

They are filled before a request is authenticated. A few hundred requests could otherwise leave a megabyte each behind.
"""

import urllib.parse
from collections.abc import Iterable

from aiohttp import helpers
from aiohttp.http import RawRequestMessage
from yarl import _parse, _url

_LONG = 4096
_CACHED = [
    function
    for module in (urllib.parse, helpers, _parse, _url)
    for function in vars(module).values()
    if hasattr(function, "cache_clear")
]


def forget_if_long(messages: Iterable[object]) -> None:
    """Empty the caches if a request has a long value that they keep. At most that request's values remain."""
    if any(map(_is_long, messages)):
        for function in _CACHED:
            function.cache_clear()


def _is_long(message: object) -> bool:
    if not isinstance(message, RawRequestMessage):
        return True  # malformed, possibly after its URL was parsed
    headers = message.headers
    return len(message.path) + len(headers.get("Host", "")) + len(headers.get("Content-Type", "")) > _LONG
