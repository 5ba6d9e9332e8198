"""The client for the cluster's Prometheus, which accepts connections only from apiservers."""

import ssl
from typing import Any
from urllib.parse import urlencode

import aiohttp
import orjson
from yarl import URL

from cluster.apiserver.flags.options import Options
from cluster.apiserver.proxy.forwarding import Target, new_session
from cluster.machinery.status_errors import ServiceUnavailable
from cluster.net.connection_errors import why
from cluster.net.server_verification import verifying_context

PREFIX = "/prometheus"
_QUERY_SECONDS = 20.0


class Prometheus:
    """A Prometheus client. `url` is the server's URL without the path prefix."""

    def __init__(self, url: str, options: Options) -> None:
        self._url = URL(url)
        self._options = options
        self._tls: ssl.SSLContext | None = None
        self._session: aiohttp.ClientSession | None = None

    def target(self, path: str) -> Target:
        return Target("https", self._url.host or "", self._url.port or 443, path, self._context())

    def session(self) -> aiohttp.ClientSession:
        if self._session is None:
            self._session = new_session()
        return self._session

    async def query(self, promql: str) -> list[dict[str, Any]]:
        """Run an instant query and return its series (`metric` labels and `value`). Raises ServiceUnavailable."""
        target = self.target(f"{PREFIX}/api/v1/query")
        try:
            async with self.session().post(
                URL(f"https://{target.authority}{target.path}", encoded=True),
                data=urlencode({"query": promql}),
                headers={"Content-Type": "application/x-www-form-urlencoded"},
                ssl=target.tls or True,
                timeout=aiohttp.ClientTimeout(total=_QUERY_SECONDS),
            ) as response:
                body = await response.read()
            return list(orjson.loads(body)["data"]["result"])
        except (aiohttp.ClientError, TimeoutError, OSError) as error:
            raise ServiceUnavailable(f"Prometheus at {target.authority} is unreachable: {why(error)}") from error
        except (ValueError, KeyError, TypeError) as error:
            excerpt = body[:200].decode(errors="replace")
            raise ServiceUnavailable(
                f"Prometheus at {target.authority} returned an invalid response: {excerpt}"
            ) from error

    def _context(self) -> ssl.SSLContext:
        """Return the TLS context: verify with the kubelet CA and present the front proxy client certificate."""
        if self._tls is None:
            context = verifying_context(cafile=self._options.kubelet_certificate_authority)
            if self._options.proxy_client_cert_file:
                context.load_cert_chain(self._options.proxy_client_cert_file, self._options.proxy_client_key_file)
            self._tls = context
        return self._tls

    def reload_certificate(self) -> None:
        """Reload the certificate files for the next connection."""
        self._tls = None

    async def close(self) -> None:
        if self._session is not None:
            await self._session.close()
