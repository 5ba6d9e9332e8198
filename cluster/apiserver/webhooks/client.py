"""
The HTTPS client for admission and conversion webhooks, addressed by URL or by Service.

Redirects are not followed, and only a valid review is ever passed on to clients. The apiserver therefore cannot be used
to read arbitrary URLs.
Source of the messages: k8s.io/apiserver, pkg/util/webhook/client.go, and Go's HTTP client.
"""

import asyncio
import base64
import binascii
import os
import posixpath
from dataclasses import dataclass
from ssl import SSLContext, SSLError

import aiohttp
import orjson
from yarl import URL

from cluster.apiserver.webhooks.error_messages import rejection
from cluster.apiserver.webhooks.service_resolver import CannotRouteError, ServiceResolver
from cluster.machinery.memo import KIB, MIB, Memo
from cluster.machinery.objects import Object
from cluster.machinery.status_errors import ApiError
from cluster.net.connection_errors import why
from cluster.net.proxy_connections import connector_through, http_proxy
from cluster.net.proxy_environment import proxy_for
from cluster.net.server_verification import verifying_context

RESPONSE_LIMIT = 3 << 20
"""The maximum response size in bytes."""
SUCCESS_STATUSES = range(200, 207)
"""The HTTP status codes that count as success, as in client-go."""
_IDLE_SECONDS = 30.0
_READ = 64 << 10


class CallError(Exception):
    """The webhook is unreachable or its response is invalid. The message is safe to show to clients."""

    def __init__(self, why: str, code: int = 0) -> None:
        super().__init__(why)
        self.code = code
        """The HTTP status of the response, or 0 if there was none."""


@dataclass(frozen=True, slots=True)
class Address:
    """A webhook's address: the clientConfig of an admission webhook or of a CRD's conversion."""

    url: str
    """For a Service, the host is its DNS name, which the certificate must contain."""
    service: tuple[str, str, int] | None
    """Namespace, name and port."""
    ca_bundle: bytes
    """PEM. If empty, the system CAs are used."""

    @classmethod
    def of(cls, config: Object) -> "Address":
        text = config.get("caBundle") or ""
        try:
            bundle = base64.b64decode(text, validate=True)
        except binascii.Error:
            bundle = text.encode()  # not a certificate; the call reports the error
        service = config.get("service")
        if service is None:
            url = URL(str(config.get("url") or ""), encoded=True)
            return cls(str(url.with_path(_clean(url.raw_path), encoded=True)), None, bundle)
        namespace, name, port = service["namespace"], service["name"], int(service.get("port") or 443)
        path = str(service.get("path") or "").removeprefix("/")
        return cls(f"https://{name}.{namespace}.svc:{port}/{path}", (namespace, name, port), bundle)


def _clean(path: str) -> str:
    """Remove empty and dot segments, as upstream does. Go's HTTP server would redirect such a path."""
    return posixpath.normpath("/" + path.lstrip("/")).rstrip("/") + ("/" if path.endswith("/") else "") or "/"


class WebhookClient:
    """A webhook client that keeps connections open until `close` is called."""

    def __init__(self, services: ServiceResolver) -> None:
        self._services = services
        self._sessions: dict[str, aiohttp.ClientSession] = {}
        """One session per proxy."""
        self._contexts: Memo[bytes, SSLContext] = Memo("webhook_tls_contexts", 16 * MIB, entry_limit=8 * MIB)

    async def close(self) -> None:
        while self._sessions:
            await self._sessions.popitem()[1].close()

    async def post(self, address: Address, document: Object, seconds: float) -> Object:
        """Post a review and return the response. Raises CallError with Go's message."""
        full_url = f"{address.url}?timeout={int(seconds)}s"
        try:
            async with asyncio.timeout(seconds):
                status, data = await self._exchange(address, full_url, orjson.dumps(document))
        except TimeoutError:
            raise CallError(f'Post "{full_url}": context deadline exceeded') from None
        except (ApiError, CannotRouteError) as error:
            raise CallError(f'Post "{full_url}": {error}') from None
        except (aiohttp.ClientError, OSError, SSLError, UnicodeError) as error:
            raise CallError(f'Post "{full_url}": {why(error)}') from None
        if status not in SUCCESS_STATUSES:
            raise CallError(rejection(status), status)
        try:
            response = orjson.loads(data)
        except orjson.JSONDecodeError:
            response = None
        if not isinstance(response, dict):
            raise CallError("couldn't get version/kind; json parse error: the response is not a JSON object", status)
        return response

    async def _exchange(self, address: Address, full_url: str, body: bytes) -> tuple[int, bytes]:
        try:
            return await self._once(address, full_url, body)
        except (aiohttp.ServerDisconnectedError, aiohttp.ClientConnectionResetError):
            # The webhook has just closed a pooled connection. Reviews are safe to retry.
            return await self._once(address, full_url, body)

    async def _once(self, address: Address, full_url: str, body: bytes) -> tuple[int, bytes]:
        url = URL(full_url, encoded=True)
        headers = {"Content-Type": "application/json", "Accept": "application/json, */*", "Accept-Encoding": "identity"}
        name, proxy = None, ""
        if address.service is None:
            proxy = proxy_for(full_url, os.environ)  # Services are never reached through a proxy
        else:
            target = self._services.resolve(*address.service)
            name = url.host
            headers["Host"] = f"{url.host}:{url.port}"
            url = url.with_host(target.host).with_port(target.port)
        async with self._open(proxy).post(
            url,
            data=body,
            headers=headers,
            ssl=self._context(address.ca_bundle),
            server_hostname=name,
            proxy=http_proxy(proxy),
            allow_redirects=False,
        ) as response:
            if response.status not in SUCCESS_STATUSES:
                return response.status, b""  # the body is never exposed
            received = bytearray()
            async for chunk in response.content.iter_chunked(_READ):
                received += chunk
                if len(received) > RESPONSE_LIMIT:
                    raise CallError(f"the response is larger than {RESPONSE_LIMIT} bytes", response.status)
            return response.status, bytes(received)

    def _open(self, proxy: str) -> aiohttp.ClientSession:
        session = self._sessions.get(proxy)
        if session is None:
            # No connection limit: the number of in-flight requests already bounds the number of calls.
            connector = connector_through(proxy, limit=0, keepalive_timeout=_IDLE_SECONDS)
            session = self._sessions[proxy] = aiohttp.ClientSession(
                connector=connector,
                timeout=aiohttp.ClientTimeout(total=None, sock_connect=None),
                auto_decompress=False,
                cookie_jar=aiohttp.DummyCookieJar(),
                headers={"User-Agent": "kube-apiserver-admission"},
            )
        return session

    def _context(self, bundle: bytes) -> SSLContext:
        size = 64 * KIB + 8 * len(bundle) if bundle else MIB  # without a bundle, the system's CAs are loaded
        return self._contexts.use(bundle) or self._contexts.put(bundle, _tls_context(bundle), size)


def _tls_context(bundle: bytes) -> SSLContext:
    """Return a TLS context that trusts the bundle. Raises CallError if it has no certificates."""
    try:
        context = verifying_context(cadata=bundle)
    except (SSLError, ValueError):
        raise CallError("unable to load root certificates: unable to parse bytes as PEM block") from None
    context.set_alpn_protocols(["http/1.1"])
    return context
