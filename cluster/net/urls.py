"""Read URLs that users have written, which may be invalid and may contain a password. Pure."""

import re
from urllib.parse import SplitResult, urlsplit

_CREDENTIALS = re.compile(r"(?<=://)(?:[^/]*|[^/:\[\s]+:(?!\d*[/,\s])\S*)@")
"""The second form has a password with an unescaped slash. It differs from a path in that no port follows the colon."""


def parsed_url(text: str) -> SplitResult | None:
    """Return None if the host or the port is invalid."""
    try:
        parts = urlsplit(text)
        _ = parts.port
    except ValueError:
        return None
    return parts


def url_host(text: str) -> str:
    """Return an empty string if the URL has no host, or if its host or port is invalid."""
    parts = parsed_url(text)
    return (parts and parts.hostname) or ""


def without_credentials(text: str) -> str:
    """Remove the user name and password from each URL in the text, even from one that cannot be parsed."""
    return _CREDENTIALS.sub("", text)
