"""
The httpGet action of probes and lifecycle hooks. Certificates are not verified.

Source: upstream pkg/probe/http.
"""

import ssl
from typing import NamedTuple

import aiohttp
from multidict import CIMultiDict
from yarl import URL

from cluster.machinery.objects import Object
from cluster.net.connection_errors import dial
from cluster.settings import KUBERNETES_MINOR

MAX_BODY = 10 * 1024
MAX_REDIRECTS = 10


class HttpFailed(Exception):
    """The request got no HTTP response."""


class PlainHttpResponse(HttpFailed):
    """The server responded with plain HTTP to an HTTPS request."""


class Response(NamedTuple):
    status: int
    body: str


def address(http: Object, pod_ip: str, port: int) -> URL:
    host = http.get("host") or pod_ip
    shown = f"[{host}]" if ":" in host else host
    path = str(http.get("path") or "/").lstrip("/")
    return URL(f"{(http.get('scheme') or 'HTTP').lower()}://{shown}:{port}/{path}")


def headers_of(http: Object, purpose: str) -> CIMultiDict[str]:
    """Return the spec's headers plus defaults. An empty Accept value omits that header."""
    given = CIMultiDict((h["name"], str(h.get("value") or "")) for h in http.get("httpHeaders") or ())
    given.setdefault("User-Agent", f"kube-{purpose}/{KUBERNETES_MINOR}")
    if not given.setdefault("Accept", "*/*"):
        del given["Accept"]
    return given


class HttpGet:
    """An HTTP client shared by all probes and hooks. Connections are not reused."""

    def __init__(self) -> None:
        self._session: aiohttp.ClientSession | None = None
        self._unverified_tls = ssl.create_default_context()
        self._unverified_tls.check_hostname = False
        self._unverified_tls.verify_mode = ssl.CERT_NONE

    async def close(self) -> None:
        if self._session is not None:
            await self._session.close()

    async def get(self, http: Object, pod_ip: str, port: int, purpose: str, *, follow_other_hosts: bool) -> Response:
        """
        Return the response after redirects. Redirects to other hosts need `follow_other_hosts`.

        Raises HttpFailed or PlainHttpResponse.
        """
        start = url = address(http, pod_ip, port)
        headers = headers_of(http, purpose)
        for _ in range(MAX_REDIRECTS):
            status, location, body = await self._once(url, headers)
            following = url.join(URL(location)) if location and status in (301, 302, 303, 307, 308) else None
            if following is None or (following.host != start.host and not follow_other_hosts):
                return Response(status, body)
            url = following
        raise HttpFailed(f'Get "{url}": stopped after {MAX_REDIRECTS} redirects')

    async def _once(self, url: URL, headers: CIMultiDict[str]) -> tuple[int, str, str]:
        if self._session is None:
            skipped = ("User-Agent", "Accept", "Accept-Encoding")
            connector = aiohttp.TCPConnector(force_close=True, limit=0)
            self._session = aiohttp.ClientSession(
                connector=connector, skip_auto_headers=skipped, cookie_jar=aiohttp.DummyCookieJar()
            )
        try:
            async with self._session.get(
                url, headers=headers, ssl=self._unverified_tls, allow_redirects=False
            ) as response:
                body = await response.content.read(MAX_BODY)
                return response.status, response.headers.get("Location", ""), body.decode(errors="replace")
        except aiohttp.ClientConnectorSSLError as error:
            if "WRONG_VERSION_NUMBER" in str(error):
                raise PlainHttpResponse(f'Get "{url}": http: server gave HTTP response to HTTPS client') from error
            raise HttpFailed(f'Get "{url}": {error}') from error
        except aiohttp.ClientConnectorError as error:
            raise HttpFailed(f'Get "{url}": {dial(url.host or "", url.port or 0, error.os_error)}') from error
        except (aiohttp.ClientError, OSError, ValueError) as error:
            raise HttpFailed(f'Get "{url}": {str(error) or type(error).__name__}') from error
