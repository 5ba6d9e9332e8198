"""
Authenticates OIDC tokens: JSON Web Tokens that are verified with their issuer's published keys.

The issuer, signature and audience are checked before any claim is mapped to a user. A valid token is cached by its hash
until it expires or the issuer's keys change. This authenticator runs after the built-in ones.
Source: k8s.io/apiserver, plugin/pkg/authenticator/token/oidc.
"""

import hashlib
import logging
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Any, TypeGuard

import jwt

from cluster.apiserver.authentication.authenticator import with_authenticated_group
from cluster.apiserver.authentication.oidc.claims import ClaimsRejected, has_groups_elsewhere, user_of
from cluster.apiserver.authentication.oidc.configuration import IssuerSettings
from cluster.apiserver.authentication.oidc.key_set import IssuerKey, IssuerUnavailable, KeySet
from cluster.apiserver.authentication.service_account_tokens import TokenRejected
from cluster.apiserver.requests import UserInfo
from cluster.clock import unix_time
from cluster.machinery.memo import MIB, Memo, size_of

log = logging.getLogger(__name__)

NOT_BEFORE_LEEWAY = 300.0
"""Seconds by which the issuer's clock may be ahead."""


@dataclass(frozen=True, slots=True)
class _CachedToken:
    user: UserInfo
    not_before: float
    expires: float
    keys: KeySet
    generation: int
    """The generation of `keys` that verified the token."""
    authenticated: UserInfo
    """`user` with the group system:authenticated."""


class JwtAuthenticator:
    """Authenticates tokens from all issuers of one configuration."""

    def __init__(self, issuers: Sequence[IssuerSettings], *, clock: Callable[[], float] = unix_time) -> None:
        self._clock = clock
        self._issuers = {settings.url: (settings, KeySet(settings)) for settings in issuers}
        self._cache: Memo[bytes, _CachedToken] = Memo("oidc_tokens", 16 * MIB)

    def use(self, issuers: Sequence[IssuerSettings]) -> None:
        """Replace the configuration. Unchanged issuers keep their cached keys."""
        before = self._issuers
        self._issuers = {
            settings.url: before[settings.url]
            if settings.url in before and before[settings.url][0] == settings
            else (settings, KeySet(settings))
            for settings in issuers
        }
        self._cache.clear()

    def cached_user(self, digest: bytes) -> UserInfo | None:
        """Return the user of the token with this SHA-256 if the token has been verified and is still valid."""
        known = self._cache.get(digest)
        if known is None or known.generation != known.keys.generation:
            return None
        valid = known.not_before - NOT_BEFORE_LEEWAY <= self._clock() < known.expires
        return known.authenticated if valid else None

    async def authenticate(self, token: str) -> UserInfo | None:
        """Return the user, or None if the issuer is not configured. Raises TokenRejected for an invalid token."""
        parsed = _decode_unverified(token)
        if parsed is None:
            return None
        header, claims = parsed
        issuer = self._issuers.get(claims["iss"])
        if issuer is None:
            return None
        settings, keys = issuer
        digest = hashlib.sha256(token.encode()).digest()
        known = self._cache.get(digest)
        if known is None or known.generation != keys.generation:
            known = await self._verify(token, header, settings, keys)
            if self._issuers.get(claims["iss"]) is issuer:  # the configuration may have changed during verification
                self._cache.put(digest, known, 300 + size_of(known.user, known.authenticated))
        now = self._clock()
        if now >= known.expires:
            raise TokenRejected("oidc: verify token: oidc: token is expired")
        if now + NOT_BEFORE_LEEWAY < known.not_before:
            raise TokenRejected("oidc: verify token: oidc: current time is before the nbf (not before) time")
        return known.user

    async def _verify(self, token: str, header: dict[str, Any], settings: IssuerSettings, keys: KeySet) -> _CachedToken:
        algorithm = header.get("alg")
        if algorithm not in settings.algorithms or "crit" in header or header.get("b64") is False:
            raise TokenRejected("oidc: verify token: the token is signed with an algorithm that is not accepted")
        key_id = header.get("kid", "")
        try:
            candidates = await keys.candidates(key_id if isinstance(key_id, str) else "")
        except IssuerUnavailable as error:
            raise TokenRejected(str(error)) from None
        claims = _verify_signature(token, algorithm, candidates)
        audiences = claims.get("aud")
        listed = [audiences] if isinstance(audiences, str) else audiences
        if not isinstance(listed, list) or not any(audience in settings.audiences for audience in listed):
            raise TokenRejected(f"oidc: verify token: oidc: expected audience in {list(settings.audiences)}")
        expires, not_before = claims.get("exp"), claims.get("nbf", 0)
        if not _is_timestamp(expires) or not _is_timestamp(not_before):
            raise TokenRejected("oidc: verify token: the token has an invalid exp or nbf claim")
        try:
            user = user_of(settings, claims)
        except ClaimsRejected as error:
            raise TokenRejected(str(error)) from None
        if has_groups_elsewhere(settings, claims):
            log.warning(
                "oidc: user %r gets no groups: the token has %r only in _claim_names, and distributed claims are not "
                "supported. Configure the provider to put fewer groups, or roles, in the token.",
                user.name,
                settings.groups.claim,
            )
        return _CachedToken(
            user, float(not_before), float(expires), keys, keys.generation, with_authenticated_group(user)
        )


def _decode_unverified(token: str) -> tuple[dict[str, Any], dict[str, Any]] | None:
    """Return the unverified header and claims, or None if the token is not a JWT with an issuer."""
    if token.count(".") != 2 or not token.isascii():
        return None
    try:
        decoded = jwt.api_jwt.decode_complete(token, options={"verify_signature": False})
    except (jwt.PyJWTError, ValueError, RecursionError):
        return None
    claims = decoded["payload"]
    return (decoded["header"], claims) if isinstance(claims.get("iss"), str) else None


def _verify_signature(token: str, algorithm: str, candidates: Sequence[IssuerKey]) -> dict[str, Any]:
    for candidate in candidates:
        # The key determines the algorithm; keys that do not support the token's algorithm are skipped.
        if algorithm not in candidate.algorithms:
            continue
        try:
            claims: dict[str, Any] = jwt.decode(
                token,
                jwt.Key.load(candidate.key, algorithm),
                options={"verify_exp": False, "verify_nbf": False, "verify_iat": False, "verify_aud": False},
            )
        except (jwt.PyJWTError, ValueError):
            continue
        return claims
    raise TokenRejected("oidc: verify token: failed to verify signature")


def _is_timestamp(value: object) -> TypeGuard[float]:
    return isinstance(value, int | float) and not isinstance(value, bool) and abs(value) < 1e15
