"""
Issues and verifies ServiceAccount tokens, and publishes their OIDC discovery document.

A token is a JWT (RS256, or ES256 with an ECDSA key) that is bound to its service account and usually to a Pod; deleting
either invalidates it. Verification checks the signature (the expensive step, cached by token hash), then the claims,
then the bound objects, which are looked up every time.

Source: kubernetes, pkg/serviceaccount and pkg/registry/core/serviceaccount/storage/token.go.
"""

import base64
import datetime as dt
import hashlib
import logging
import uuid
from collections.abc import Awaitable, Callable, Mapping, Sequence
from dataclasses import dataclass
from typing import Any, TypeGuard

import jwt

from cluster.api import resources
from cluster.apiserver.requests import ObjectReader, UserInfo
from cluster.clock import unix_time
from cluster.machinery.field_errors import invalid, invalid_from, quoted
from cluster.machinery.memo import MIB, Memo
from cluster.machinery.objects import Object
from cluster.machinery.status_errors import BadRequest, conflict, not_found
from cluster.machinery.timestamps import format_time, parse_time
from cluster.pki.legacy_tokens import CLAIM_PREFIX, INVALID_SINCE, ISSUER as LEGACY_ISSUER
from cluster.pki.service_account_keys import SigningKey, VerificationKey

DEFAULT_EXPIRATION = 3600  # seconds
MIN_EXPIRATION = 600  # seconds
MOUNTED_EXPIRATION = 3607
"""The lifetime in seconds that the ServiceAccount admission plugin requests. Upstream identifies such tokens by it."""
EXTENDED_EXPIRATION = 365 * 24 * 3600
"""The actual lifetime in seconds of a mounted token, because legacy clients never reload their token."""
MAX_EXPIRATION = 1 << 32  # seconds
DELETION_LEEWAY = 60.0
"""Seconds that a token stays valid after the deletionTimestamp of a bound object, as upstream, for shutdown hooks."""
CLOCK_LEEWAY = 60.0
"""The tolerated clock skew between apiservers, in seconds."""
STALE_INTERVAL = 3600.0
PRIVATE_CLAIM = "kubernetes.io"
EXTRA_PREFIX = "authentication.kubernetes.io/"

_TOKEN_REQUESTS = resources.Resource("authentication.k8s.io", "v1", "tokenrequests", "TokenRequest", True)


log = logging.getLogger(__name__)


class TokenRejected(Exception):
    """The token was recognized but is invalid. The message is logged; the client gets only 401."""


@dataclass(frozen=True, slots=True)
class Dependency:
    """An object that a token is bound to, at the version seen during verification."""

    resource: resources.Resource
    namespace: str
    name: str
    uid: str
    version: str


@dataclass(frozen=True, slots=True)
class VerifiedToken:
    user: UserInfo
    audiences: tuple[str, ...]
    """The requested audiences for which the token is valid."""
    expires: float
    """Unix seconds; infinity for a legacy token."""
    depends_on: tuple[Dependency, ...] = ()
    """The result stays valid until one of these objects changes. If empty, the result must not be cached."""


class TokenVerifier:
    """Verifies ServiceAccount tokens."""

    def __init__(
        self,
        keys: Sequence[VerificationKey],
        issuers: Sequence[str],
        reader: ObjectReader,
        *,
        on_legacy_use: Callable[[Object], Awaitable[None]] | None = None,
        clock: Callable[[], float] = unix_time,
    ) -> None:
        """
        Create the verifier.

        Args:
            keys: The accepted keys, including the signing key.
            issuers: The accepted `iss` values. The first is used for signing.
            reader: Used to look up service accounts, Pods, nodes and Secrets.
            on_legacy_use: Called with the Secret whenever a legacy token is used.
            clock: Returns Unix time in seconds.
        """
        self._keys = tuple(keys)
        self._issuers = frozenset(issuers)
        self._reader = reader
        self._on_legacy_use = on_legacy_use
        self._clock = clock
        self._claims: Memo[bytes, dict[str, Any]] = Memo("service_account_claims", 16 * MIB)
        self._last_stale_warning: Memo[str, float] = Memo("stale_token_warnings", 2 * MIB, expires=False)

    def use_keys(self, keys: Sequence[VerificationKey]) -> None:
        """Replace the keys. Tokens signed with a removed key stop working."""
        self._keys = tuple(keys)
        self._claims.clear()

    async def verify(self, token: str, audiences: Sequence[str]) -> VerifiedToken | None:
        """
        Verify a token for one of the audiences.

        Return None if the token is not a JWT or has another issuer; another authenticator may accept it. Raises
        TokenRejected if it is forged, expired, for another audience or bound to a deleted object.
        """
        digest = hashlib.sha256(token.encode("utf-8", "surrogateescape")).digest()
        claims = self._claims.get(digest)
        if claims is None:
            claims = self._verified_claims(token)
            if claims is None:
                return None
            self._claims.put(digest, claims)
        if claims["iss"] == LEGACY_ISSUER:
            return await self._legacy(token, claims, audiences)
        expires = self._check_times(claims)
        granted = self._check_audiences(claims, audiences)
        bound: list[tuple[resources.Resource, Object]] = []
        user = await self._check_objects(claims, bound)
        warn_after = claims[PRIVATE_CLAIM].get("warnafter")
        if _is_number(warn_after) and self._clock() > warn_after:
            self._warn_stale(user.name, self._clock() - warn_after)
        return VerifiedToken(user, granted, expires, _dependencies(bound))

    def _warn_stale(self, subject: str, seconds: float) -> None:
        """
        Warn, once per hour and account, about a client that does not reload its token and will fail when it expires.
        """
        now = self._clock()
        if now - self._last_stale_warning.get(subject, 0.0) < STALE_INTERVAL:
            return
        self._last_stale_warning.put(subject, now)
        log.warning(
            "stale token in use, the client should reload it: subject %s, %d s after the warning threshold",
            subject,
            seconds,
        )

    def _verified_claims(self, token: str) -> dict[str, Any] | None:
        if token.count(".") != 2 or not token.isascii():
            return None
        try:
            header = jwt.get_unverified_header(token)
            unverified = jwt.api_jwt.decode_complete(token, options={"verify_signature": False})["payload"]
        except (jwt.PyJWTError, ValueError, RecursionError):
            return None
        issuer = unverified.get("iss")
        if not isinstance(issuer, str) or (issuer not in self._issuers and issuer != LEGACY_ISSUER):
            return None
        if "crit" in header or header.get("b64") is False:
            raise TokenRejected("the token header requires unsupported extensions")
        algorithm, key_id = header.get("alg"), header.get("kid")
        # The key determines the algorithm, never the token. This rules out `none` and HS256 keyed with a public key.
        candidates = [key for key in self._keys if key.algorithm == algorithm]
        candidates = [key for key in candidates if key.key_id == key_id] or candidates
        for key in candidates:
            try:
                return jwt.decode(
                    token,
                    jwt.Key.load(key.key, key.algorithm),
                    options={"verify_exp": False, "verify_nbf": False, "verify_iat": False, "verify_aud": False},
                )
            except jwt.PyJWTError:
                continue
        raise TokenRejected("the signature matches none of the ServiceAccount keys")

    def _check_times(self, claims: Mapping[str, Any]) -> float:
        now = self._clock()
        expires, not_before, issued = claims.get("exp"), claims.get("nbf", 0), claims.get("iat", 0)
        if not _is_number(expires) or not _is_number(not_before) or not _is_number(issued):
            raise TokenRejected("the token has an invalid exp, nbf or iat claim")
        if now >= expires:
            raise TokenRejected("service account token has expired")
        if now + CLOCK_LEEWAY < not_before or now + CLOCK_LEEWAY < issued:
            raise TokenRejected("service account token is not valid yet")
        return float(expires)

    def _check_audiences(self, claims: Mapping[str, Any], wanted: Sequence[str]) -> tuple[str, ...]:
        token_audiences = claims.get("aud")
        if isinstance(token_audiences, str):
            token_audiences = [token_audiences]
        if not isinstance(token_audiences, list) or not all(isinstance(audience, str) for audience in token_audiences):
            raise TokenRejected("the token has no audience")
        granted = tuple(audience for audience in token_audiences if audience in wanted)
        if not granted:
            raise TokenRejected(
                f"token audiences {token_audiences!r} is invalid for the target audiences {list(wanted)!r}"
            )
        return granted

    async def _check_objects(
        self, claims: Mapping[str, Any], bound: list[tuple[resources.Resource, Object]]
    ) -> UserInfo:
        """Check the bound objects, append them to `bound` and return the token's user."""

        async def require(resource: resources.Resource, namespace: str, name: str, uid: str, description: str) -> None:
            bound.append((resource, await self._require_object(resource, namespace, name, uid, description)))

        private = claims.get(PRIVATE_CLAIM)
        if not isinstance(private, dict):
            raise TokenRejected("service account claims are missing")
        namespace = private.get("namespace")
        name, uid = _reference(private, "serviceaccount")
        if not isinstance(namespace, str) or not namespace or not name:
            raise TokenRejected("service account claims are incomplete")
        if claims.get("sub") != f"system:serviceaccount:{namespace}:{name}":
            raise TokenRejected("the token's subject is not its service account")
        await require(resources.SERVICE_ACCOUNTS, namespace, name, uid, "service account")
        extra: dict[str, tuple[str, ...]] = {}
        if isinstance(claims.get("jti"), str):
            extra[EXTRA_PREFIX + "credential-id"] = (f"JTI={claims['jti']}",)
        if "secret" in private:
            secret_name, secret_uid = _reference(private, "secret")
            await require(resources.SECRETS, namespace, secret_name, secret_uid, "secret")
        node_name, node_uid = _reference(private, "node")
        if node_name:
            extra[EXTRA_PREFIX + "node-name"] = (node_name,)
            if node_uid:
                extra[EXTRA_PREFIX + "node-uid"] = (node_uid,)
        if "pod" in private:
            pod_name, pod_uid = _reference(private, "pod")
            await require(resources.PODS, namespace, pod_name, pod_uid, "pod")
            extra[EXTRA_PREFIX + "pod-name"] = (pod_name,)
            extra[EXTRA_PREFIX + "pod-uid"] = (pod_uid,)
        elif node_name:
            # The node is checked only if there is no Pod, because a Pod does not outlive its node.
            await require(resources.NODES, "", node_name, node_uid, "node")
        return service_account_user(namespace, name, uid, extra)

    async def _require_object(
        self, resource: resources.Resource, namespace: str, name: str, uid: str, description: str
    ) -> Object:
        """Return the object, which must have this UID. Fall back to a consistent read on a cache miss."""
        obj = self._reader.get(resource, namespace, name)
        if obj is None or obj["metadata"].get("uid") != uid:
            obj = await self._reader.get_current(resource, namespace, name)
        if obj is None:
            raise TokenRejected(f"{description} {namespace}/{name} has been deleted")
        if obj["metadata"].get("uid") != uid:
            raise TokenRejected(
                f"{description} {namespace}/{name} has been recreated (UID {obj['metadata'].get('uid')})"
            )
        deleted = obj["metadata"].get("deletionTimestamp")
        if deleted and parse_time(deleted).timestamp() + DELETION_LEEWAY < self._clock():
            raise TokenRejected(f"{description} {namespace}/{name} is being deleted")
        return obj

    async def _legacy(self, token: str, claims: Mapping[str, Any], wanted: Sequence[str]) -> VerifiedToken:
        """Verify a legacy token, which does not expire and is valid only while its token Secret exists."""
        if "aud" in claims or "exp" in claims:
            raise TokenRejected("a legacy token must not have an audience or an expiration")
        namespace, name, uid, secret_name = (
            str(claims.get(CLAIM_PREFIX + field) or "")
            for field in ("namespace", "service-account.name", "service-account.uid", "secret.name")
        )
        if not namespace or claims.get("sub") != f"system:serviceaccount:{namespace}:{name}":
            raise TokenRejected("the token's subject is not its service account")
        secret = self._reader.get(resources.SECRETS, namespace, secret_name)
        if not _contains_token(secret, token):  # another apiserver may have just written the Secret
            secret = await self._reader.get_current(resources.SECRETS, namespace, secret_name)
        if secret is None or secret["metadata"].get("deletionTimestamp") or not _contains_token(secret, token):
            raise TokenRejected(f"secret {namespace}/{secret_name} does not contain this token")
        await self._require_object(resources.SERVICE_ACCOUNTS, namespace, name, uid, "service account")
        if self._on_legacy_use is not None:
            await self._on_legacy_use(secret)
        if (secret["metadata"].get("labels") or {}).get(INVALID_SINCE):
            raise TokenRejected(
                f"the token in secret {namespace}/{secret_name} for service account {namespace}/{name} has been marked "
                "invalid. Use tokens from the TokenRequest API or manually created secret-based tokens, or remove the "
                f"'{INVALID_SINCE}' label from the secret to temporarily allow use of this token"
            )
        return VerifiedToken(service_account_user(namespace, name, uid, {}), tuple(wanted), float("inf"))


def _contains_token(secret: Object | None, token: str) -> bool:
    return base64.b64decode(((secret or {}).get("data") or {}).get("token") or "") == token.encode()


class TokenIssuer:
    """Issues tokens for POST serviceaccounts/NAME/token, and publishes the keys."""

    def __init__(
        self,
        signing_key_pem: bytes,
        issuer: str,
        audiences: Sequence[str],
        reader: ObjectReader,
        *,
        extend_expiration: bool = False,
        max_expiration: int = MAX_EXPIRATION,
        clock: Callable[[], float] = unix_time,
    ) -> None:
        """
        Create the issuer.

        Args:
            signing_key_pem: The contents of `sa.key`.
            issuer: The URL for `iss`.
            audiences: The apiserver's audiences, used for requests that specify none.
            reader: Used to look up bound objects.
            extend_expiration: Make mounted tokens valid for a year, and warn if they are used after their nominal hour.
            max_expiration: The maximum lifetime in seconds. Longer requests are capped.
            clock: Returns Unix time in seconds.
        """
        self.use_key(signing_key_pem)
        self.issuer = issuer
        self.audiences = tuple(audiences)
        self._reader = reader
        self._extend_expiration = extend_expiration
        self._max_expiration = max_expiration
        self._clock = clock

    def use_key(self, signing_key_pem: bytes) -> None:
        """Replace the signing key. Raises ValueError if it is not a valid private key."""
        self._key = SigningKey(signing_key_pem)

    async def create_token(self, request: Object, namespace: str, name: str) -> Object:
        """
        Handle a TokenRequest: return it with `status.token` and `status.expirationTimestamp` set.

        Raises:
            NotFound: The service account, Pod, Secret or node does not exist.
            Invalid: The requested lifetime is under ten minutes or over 2^32 seconds.
            BadRequest, Conflict: The bound object has the wrong kind, service account or UID.
        """
        _check_names(request.get("metadata") or {}, namespace, name)
        account = await self._get(resources.SERVICE_ACCOUNTS, namespace, name)
        uid = account["metadata"]["uid"]
        if (given_uid := (request.get("metadata") or {}).get("uid") or uid) != uid:
            message = (
                f"the UID in the token request ({given_uid}) does not match the UID of the service account ({uid})"
            )
            raise conflict(_TOKEN_REQUESTS.group, _TOKEN_REQUESTS.kind, name, message)
        spec = dict(request.get("spec") or {})
        seconds = spec.get("expirationSeconds")
        seconds = DEFAULT_EXPIRATION if seconds is None else seconds
        _check_expiration(seconds)
        # The response reports the granted lifetime, which is capped.
        seconds = min(seconds, self._max_expiration)
        audiences = list(spec.get("audiences") or self.audiences)
        private: Object = {
            "namespace": namespace,
            "serviceaccount": {"name": name, "uid": uid},
            **await self._bound_object(spec.get("boundObjectRef"), namespace, name),
        }
        issued = int(self._clock())
        lifetime = seconds
        if self._extend_expiration and seconds == MOUNTED_EXPIRATION and set(audiences) <= set(self.audiences):
            private["warnafter"] = issued + seconds
            lifetime = min(EXTENDED_EXPIRATION, self._max_expiration)
        claims = {
            "aud": audiences,
            "exp": issued + lifetime,
            "iat": issued,
            "iss": self.issuer,
            "jti": str(uuid.uuid4()),
            PRIVATE_CLAIM: private,
            "nbf": issued,
            "sub": f"system:serviceaccount:{namespace}:{name}",
        }
        expires = dt.datetime.fromtimestamp(issued + seconds, dt.UTC)
        return {
            "kind": "TokenRequest",
            "apiVersion": "authentication.k8s.io/v1",
            "metadata": {
                **(request.get("metadata") or {}),
                "name": name,
                "namespace": namespace,
                "uid": uid,
                "creationTimestamp": format_time(dt.datetime.fromtimestamp(issued, dt.UTC)),
            },
            "spec": {
                "audiences": audiences,
                "expirationSeconds": seconds,
                "boundObjectRef": spec.get("boundObjectRef"),
            },
            "status": {"token": self._key.sign(claims), "expirationTimestamp": format_time(expires)},
        }

    def openid_configuration(self, jwks_uri: str, keys: Sequence[VerificationKey]) -> Object:
        """Return the document for /.well-known/openid-configuration."""
        return {
            "issuer": self.issuer,
            "jwks_uri": jwks_uri,
            "response_types_supported": ["id_token"],
            "subject_types_supported": ["public"],
            "id_token_signing_alg_values_supported": sorted({key.algorithm for key in keys}),
        }

    async def _bound_object(self, reference: Object | None, namespace: str, account_name: str) -> Object:
        """Return the private claims for a boundObjectRef."""
        if not reference:
            return {}
        kind, api_version = reference.get("kind") or "", reference.get("apiVersion") or ""
        name = reference.get("name") or ""
        claims: Object = {}
        if api_version == "v1" and kind == "Pod":
            bound = await self._get(resources.PODS, namespace, name)
            spec = bound.get("spec") or {}
            if spec.get("serviceAccountName") != account_name:
                raise BadRequest(
                    f"cannot bind token for serviceaccount {quoted(account_name)} to pod running with different"
                    " serviceaccount name."
                )
            if node_name := spec.get("nodeName"):
                node = self._reader.get(resources.NODES, "", node_name)
                claims["node"] = {"name": node_name, **({"uid": node["metadata"]["uid"]} if node else {})}
        elif api_version == "v1" and kind == "Secret":
            bound = await self._get(resources.SECRETS, namespace, name)
        elif api_version == "v1" and kind == "Node":
            bound = await self._get(resources.NODES, "", name)
        else:
            group, _, version = api_version.rpartition("/")
            raise BadRequest(f"cannot bind token to object of type {group}/{version}, Kind={kind}")
        uid = bound["metadata"]["uid"]
        wanted_uid = reference.get("uid") or ""
        if wanted_uid and wanted_uid != uid:
            message = (
                f"the UID in the bound object reference ({wanted_uid}) does not match the UID in record."
                " The object might have been deleted and then recreated"
            )
            raise conflict("", kind, name, message)
        claims[kind.lower()] = {"name": name, "uid": uid}
        return claims

    async def _get(self, resource: resources.Resource, namespace: str, name: str) -> Object:
        obj = self._reader.get(resource, namespace, name)
        if obj is None:
            obj = await self._reader.get_current(resource, namespace, name)
        if obj is None:
            raise not_found(resource.group, resource.plural, name)
        return obj


def service_account_user(namespace: str, name: str, uid: str, extra: Mapping[str, tuple[str, ...]]) -> UserInfo:
    return UserInfo(f"system:serviceaccount:{namespace}:{name}", service_account_groups(namespace), uid, dict(extra))


def service_account_groups(namespace: str) -> tuple[str, ...]:
    return ("system:serviceaccounts", f"system:serviceaccounts:{namespace}")


def _check_names(metadata: Object, namespace: str, name: str) -> None:
    """Check that the name and namespace in the body, if present, match the service account."""
    for field, wanted in (("name", name), ("namespace", namespace)):
        if (actual := metadata.get(field) or wanted) != wanted:
            error = f"must match the service account {field} if specified"
            raise invalid_from(_TOKEN_REQUESTS, name, [invalid(f"metadata.{field}", actual, error)])


def _check_expiration(seconds: object) -> None:
    error = ""
    if not isinstance(seconds, int) or isinstance(seconds, bool) or seconds < MIN_EXPIRATION:
        error = "may not specify a duration less than 10 minutes"
    elif seconds > MAX_EXPIRATION:
        error = "may not specify a duration larger than 2^32 seconds"
    if error:
        raise invalid_from(_TOKEN_REQUESTS, "", [invalid("spec.expirationSeconds", seconds, error)])


def _reference(private: Mapping[str, Any], field: str) -> tuple[str, str]:
    """Return (name, uid) from a private claim, with empty strings if it is absent or malformed."""
    reference = private.get(field)
    if not isinstance(reference, dict):
        return "", ""
    name, uid = reference.get("name"), reference.get("uid")
    return (name if isinstance(name, str) else ""), (uid if isinstance(uid, str) else "")


def _dependencies(bound: Sequence[tuple[resources.Resource, Object]]) -> tuple[Dependency, ...]:
    """
    Return the token's dependencies, or none if an object is being deleted: the token then expires with time alone.
    """
    if any(obj["metadata"].get("deletionTimestamp") for _, obj in bound):
        return ()
    return tuple(
        Dependency(resource, m.get("namespace") or "", m["name"], m.get("uid") or "", m.get("resourceVersion") or "")
        for resource, obj in bound
        for m in (obj["metadata"],)
    )


def _is_number(value: object) -> TypeGuard[float]:
    return isinstance(value, int | float) and not isinstance(value, bool)
