"""
Build the URL of an httpGet action, and of the redirects that follow it. No I/O.

The rules are those of Go's net/url, which upstream uses. Unlike yarl, it sends a valid path and any query unchanged.
"""

import re
from typing import NamedTuple, Self
from urllib.parse import quote, unquote_to_bytes

from cluster.net.families import host_and_port

_PARTS = re.compile(
    r"(?:(?P<scheme>[a-zA-Z][a-zA-Z0-9+.-]*):)?(?://(?P<authority>[^/?#]*))?"
    r"(?P<path>[^?#]*)(?P<query>\?[^#]*)?(?:#(?P<fragment>.*))?",
    re.DOTALL,
)
_AUTHORITY = re.compile(r"(?:.*@)?(?P<address>(?:\[(?P<ipv6>[^\]]*)\]|(?P<name>[^:\[ ]*))(?::(?P<port>[0-9]{0,5}))?)")
_CONTROL = re.compile(r"[\x00-\x1f\x7f]")
_BAD_ESCAPE = re.compile(r"%(?![0-9a-fA-F]{2})")
_ESCAPED_PATH = re.compile(r"[\w.~!$&'()*+,;=:@\[\]%/-]*", re.ASCII)


class Url(NamedTuple):
    scheme: str
    authority: str
    path: str
    """Percent-encoded."""
    query: str = ""
    """Includes the question mark."""

    def __str__(self) -> str:
        return f"{self.scheme}://{self.authority}{self.path}{self.query}"

    @property
    def target(self) -> str:
        """The target in the request line."""
        return (self.path or "/") + self.query

    @property
    def host(self) -> str:
        parts = _AUTHORITY.fullmatch(self.authority)
        return parts["ipv6"] or parts["name"] or "" if parts else ""

    @property
    def port(self) -> int:
        parts = _AUTHORITY.fullmatch(self.authority)
        return int(parts["port"]) if parts and parts["port"] else 443 if self.scheme == "https" else 80

    @classmethod
    def parse(cls, text: str) -> Self:
        """Parse an absolute or relative URL and drop its fragment. Raises ValueError."""
        parts = _PARTS.fullmatch(text)
        if parts is None or _CONTROL.search(text.partition("#")[0]):
            raise ValueError("net/url: invalid control character in URL")
        if _BAD_ESCAPE.search(parts["path"]) or _BAD_ESCAPE.search(parts["fragment"] or ""):
            raise ValueError("invalid URL escape")
        if not parts["scheme"] and ":" in parts["path"].partition("/")[0]:
            raise ValueError("first path segment in URL cannot contain colon")
        authority = _AUTHORITY.fullmatch(parts["authority"] or "")
        if authority is None:
            raise ValueError("invalid host or port")
        path = parts["path"]
        if not _ESCAPED_PATH.fullmatch(path):
            path = _escaped(unquote_to_bytes(path.encode(errors="surrogateescape")))
        return cls((parts["scheme"] or "").lower(), authority["address"], path, parts["query"] or "")

    def resolve(self, reference: Self) -> Self:
        """Return the URL that a redirect's Location refers to (RFC 3986, section 5.2)."""
        if reference.scheme or reference.authority:
            return reference._replace(scheme=reference.scheme or self.scheme, path=_without_dots(reference.path))
        if not reference.path:
            return self._replace(path=_without_dots(self.path), query=reference.query or self.query)
        directory = "" if reference.path.startswith("/") else self.path.rpartition("/")[0] + "/"
        return self._replace(path=_without_dots(directory + reference.path), query=reference.query)


def action_url(scheme: str, host: str, port: int, path: str) -> Url:
    """Return the URL of an action. Its `path` may have a query; if it is not a valid URL, all of it is escaped."""
    try:
        url = Url.parse(path)
    except ValueError:
        url = Url("", "", _escaped(path.encode()))
    rooted = f"/{url.path}" if url.path and not url.path.startswith("/") else url.path
    return Url(scheme.lower(), host_and_port(host, port), rooted, url.query)


def _escaped(path: bytes) -> str:
    return quote(path, safe="$&+,/:;=@")


def _without_dots(path: str) -> str:
    if not path:
        return ""
    raw_segments = path.removeprefix("/").split("/")
    segments: list[str] = []
    for segment in raw_segments:
        if segment == "..":
            del segments[-1:]
        elif segment != ".":
            segments.append(segment)
    return "/" + "/".join([*segments, ""] if raw_segments[-1] in (".", "..") else segments)
