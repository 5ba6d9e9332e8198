"""
The client for webhooks that are configured with a kubeconfig file: audit, token authentication and authorization.

Response size is limited and redirects are not followed. Credentials and proxies work as in any kubeconfig.
"""

import asyncio
import os
import ssl
from pathlib import Path
from typing import Any

import aiohttp
import orjson

from cluster import text_file
from cluster.machinery.kubeconfig.client_config import ClientConfig, choose, read_config
from cluster.machinery.kubeconfig.credential_files import build_context
from cluster.machinery.kubeconfig.credentials import Credentials, CredentialsError
from cluster.machinery.kubeconfig.documents import Document, KubeconfigError, current_context, entries, read_document
from cluster.machinery.objects import Object
from cluster.net.proxy_connections import connector_through, http_proxy

RESPONSE_LIMIT = 3 * 1024 * 1024
"""The maximum response size in bytes."""
TIMEOUT = 30.0
"""The timeout in seconds for one request, as in upstream's clients."""


class WebhookError(OSError):
    """The webhook call failed. `status` is the HTTP status, or 0 if there was no response."""

    def __init__(self, message: str, status: int = 0, retry_after: float | None = None) -> None:
        super().__init__(message)
        self.status = status
        self.retry_after = retry_after

    @property
    def is_retryable(self) -> bool:
        """Whether the webhook was unreachable, overloaded or had a server error."""
        return self.status == 0 or self.status == 429 or self.status >= 500


class KubeconfigWebhook:
    """A webhook client that keeps connections open until `close` is called. It picks up renewed certificates."""

    def __init__(self, config: ClientConfig, *, timeout: float = TIMEOUT) -> None:
        self._config = config
        self._credentials = Credentials(config)
        self._timeout = timeout
        self._session: aiohttp.ClientSession | None = None

    async def post(self, body: bytes) -> Object:
        """Post a body and return the response object ({} if empty). Raises WebhookError."""
        try:
            async with asyncio.timeout(self._timeout):
                data = await self._exchange(body)
        except TimeoutError:
            raise WebhookError(f"the webhook did not respond within {self._timeout:g} s") from None
        except (aiohttp.ClientError, KubeconfigError, CredentialsError) as error:
            raise WebhookError(f"cannot call the webhook: {error}") from error
        if not data:
            return {}
        try:
            document: Any = orjson.loads(data)
        except ValueError:
            raise WebhookError("the webhook's response is not valid JSON", 500) from None
        if not isinstance(document, dict):
            raise WebhookError("the webhook's response is not a JSON object", 500)
        return document

    async def _exchange(self, body: bytes) -> bytes:
        rejected = False
        while True:
            if self._credentials.uses_exec_plugin and await self._credentials.log_in(refused=rejected):
                await self.close()
            try:
                return await self._once(body)
            except WebhookError as error:
                if error.status != 401 or rejected or not self._credentials.uses_exec_plugin:
                    raise
                rejected = True  # exec plugin credentials can be revoked early, so refresh them once

    async def _once(self, body: bytes) -> bytes:
        config = self._config
        if self._session is None:
            self._session = aiohttp.ClientSession(
                connector=connector_through(config.proxy_url), timeout=aiohttp.ClientTimeout(self._timeout)
            )
        headers = self._credentials.headers()
        headers.update({"Content-Type": "application/json", "Accept": "application/json"})
        async with self._session.post(
            config.servers[0],
            data=body,
            headers=headers,
            allow_redirects=False,
            ssl=self._credentials.context() if config.servers[0].startswith("https") else True,
            server_hostname=config.tls_server_name or None,
            proxy=http_proxy(config.proxy_url),
        ) as response:
            data = await _read_limited(response)
            if not 200 <= response.status < 300:
                wait = response.headers.get("Retry-After", "")
                raise WebhookError(
                    f"the webhook returned HTTP {response.status}",
                    response.status,
                    float(wait) if wait.isdigit() else None,
                )
            return data

    async def close(self) -> None:
        if self._session is not None:
            session, self._session = self._session, None
            await session.close()


async def _read_limited(response: aiohttp.ClientResponse) -> bytes:
    data = bytearray()
    async for chunk in response.content.iter_any():
        data += chunk
        if len(data) > RESPONSE_LIMIT:
            raise WebhookError(f"the webhook's response is larger than {RESPONSE_LIMIT} bytes", 500)
    return bytes(data)


async def post_with_backoff(client: KubeconfigWebhook, body: bytes, *, initial: float, steps: int = 5) -> Object:
    """
    Call `post`, retrying retryable errors with exponential backoff.

    Args:
        initial: Seconds before the first retry. Each later delay is 1.5 times the previous one.
    """
    pause = initial
    for step in range(steps):
        try:
            return await client.post(body)
        except WebhookError as error:
            if not error.is_retryable or step == steps - 1:
                raise
            await asyncio.sleep(error.retry_after if error.retry_after is not None else pause)
            pause *= 1.5
    raise AssertionError("unreachable")


def load_config(path: str) -> ClientConfig:
    """
    Read a kubeconfig. A context is optional if it has only one cluster and one user.

    Raises:
        OSError: The kubeconfig or a file that it references cannot be read.
        ValueError: The kubeconfig is invalid or has no current cluster. The message never contains a secret.
    """
    try:
        document = read_document(text_file.read(path).encode(), path, Path(os.path.abspath(path)).parent)
        config = _select_cluster_and_user(document).behind_proxy(os.environ)
        if config.servers[0].startswith("https"):
            build_context(config)
    except KubeconfigError as error:
        raise ValueError(str(error)) from None
    except ssl.SSLError as error:
        raise ValueError(f"{path}: the CA or the client certificate cannot be used: {error}") from None
    return config


def _select_cluster_and_user(document: Document) -> ClientConfig:
    """Select the cluster and user. Raises KubeconfigError."""
    clusters, users = entries(document, "clusters"), entries(document, "users")
    if current_context([document]) or len(clusters) != 1 or len(users) > 1:
        return choose([document])
    user = users[0] if users else {}
    return read_config(
        clusters[0].get("cluster") or {}, document, user.get("user") or {}, document, str(user.get("name") or "")
    )
