"""
Rewrites absolute links in proxied HTML pages so that they go through the proxy.

No I/O. Source of the rules and of the link attributes: k8s.io/apimachinery, pkg/util/proxy/transport.go.
"""

import html
import re
import zlib
from collections.abc import Callable, Iterator, Mapping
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
PIECE_SIZE = 8 << 10
"""The number of bytes that are parsed in one step."""
TAG_LIMIT = 32 << 10
"""A longer tag or comment passes through unchanged, because the parser rescans it with each piece."""
_END_TAG_ROOM = 64
_MARKUP = re.compile("<")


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

    def feed(self, chunk: bytes) -> Iterator[bytes]:
        """Yield the output in pieces that each take little time, however far the chunk expands."""
        if self._decompressor is None:
            for at in range(0, len(chunk), PIECE_SIZE):
                yield self._parser.take(chunk[at : at + PIECE_SIZE])
            return
        while not self._decompressor.eof:
            try:
                plain = self._decompressor.decompress(chunk, PIECE_SIZE)
            except zlib.error as error:
                raise OSError(f"cannot decompress the page: {error}") from None
            if not plain:
                return
            yield self._parser.take(plain)
            chunk = self._decompressor.unconsumed_tail

    def end(self) -> bytes:
        """Return the incomplete markup at the end of the page, unchanged."""
        return self._parser.rawdata.encode("latin-1")


class _Rewriter(HTMLParser):
    """Decodes bytes as latin-1, so that pages in any ASCII-compatible encoding pass through intact."""

    def __init__(self, change: Callable[[str], str]) -> None:
        super().__init__(convert_charrefs=False)
        self._change = change
        self._done: list[str] = []
        self.clear_cdata_mode()

    def take(self, chunk: bytes) -> bytes:
        # In recent patch releases of Python, `feed` holds input back until `close`, which drops incomplete markup.
        self.rawdata += chunk.decode("latin-1")
        self.goahead(False)
        if len(self.rawdata) > TAG_LIMIT:
            # In a script or style element, keep what may be the start of its end tag.
            passed = len(self.rawdata) - (_END_TAG_ROOM if self.cdata_elem else 0)
            self._done.append(self.rawdata[:passed])
            self.rawdata = self.rawdata[passed:]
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

    def clear_cdata_mode(self) -> None:
        """Treat character references as text. The base class does not report whether one ends with a semicolon."""
        super().clear_cdata_mode()
        self.interesting = _MARKUP

    def handle_comment(self, data: str) -> None:
        self._done.append(f"<!--{data}-->")

    def handle_decl(self, decl: str) -> None:
        self._done.append(f"<!{decl}>")

    def handle_pi(self, data: str) -> None:
        self._done.append(f"<?{data}>")

    def parse_html_declaration(self, i: int) -> int:
        """Pass `<![...>` through. The base class raises AssertionError for sections that it does not know."""
        if not self.rawdata.startswith("<![", i):
            return super().parse_html_declaration(i)
        end = self.rawdata.find(">", i) + 1
        self._done.append(self.rawdata[i:end])
        return end or -1


def _escape(value: str) -> str:
    """Escape an attribute value, writing characters outside latin-1 as character references."""
    return html.escape(value).encode("latin-1", "xmlcharrefreplace").decode("latin-1")
