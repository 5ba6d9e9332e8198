"""
Fetches an OIDC issuer's signing keys over TLS, using its discovery document.

The keys are fetched again when a token has an unknown key ID. Any client can send such a token, so fetches are
rate-limited.
Source: OpenID Connect Discovery 1.0; k8s.io/apiserver, plugin/pkg/authenticator/token/oidc.
"""

import asyncio
import logging
import os
import ssl
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from typing import Any

import aiohttp
import jwt
import orjson
from cryptography.hazmat.primitives.asymmetric import ec, rsa

from cluster.apiserver.authentication.oidc.configuration import IssuerSettings
from cluster.clock import monotonic
from cluster.net.proxy_connections import connector_through, http_proxy
from cluster.net.proxy_environment import proxy_for
from cluster.net.server_verification import verifying_context

log = logging.getLogger(__name__)

REFRESH_SECONDS = 10.0
"""The minimum interval between fetches."""
MAX_AGE_SECONDS = 3600.0
"""Keys are fetched again after this time even if all key IDs are known, because the issuer may have revoked one."""
FETCH_TIMEOUT = 10.0
_RESPONSE_LIMIT = 1024 * 1024
_MAX_KEYS = 100
_MIN_RSA_BITS = 2048
_RSA_ALGORITHMS = ("RS256", "RS384", "RS512", "PS256", "PS384", "PS512")
_CURVE_ALGORITHMS = {"secp256r1": "ES256", "secp384r1": "ES384", "secp521r1": "ES512"}


@dataclass(frozen=True, slots=True)
class IssuerKey:
    """A public key and the algorithms it supports."""

    key: ec.EllipticCurvePublicKey | rsa.RSAPublicKey
    algorithms: tuple[str, ...]


class IssuerUnavailable(Exception):
    """The issuer's keys cannot be fetched. The message is only logged."""


class KeySet:
    """The cached signing keys of one issuer."""

    def __init__(self, settings: IssuerSettings, *, clock: Callable[[], float] = monotonic) -> None:
        self._settings = settings
        self._clock = clock
        self._keys: dict[str, IssuerKey] = {}
        self._fetched = self._tried = float("-inf")
        self._fetching: asyncio.Task[None] | None = None
        self._error = ""
        self.generation = 0
        """Incremented whenever the keys change."""

    async def candidates(self, key_id: str) -> list[IssuerKey]:
        """
        Return the key with this ID (an empty list if there is none), or all keys if the ID is empty.

        Raises IssuerUnavailable if the keys have never been fetched successfully.
        """
        known = bool(self._keys) if not key_id else key_id in self._keys
        if not known:
            await self._refresh()
        elif self._clock() - self._fetched > MAX_AGE_SECONDS:
            await self._refresh()  # keeps the previous keys if the issuer is unreachable
        if not self._keys and self._error:
            raise IssuerUnavailable(self._error)
        if not key_id:
            return list(self._keys.values())
        return [self._keys[key_id]] if key_id in self._keys else []

    async def _refresh(self) -> None:
        """Fetch the keys, sharing one fetch among concurrent callers. Do nothing if the last attempt was recent."""
        if self._fetching is None:
            if self._clock() - self._tried < REFRESH_SECONDS:
                return
            self._tried = self._clock()
            self._fetching = asyncio.create_task(self._fetch(), name="oidc-keys")
            self._fetching.add_done_callback(self._on_fetch_done)
        await asyncio.shield(self._fetching)

    def _on_fetch_done(self, task: asyncio.Task[None]) -> None:
        self._fetching = None
        if not task.cancelled() and (error := task.exception()) is not None:
            log.error("internal error while fetching OIDC keys", exc_info=error)

    async def _fetch(self) -> None:
        url = self._settings.url
        try:
            keys = await self._download()
        except (TimeoutError, aiohttp.ClientError, ValueError) as error:
            self._error = f"oidc: cannot fetch the keys of {url}: {str(error) or type(error).__name__}"
            log.warning("%s", self._error)
            return
        self._error = ""
        if keys != self._keys:
            self.generation += 1
        self._keys, self._fetched = keys, self._clock()

    async def _download(self) -> dict[str, IssuerKey]:
        tls = verifying_context(cadata=self._settings.authority_pem)
        discovery_url = (
            self._settings.discovery_url or self._settings.url.rstrip("/") + "/.well-known/openid-configuration"
        )
        async with asyncio.timeout(FETCH_TIMEOUT):
            document = await _fetch_json(discovery_url, tls)
            if document.get("issuer") != self._settings.url:
                raise ValueError(f"expected issuer {self._settings.url!r}, got {document.get('issuer')!r}")
            keys_url = document.get("jwks_uri")
            if not isinstance(keys_url, str) or not keys_url.startswith("https://"):
                raise ValueError(f"jwks_uri is {keys_url!r}; it must begin with https://")
            return _usable(await _fetch_json(keys_url, tls), self._settings.algorithms)


async def _fetch_json(url: str, tls: ssl.SSLContext) -> Mapping[str, Any]:
    """Fetch a JSON object through the proxy from the environment, as kube-apiserver does."""
    proxy = proxy_for(url, os.environ)
    async with (
        aiohttp.ClientSession(connector=connector_through(proxy, ssl=tls)) as session,
        session.get(url, allow_redirects=False, proxy=http_proxy(proxy)) as response,
    ):
        if response.status != 200:
            raise ValueError(f"{url} returned HTTP {response.status}")
        data = bytearray()
        async for chunk in response.content.iter_any():
            data += chunk
            if len(data) > _RESPONSE_LIMIT:
                raise ValueError(f"{url} returned more than {_RESPONSE_LIMIT} bytes")
    document = orjson.loads(data)
    if not isinstance(document, dict):
        raise ValueError(f"{url} did not return a JSON object")
    return document


def _usable(document: Mapping[str, Any], wanted: tuple[str, ...]) -> dict[str, IssuerKey]:
    """Return the supported signing keys by ID, skipping any that cannot be parsed."""
    listed = document.get("keys")
    if not isinstance(listed, list):
        raise ValueError("the key set has no keys")
    keys = {}
    for number, entry in enumerate(listed[:_MAX_KEYS]):
        if not isinstance(entry, dict) or entry.get("use", "sig") != "sig" or entry.get("kty") not in ("RSA", "EC"):
            continue
        try:
            key = jwt.PyJWK(entry).key
        except (jwt.PyJWTError, ValueError, TypeError) as error:
            log.warning("ignoring an invalid OIDC signing key: %s", type(error).__name__)
            continue
        algorithms = [name for name in _algorithms_of(key) if name in wanted and entry.get("alg", name) == name]
        if algorithms:
            keys[str(entry.get("kid") or f"#{number}")] = IssuerKey(key, tuple(algorithms))
    return keys


def _algorithms_of(key: object) -> tuple[str, ...]:
    """Return the algorithms that the key supports. RSA keys that are too short support none."""
    if isinstance(key, rsa.RSAPublicKey):
        return _RSA_ALGORITHMS if key.key_size >= _MIN_RSA_BITS else ()
    if isinstance(key, ec.EllipticCurvePublicKey) and key.curve.name in _CURVE_ALGORITHMS:
        return (_CURVE_ALGORITHMS[key.curve.name],)
    return ()
