"""
Serve an API server's web pages: static files under one path, identical for all users.

A page reads its data from the API with the user's token, so RBAC applies. The content security policy allows only these
files to run: no inline scripts, no external scripts, and no object data rendered as HTML.
"""

import gzip
import hashlib
import html
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from urllib.parse import quote, urlsplit

from aiohttp import web

from cluster.apiserver import responses
from cluster.apiserver.encoding.compression import accepts_gzip

_BASE = Path(__file__).parent / "base"
_TYPES = {
    ".html": "text/html; charset=utf-8",
    ".css": "text/css; charset=utf-8",
    ".js": "text/javascript; charset=utf-8",
    ".svg": "image/svg+xml",
}
_POLICY = "; ".join(
    (
        "default-src 'none'",
        "script-src 'self'",
        "style-src 'self'",
        "img-src 'self'",
        "connect-src 'self'",
        "base-uri 'none'",
        "form-action 'none'",
        "frame-ancestors 'none'",
        "require-trusted-types-for 'script'",
        "trusted-types 'none'",
    )
)
_HEADERS = {
    "Content-Security-Policy": _POLICY,
    "X-Content-Type-Options": "nosniff",
    "X-Frame-Options": "DENY",
    "Referrer-Policy": "no-referrer",
    "Cross-Origin-Opener-Policy": "same-origin",
    "Cross-Origin-Resource-Policy": "same-origin",
    "Permissions-Policy": "camera=(), geolocation=(), microphone=()",
    # Revalidate on every load, so that the page and its scripts come from the same release.
    "Cache-Control": "no-cache",
    "Vary": "Accept-Encoding",
}
_HEAD_END = b"</head>"


@dataclass(frozen=True, slots=True)
class Page:
    body: bytes
    compressed: bytes
    """The gzip-compressed body, about a quarter of the size."""
    content_type: str
    etag: str


class StaticPages:
    """
    The static files of one web page, loaded on the first request.

    Every page also serves the shared files in `base/`: the API client, colours and controls.
    """

    def __init__(
        self, root: str, folder: Path, replaced: Mapping[bytes, bytes] | None = None, *, other_origin: str = ""
    ) -> None:
        """
        Args:
            root: the path that the page is served at, such as `/ui`.
            replaced: substitutions to apply to the HTML.
            other_origin: an origin that the page may send requests to, besides the API server.
        """
        self._root = root
        self._folder = folder
        self._replaced = replaced or {}
        policy = _POLICY.replace("connect-src 'self'", f"connect-src 'self' {other_origin}".rstrip())
        self._headers = {**_HEADERS, "Content-Security-Policy": policy}
        self._pages: dict[str, Page] = {}

    def find(self, request: web.BaseRequest) -> web.Response | None:
        path = request.rel_url.raw_path
        if not path.startswith(self._root):
            return None
        if path == self._root:
            return web.Response(status=308, headers={"Location": f"{self._root}/"})
        if path[len(self._root)] != "/":
            return None
        page = self._load().get(path)
        if page is None:
            return responses.page_not_found()
        if request.method not in ("GET", "HEAD"):
            return web.Response(status=405, headers={"Allow": "GET, HEAD"})
        if request.headers.get("If-None-Match") == page.etag:
            return web.Response(status=304, headers={**self._headers, "ETag": page.etag})
        headers = {**self._headers, "ETag": page.etag, "Content-Type": page.content_type}
        if accepts_gzip(request.headers.get("Accept-Encoding", "")):
            return web.Response(body=page.compressed, headers={**headers, "Content-Encoding": "gzip"})
        return web.Response(body=page.body, headers=headers)

    def _load(self) -> dict[str, Page]:
        if not self._pages:
            files = [file for folder in (_BASE, self._folder) for file in folder.iterdir() if file.suffix in _TYPES]
            modules = sorted(file.name for file in files if file.suffix == ".js")
            pages = {f"{self._root}/{file.name}": self._page(file, modules) for file in files}
            self._pages = {**pages, f"{self._root}/": pages[f"{self._root}/index.html"]}
        return self._pages

    def _page(self, file: Path, modules: Sequence[str]) -> Page:
        body = file.read_bytes()
        if file.suffix == ".html":
            for original, replacement in self._replaced.items():
                body = body.replace(original, replacement)
            # Preload all modules: otherwise the browser discovers each one only after parsing its importer.
            links = "".join(f'  <link rel="modulepreload" href="{name}">\n' for name in modules)
            body = body.replace(_HEAD_END, links.encode() + _HEAD_END)
        etag = f'W/"{hashlib.sha256(body).hexdigest()[:32]}"'
        return Page(body, gzip.compress(body, mtime=0), _TYPES[file.suffix], etag)


def cluster_pages(*, has_history: bool = False, oidc_issuer: str = "", oidc_client: str = "") -> StaticPages:
    """
    Return the cluster's web page.

    Args:
        has_history: whether the API server proxies a Prometheus that the page can query.
        oidc_issuer: the URL of an OpenID Connect provider through which users can sign in.
        oidc_client: the client ID at that provider.
    """
    attributes = " data-history" if has_history else ""
    origin = ""
    if oidc_issuer:
        attributes += f' data-oidc-issuer="{html.escape(oidc_issuer)}" data-oidc-client="{html.escape(oidc_client)}"'
        origin = "https://" + quote(urlsplit(oidc_issuer).netloc, safe=":[]")
    replaced = {b'<html lang="en">': f'<html lang="en"{attributes}>'.encode()}
    return StaticPages("/ui", Path(__file__).parent / "ui", replaced, other_origin=origin)
