"""
Rewrites absolute links in proxied HTML pages so that they go through the proxy.

No I/O. Source of the rules and of the link attributes: k8s.io/apimachinery, pkg/util/proxy/transport.go.
"""

import html
import zlib
from collections.abc import Callable, Mapping
from html.parser import HTMLParser
from urllib.parse import urlsplit, urlunsplit

from multidict import CIMultiDict

_LINKS: Mapping[str, frozenset[str]] = {
    tag: frozenset(attributes.split())
    for tag, attributes in {
        "a": "href", "applet": "codebase", "area": "href", "audio": "src", "base": "href", "blockquote": "cite",
        "body": "background", "button": "formaction", "command": "icon", "del": "cite", "embed": "src",
        "form": "action", "frame": "longdesc src", "head": "profile", "html": "manifest", "iframe": "longdesc src",
        "img": "longdesc src usemap", "input": "src usemap formaction", "ins": "cite", "link": "href",
        "object": "classid codebase data usemap", "q": "cite", "script": "src", "source": "src", "video": "poster src",
    }.items()
}  # fmt: skip
_DECOMPRESS_CHUNK = 64 << 10


class Links:
    """Rewrites links. `prefix` is the proxy's path for the backend; `hosts` are the backend's host names."""

    def __init__(self, prefix: str, *hosts: str) -> None:
        self._prefix = prefix.rstrip("/")
        self._hosts = frozenset(hosts) | {""}

    def location(self, url: str) -> str:
        """Return the URL rewritten for the proxy. Relative URLs and URLs of other hosts are unchanged."""
        try:
            parts = urlsplit(url)
        except ValueError:
            return url
        if parts.netloc not in self._hosts or not parts.path.startswith("/"):
            return url
        path = parts.path if parts.path.startswith(self._prefix) else self._prefix + parts.path
        return urlunsplit(("", "", path, parts.query, parts.fragment))

    def body(self, headers: CIMultiDict[str]) -> "HtmlFilter | None":
        """Return a filter for an HTML body, which may be compressed, or None for other content."""
        if headers.get("Content-Type", "").split(";")[0].strip().lower() != "text/html":
            return None
        encoding = headers.get("Content-Encoding", "").strip().lower()
        if encoding not in ("", "identity", "gzip", "deflate"):
            return None
        for name in ("Content-Encoding", "Content-Length", "ETag", "Content-MD5"):
            headers.popall(name, None)
        return HtmlFilter(self.location, encoding)


class HtmlFilter:
    """Decompresses an HTML stream chunk by chunk and rewrites its links."""

    def __init__(self, change: Callable[[str], str], encoding: str = "") -> None:
        self._parser = _Rewriter(change)
        # wbits=47 detects zlib or gzip automatically.
        self._decompressor = zlib.decompressobj(47) if encoding in ("gzip", "deflate") else None

    def feed(self, chunk: bytes) -> bytes:
        if self._decompressor is None:
            return self._parser.take(chunk)
        done = []
        while chunk:
            try:
                plain = self._decompressor.decompress(chunk, _DECOMPRESS_CHUNK)
            except zlib.error as error:
                raise OSError(f"cannot decompress the page: {error}") from None
            done.append(self._parser.take(plain))
            chunk = self._decompressor.unconsumed_tail
        return b"".join(done)

    def end(self) -> bytes:
        self._parser.close()
        return self._parser.take(b"")


class _Rewriter(HTMLParser):
    """Decodes bytes as latin-1, so that pages in any ASCII-compatible encoding pass through intact."""

    def __init__(self, change: Callable[[str], str]) -> None:
        super().__init__(convert_charrefs=False)
        self._change = change
        self._done: list[str] = []

    def take(self, chunk: bytes) -> bytes:
        if chunk:
            self.feed(chunk.decode("latin-1"))
        done, self._done = "".join(self._done), []
        return done.encode("latin-1")

    def _tag(self, tag: str, attributes: list[tuple[str, str | None]], end: str) -> None:
        links = _LINKS.get(tag, frozenset())
        if not any(name in links and value and self._rewrite(value) != value for name, value in attributes):
            self._done.append(self.get_starttag_text() or "")
            return
        shown = [
            name if value is None else f'{name}="{_escape(self._rewrite(value) if name in links else value)}"'
            for name, value in attributes
        ]
        self._done.append(f"<{' '.join([tag, *shown])}{end}")

    def _rewrite(self, value: str) -> str:
        return self._change(value)

    def handle_starttag(self, tag: str, attrs: list[tuple[str, str | None]]) -> None:
        self._tag(tag, attrs, ">")

    def handle_startendtag(self, tag: str, attrs: list[tuple[str, str | None]]) -> None:
        self._tag(tag, attrs, "/>")

    def handle_endtag(self, tag: str) -> None:
        self._done.append(f"</{tag}>")

    def handle_data(self, data: str) -> None:
        self._done.append(data)

    def handle_entityref(self, name: str) -> None:
        self._done.append(f"&{name};")

    def handle_charref(self, name: str) -> None:
        self._done.append(f"&#{name};")

    def handle_comment(self, data: str) -> None:
        self._done.append(f"<!--{data}-->")

    def handle_decl(self, decl: str) -> None:
        self._done.append(f"<!{decl}>")

    def handle_pi(self, data: str) -> None:
        self._done.append(f"<?{data}>")

    def unknown_decl(self, data: str) -> None:
        self._done.append(f"<![{data}]>")


def _escape(value: str) -> str:
    """Escape an attribute value, writing characters outside latin-1 as character references."""
    return html.escape(value).encode("latin-1", "xmlcharrefreplace").decode("latin-1")
