"""
Get registry credentials from credential provider plugins, over their standard input and output.

If a plugin fails, the error is logged and the image is pulled without its credentials. Source: k8s.io/kubernetes,
pkg/credentialprovider/plugin/plugin.go.
"""

import asyncio
import hashlib
import logging
import os
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, replace

import orjson

from cluster.api import resources
from cluster.api.image_references import qualified_name, registry_of, without_version
from cluster.clock import monotonic
from cluster.kubelet.configuration import SettingsError, seconds
from cluster.kubelet.images.credential_provider_config import CredentialProvider, TokenAttributes
from cluster.kubelet.images.pull_secrets import Login, matches_image, matching_credentials
from cluster.kubelet.images.verification import CredentialSource
from cluster.kubelet.pods.api_objects import ApiObjects, Reference
from cluster.machinery.objects import Object
from cluster.machinery.status_errors import ApiError

log = logging.getLogger(__name__)

PLUGIN_SECONDS = 60.0
_GLOBAL = "<global>"


class PluginFailed(Exception):
    """The plugin returned no credentials. The message never includes secrets."""


@dataclass(frozen=True, slots=True)
class Account:
    """The service account that a plugin acts for. All fields are empty if it acts for the node."""

    token: str = ""
    annotations: tuple[tuple[str, str], ...] = ()
    key: str = ""
    """The part of the cache key that identifies the account."""
    source: CredentialSource | None = None


@dataclass(frozen=True, slots=True)
class PluginResponse:
    logins: Sequence[tuple[str, Login]]
    """(image pattern, credentials) pairs."""
    scope: str
    """The cacheKeyType: Image, Registry or Global."""
    seconds: float


class CredentialProviders:
    def __init__(
        self,
        providers: Sequence[CredentialProvider],
        objects: ApiObjects | None,
        clock: Callable[[], float] = monotonic,
    ) -> None:
        self._providers, self._objects, self._clock = providers, objects, clock
        self._cache: dict[tuple[str, str, str], tuple[float, PluginResponse]] = {}
        self._locks: dict[tuple[str, str, str], asyncio.Lock] = {}

    async def logins(self, pod: Object, image: str) -> list[Login]:
        """Return the plugins' credentials for an image, the most specific first."""
        name = without_version(qualified_name(image))
        logins: list[tuple[str, Login]] = []
        for provider in self._providers:
            if not any(matches_image(pattern, name) for pattern in provider.images):
                continue
            try:
                account = await self._account(provider.token, pod) if provider.token is not None else Account()
                if account is not None:
                    response = await self._response(provider, name, account)
                    logins += ((pattern, replace(login, source=account.source)) for pattern, login in response.logins)
            except (PluginFailed, ApiError) as error:
                log.warning("credential provider %s returned no credentials for %s: %s", provider.name, name, error)
        return matching_credentials(image, logins)

    async def _account(self, wanted: TokenAttributes, pod: Object) -> Account | None:
        """Return the pod's account, or None if it does not meet the plugin's requirements. Raises ApiError."""
        name = pod["spec"].get("serviceAccountName") or ""
        if not name or self._objects is None:
            return None if wanted.needs_account else Account()
        namespace = pod["metadata"]["namespace"]
        account = await self._objects.get(Reference(resources.SERVICE_ACCOUNTS, namespace, name))
        if account is None:
            return None
        account_annotations = account["metadata"].get("annotations") or {}
        if any(key not in account_annotations for key in wanted.required_annotations):
            return None
        keys = (*wanted.required_annotations, *wanted.optional_annotations)
        annotations = tuple((key, account_annotations[key]) for key in keys if key in account_annotations)
        token = await self._objects.token(pod, {"audience": wanted.audience})
        parts = [namespace, name, account["metadata"]["uid"], annotations]
        if wanted.by_token:
            parts.append(hashlib.sha256(token.encode()).hexdigest())
        source = CredentialSource("ServiceAccount", namespace, name, account["metadata"]["uid"])
        return Account(token, annotations, orjson.dumps(parts).decode(), source)

    async def _response(self, provider: CredentialProvider, image: str, account: Account) -> PluginResponse:
        """Return the cached response or run the plugin. Raises PluginFailed."""
        turn = (provider.name, image, account.key)
        async with self._locks.setdefault(turn, asyncio.Lock()):
            for scope in (image, registry_of(image), _GLOBAL):
                until, kept = self._cache.get((provider.name, scope, account.key), (0.0, None))
                if kept is not None and self._clock() < until:
                    return kept
            response = await run_plugin(provider, image, account)
            if response.seconds > 0:
                scope = {"Image": image, "Registry": registry_of(image)}.get(response.scope, _GLOBAL)
                now = self._clock()
                self._cache = {key: entry for key, entry in self._cache.items() if entry[0] > now}
                self._cache[provider.name, scope, account.key] = (now + response.seconds, response)
            self._locks.pop(turn, None)
            return response


async def run_plugin(provider: CredentialProvider, image: str, account: Account) -> PluginResponse:
    """Run the plugin. Raises PluginFailed."""
    request: Object = {"kind": "CredentialProviderRequest", "apiVersion": provider.api_version, "image": image}
    if account.token:
        request |= {"serviceAccountToken": account.token, "serviceAccountAnnotations": dict(account.annotations)}
    pipe = asyncio.subprocess.PIPE
    try:
        process = await asyncio.create_subprocess_exec(
            provider.program,
            *provider.arguments,
            stdin=pipe,
            stdout=pipe,
            stderr=pipe,
            env={**os.environ, **provider.environment},
        )
    except OSError as error:
        raise PluginFailed(f"cannot run {provider.program}: {error.strerror}") from error
    try:
        async with asyncio.timeout(PLUGIN_SECONDS):
            out, err = await process.communicate(orjson.dumps(request))
    except TimeoutError as error:
        raise PluginFailed(f"no response within {PLUGIN_SECONDS:.0f} s") from error
    finally:
        if process.returncode is None:
            process.kill()
            await process.wait()
    if process.returncode:
        raise PluginFailed(f"exit status {process.returncode}: {err.decode(errors='replace').strip()}")
    response = parse_response(provider, out)
    echoes = bool(account.token) and any(login.password == account.token for _, login in response.logins)
    if echoes and provider.token is not None and not provider.token.by_token:
        raise PluginFailed("the plugin returned the token itself, which cacheType ServiceAccount does not allow")
    return response


def parse_response(provider: CredentialProvider, text: bytes) -> PluginResponse:
    """Parse a CredentialProviderResponse. Raises PluginFailed."""
    try:
        response = orjson.loads(text)
        kind, version = response["kind"], response["apiVersion"]
        entries: Mapping[str, Object] = response.get("auth") or {}
        logins = [
            (pattern, Login(str(e.get("username") or ""), str(e.get("password") or ""), pattern))
            for pattern, e in entries.items()
        ]
        kept = response.get("cacheDuration")
        lasts = provider.cache_seconds if kept is None else seconds(str(kept))
    except (ValueError, KeyError, TypeError, AttributeError, SettingsError):
        # Drop the cause, which may contain a password.
        raise PluginFailed("the output is not a valid CredentialProviderResponse") from None
    if kind != "CredentialProviderResponse" or version != provider.api_version:
        raise PluginFailed(f"expected a CredentialProviderResponse of {provider.api_version}, got {kind} of {version}")
    if response.get("cacheKeyType") not in ("Image", "Registry", "Global"):
        raise PluginFailed(f"the plugin did not return a valid cacheKeyType: {response.get('cacheKeyType')}")
    return PluginResponse(logins, response["cacheKeyType"], lasts)
