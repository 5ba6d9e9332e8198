"""
Authenticates requests by client certificate, bearer token or front proxy headers, or as anonymous.

Each server has one Authenticator, used for requests and TokenReviews. It returns a user, or None for 401: the
credentials are invalid, or there are none and anonymous requests are disabled. TLS has already verified the certificate
chain; this module checks only which CA signed it, because the front proxy CA authenticates proxies, never users.
Source: kubernetes, pkg/kubeapiserver/authenticator.
"""

import base64
import binascii
import csv
import datetime as dt
import hashlib
import hmac
import io
import logging
import re
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Protocol
from urllib.parse import unquote

from cryptography import x509
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID

from cluster import text_file
from cluster.api import resources
from cluster.apiserver.authentication.revoked_nodes import is_revoked
from cluster.apiserver.authentication.service_account_tokens import TokenRejected, TokenVerifier
from cluster.apiserver.authentication.token_cache import TokenCache
from cluster.apiserver.requests import ANONYMOUS, WEBSOCKET_TOKEN_PREFIX, ObjectReader, UserInfo
from cluster.clock import unix_time
from cluster.machinery.memo import MIB, Memo
from cluster.machinery.objects import Object
from cluster.machinery.timestamps import parse_time
from cluster.pki.inspect import describe, is_signed_by_one_of
from cluster.pki.returning_nodes import node_of

log = logging.getLogger(__name__)

AUTHENTICATED_GROUP = "system:authenticated"
UNAUTHENTICATED_GROUP = "system:unauthenticated"
BOOTSTRAP_NAMESPACE = "kube-system"
BOOTSTRAP_TOKEN = re.compile(r"([a-z0-9]{6})\.([a-z0-9]{16})")
BOOTSTRAP_GROUP = "system:bootstrappers"
# Upstream's OID for a user's UID in a certificate. Hanse has no private enterprise number of its own.
UID_OID = x509.ObjectIdentifier("1.3.6.1.4.1.57683.2")


class Headers(Protocol):
    """Request headers with case-insensitive names and multiple values, as in multidict."""

    def get(self, key: str, /) -> str | None: ...

    def getall(self, key: str, default: list[str], /) -> list[str]: ...

    def keys(self) -> Iterable[str]: ...


@dataclass(frozen=True, slots=True)
class FrontProxySettings:
    """The settings for trusting a front proxy's identity headers (`--requestheader-*`)."""

    authorities: tuple[x509.Certificate, ...]
    allowed_names: tuple[str, ...] = ()
    """The allowed common names of proxies. If empty, any certificate signed by the CA is allowed."""
    username_headers: tuple[str, ...] = ("X-Remote-User",)
    group_headers: tuple[str, ...] = ("X-Remote-Group",)
    extra_prefixes: tuple[str, ...] = ("X-Remote-Extra-",)
    uid_headers: tuple[str, ...] = ("X-Remote-Uid",)


@dataclass(frozen=True, slots=True)
class AuthenticatedToken:
    user: UserInfo
    audiences: tuple[str, ...]


class TokenSource(Protocol):
    """An external token authenticator: an OIDC issuer or a webhook."""

    async def __call__(self, token: str, audiences: Sequence[str]) -> AuthenticatedToken | None:
        """Return None for an unrecognized token. Raises TokenRejected for a recognized but invalid one."""


@dataclass(frozen=True, slots=True)
class _CachedCertificate:
    not_before: float
    not_after: float
    user: UserInfo | None
    proxy_name: str | None
    """The common name, if the front proxy CA signed the certificate."""
    node: tuple[str, dt.datetime] | None = None
    """The node whose service has the certificate, and the time of issue."""


class Authenticator:
    def __init__(
        self,
        reader: ObjectReader,
        *,
        client_authorities: Sequence[x509.Certificate] = (),
        static_tokens: Mapping[str, UserInfo] | None = None,
        service_accounts: TokenVerifier | None = None,
        audiences: Sequence[str] = (),
        bootstrap_tokens: bool = False,
        anonymous: bool = False,
        anonymous_paths: Sequence[str] = (),
        front_proxy: FrontProxySettings | None = None,
        others: Sequence[TokenSource] = (),
        cached_external_user: Callable[[bytes], UserInfo | None] = lambda _: None,
        clock: Callable[[], float] = unix_time,
    ) -> None:
        """
        Create the authenticator.

        Args:
            reader: Used to look up bootstrap tokens and revoked nodes.
            client_authorities: The CAs for client certificates (`--client-ca-file`).
            static_tokens: The result of `load_token_file`; None without a token file.
            service_accounts: Verifies ServiceAccount tokens.
            audiences: The apiserver's audiences (`--api-audiences`).
            bootstrap_tokens: `--enable-bootstrap-token-auth`.
            anonymous: `--anonymous-auth`: a request without credentials is system:anonymous.
            anonymous_paths: Paths that allow anonymous requests even if `anonymous` is off, e.g. /livez.
            front_proxy: `--requestheader-*`.
            others: External authenticators, tried in order for tokens that the built-in ones do not accept.
            cached_external_user: Given a token's SHA-256, returns the user if `others` would accept it without I/O.
            clock: Returns Unix time in seconds.
        """
        self._reader = reader
        self._client_authorities = tuple(client_authorities)
        # Only digests are kept, so that neither timing nor a core dump reveals a token.
        self._static: dict[bytes, UserInfo] = {}
        self._recent = TokenCache(reader, clock)
        self.use_tokens(static_tokens or {})
        self._service_accounts = service_accounts
        self.audiences = tuple(audiences)
        self._bootstrap = bootstrap_tokens
        self._anonymous = anonymous
        self._anonymous_paths = frozenset(anonymous_paths)
        self._front_proxy = front_proxy
        self._others = tuple(others)
        self._cached_external_user = cached_external_user
        self._clock = clock
        self._certificates: Memo[bytes, _CachedCertificate] = Memo("client_certificates", 24 * MIB, expires=False)

    def use_tokens(self, static_tokens: Mapping[str, UserInfo]) -> None:
        """Replace the static tokens (`--token-auth-file`). Tokens that were removed stop working."""
        self._static = {_digest(token): with_authenticated_group(user) for token, user in static_tokens.items()}

    def use_anonymous(self, paths: Sequence[str], *, everywhere: bool) -> None:
        """Replace the anonymous authentication settings."""
        self._anonymous, self._anonymous_paths = everywhere, frozenset(paths)

    def use_authorities(
        self, client_authorities: Sequence[x509.Certificate], front_proxy: FrontProxySettings | None
    ) -> None:
        """Replace the CAs. Certificates from removed CAs stop working, even on open connections."""
        self._client_authorities = tuple(client_authorities)
        self._front_proxy = front_proxy
        self._certificates.clear()

    def clear_token_cache(self) -> None:
        """Clear the token cache, so that every token is verified again after the ServiceAccount keys change."""
        self._recent.clear()

    def cached_user(self, token: bytes | None, peer_certificate_der: bytes | None) -> UserInfo | None:
        """
        Return the user if no lookup is needed. None means that the caller must use `authenticate`.

        Args:
            token: The SHA-256 of the request's only bearer token, or None.
            peer_certificate_der: As for `authenticate`.
        """
        if peer_certificate_der is not None:
            known = self._certificate(peer_certificate_der)
            if known is not None:
                # A front proxy passes the user in headers.
                return known.user if known.proxy_name is None else None
        if token is None:
            return None
        return self._static.get(token) or self._recent.find(token) or self._cached_external_user(token)

    async def authenticate(
        self, headers: Headers, peer_certificate_der: bytes | None = None, path: str = ""
    ) -> UserInfo | None:
        """
        Return the request's user, or None for 401.

        Args:
            headers: The request headers.
            peer_certificate_der: The client's leaf certificate, which TLS has verified against all client CAs.
            path: The URL path, checked against the paths that allow anonymous requests.
        """
        known = self._certificate(peer_certificate_der) if peer_certificate_der else None
        if known is not None:
            if self._front_proxy is not None and known.proxy_name is not None:
                proxied = self._proxied_user(headers, known.proxy_name)
                if proxied is not None:
                    return with_authenticated_group(proxied)
            if known.user is not None:
                return known.user
        authorization = headers.getall("Authorization", [])
        if len(authorization) > 1:
            return None  # ambiguous credentials: another component might pick a different header
        token = _bearer_token(authorization[0] if authorization else "") or _websocket_token(headers)
        if token:
            if (user := self.cached_user(_digest(token), None)) is not None:
                return user
            try:
                authenticated = await self.authenticate_token(token, self.audiences)
            except TokenRejected as rejected:
                log.info("token rejected: %s", rejected)
                return None
            if authenticated is None:
                log.info("token rejected: no authenticator recognizes this token of %d characters", len(token))
            return authenticated.user if authenticated else None
        if self._anonymous or path in self._anonymous_paths:
            return ANONYMOUS
        return None

    async def authenticate_token(self, token: str, audiences: Sequence[str]) -> AuthenticatedToken | None:
        """
        Authenticate a token for one of the audiences. Return None if no authenticator recognizes it.

        Raises TokenRejected for a ServiceAccount token that is expired, forged, revoked or for another audience.
        """
        # Tokens without an audience are valid only for the apiserver's audiences.
        own = tuple(a for a in audiences if a in self.audiences)
        digest = _digest(token)
        user = self._static.get(digest)
        if user is not None:
            return AuthenticatedToken(user, own) if own or not audiences else None
        rejected: TokenRejected | None = None
        if self._service_accounts is not None:
            try:
                verified = await self._service_accounts.verify(token, audiences)
            except TokenRejected as error:
                if not self._others:
                    raise
                # another cluster may use the same issuer; an external authenticator may accept its tokens
                rejected = error
            else:
                if verified is not None:
                    user = with_authenticated_group(verified.user)
                    if tuple(audiences) == self.audiences:
                        self._recent.keep(digest, user, verified)
                    return AuthenticatedToken(user, verified.audiences)
        if self._bootstrap and (user := self._bootstrap_user(token)) is not None:
            return AuthenticatedToken(with_authenticated_group(user), own) if own or not audiences else None
        for source in self._others:
            try:
                authenticated = await source(token, audiences)
            except TokenRejected as error:
                rejected = rejected or error
                continue
            if authenticated is not None:
                return AuthenticatedToken(with_authenticated_group(authenticated.user), authenticated.audiences)
        if rejected is not None:
            raise rejected
        return None

    def _certificate(self, der: bytes) -> _CachedCertificate | None:
        """Return the identity in a client certificate, or None if it is unreadable, revoked or not valid now."""
        digest = hashlib.sha256(der).digest()
        known = self._certificates.get(digest)
        if known is None:
            try:
                known = self._parse_certificate(der, digest)
            except ValueError as error:
                log.info("cannot parse client certificate: %s", error)
                return None
            self._certificates.put(digest, known)
        if known.node is not None and is_revoked(self._reader, *known.node):
            return None
        return known if known.not_before <= self._clock() < known.not_after else None

    def _parse_certificate(self, der: bytes, digest: bytes) -> _CachedCertificate:
        certificate = x509.load_der_x509_certificate(der)
        for_clients = _allows_client_authentication(certificate)
        user = proxy_name = None
        if for_clients and is_signed_by_one_of(certificate, self._client_authorities):
            user = _user_of(certificate, digest)
        proxy_authorities = self._front_proxy.authorities if self._front_proxy else ()
        if for_clients and is_signed_by_one_of(certificate, proxy_authorities):
            proxy_name = _common_name(certificate)
        validity = certificate.not_valid_before_utc.timestamp(), certificate.not_valid_after_utc.timestamp()
        return _CachedCertificate(*validity, user, proxy_name, _node_and_issue(certificate) if user else None)

    def _proxied_user(self, headers: Headers, proxy_name: str) -> UserInfo | None:
        settings = self._front_proxy
        if settings is None or (settings.allowed_names and proxy_name not in settings.allowed_names):
            return None
        name = next((value for header in settings.username_headers if (value := headers.get(header))), None)
        if not name:
            return None
        groups = tuple(group for header in settings.group_headers for group in headers.getall(header, []) if group)
        uid = next((value for header in settings.uid_headers if (value := headers.get(header))), "")
        return UserInfo(name, groups, uid, extra_from_headers(headers, settings.extra_prefixes))

    def _bootstrap_user(self, token: str) -> UserInfo | None:
        match = BOOTSTRAP_TOKEN.fullmatch(token)
        if match is None:
            return None
        token_id, token_secret = match.groups()
        secret = self._reader.get(resources.SECRETS, BOOTSTRAP_NAMESPACE, f"bootstrap-token-{token_id}")
        if secret is None or secret.get("type") != "bootstrap.kubernetes.io/token":
            return None
        data = _decode_secret_data(secret)
        if secret["metadata"].get("deletionTimestamp") or data.get("token-id") != token_id:
            return None
        if not hmac.compare_digest(data.get("token-secret", "").encode(), token_secret.encode()):
            return None
        if data.get("usage-bootstrap-authentication") != "true" or self._is_expired(data.get("expiration", "")):
            return None
        groups = [group for group in data.get("auth-extra-groups", "").split(",") if group]
        if not all(group.startswith(BOOTSTRAP_GROUP + ":") for group in groups):
            return None
        return UserInfo(f"system:bootstrap:{token_id}", (BOOTSTRAP_GROUP, *groups))

    def _is_expired(self, expiration: str) -> bool:
        if not expiration:
            return False
        try:
            return parse_time(expiration).timestamp() <= self._clock()
        except ValueError:
            return True  # an unparsable expiration counts as expired


def with_authenticated_group(user: UserInfo) -> UserInfo:
    if AUTHENTICATED_GROUP in user.groups or UNAUTHENTICATED_GROUP in user.groups:
        return user
    return replace(user, groups=(*user.groups, AUTHENTICATED_GROUP))


def extra_from_headers(headers: Headers, prefixes: Sequence[str]) -> dict[str, tuple[str, ...]]:
    """`X-Remote-Extra-Acme.com%2FTeam: a` -> {"acme.com/team": ("a",)}."""

    extra: dict[str, tuple[str, ...]] = {}
    for header in dict.fromkeys(name.lower() for name in headers.keys()):  # noqa: SIM118
        for prefix in prefixes:
            if header.startswith(prefix.lower()) and len(header) > len(prefix):
                key = unquote(header[len(prefix) :]).lower()
                extra[key] = (*extra.get(key, ()), *headers.getall(header, []))
    return extra


def load_token_file(path: Path) -> dict[str, UserInfo]:
    """
    Read `--token-auth-file`: CSV lines of token, user, uid and quoted groups. Surrounding whitespace is ignored.

    Raises ValueError for a line with fewer than three columns or an empty token. The message names the line but not the
    token.
    """
    tokens: dict[str, UserInfo] = {}
    rows = csv.reader(io.StringIO(text_file.read(path)), skipinitialspace=True)
    for row in ([column.strip() for column in row] for row in rows):
        if not any(row) or row[0].startswith("#"):
            continue
        if len(row) < 3 or not row[0] or not row[1]:
            raise ValueError(
                f'{path}, line {rows.line_num}: {len(row)} columns; expected token,user,uid,"group1,group2"'
            )
        groups = tuple(group.strip() for group in row[3].split(",") if group.strip()) if len(row) > 3 else ()
        tokens[row[0]] = UserInfo(row[1], groups, row[2])
    return tokens


def _bearer_token(authorization: str) -> str:
    scheme, _, token = authorization.strip().partition(" ")
    return token.strip() if scheme.lower() == "bearer" else ""


def _websocket_token(headers: Headers) -> str:
    """Return the token in the WebSocket subprotocol. Browsers cannot set Authorization on a WebSocket."""
    for value in headers.getall("Sec-WebSocket-Protocol", []):
        for protocol in value.split(","):
            encoded = protocol.strip()
            if encoded.startswith(WEBSOCKET_TOKEN_PREFIX):
                text = encoded.removeprefix(WEBSOCKET_TOKEN_PREFIX)
                try:
                    return base64.urlsafe_b64decode(text + "=" * (-len(text) % 4)).decode()
                except (binascii.Error, ValueError):
                    return text  # invalid base64 matches no token, which results in 401
    return ""


def _digest(token: str) -> bytes:
    return hashlib.sha256(token.encode("utf-8", "surrogateescape")).digest()


def _decode_secret_data(secret: Object) -> dict[str, str]:
    decoded = {}
    for key, value in (secret.get("data") or {}).items():
        try:
            decoded[key] = base64.b64decode(value).decode()
        except (binascii.Error, ValueError):
            continue  # bootstrap tokens have no binary values
    return decoded


def _allows_client_authentication(certificate: x509.Certificate) -> bool:
    try:
        usages = certificate.extensions.get_extension_for_class(x509.ExtendedKeyUsage).value
    except x509.ExtensionNotFound:
        return True
    return ExtendedKeyUsageOID.CLIENT_AUTH in usages or ExtendedKeyUsageOID.ANY_EXTENDED_KEY_USAGE in usages


def _node_and_issue(certificate: x509.Certificate) -> tuple[str, dt.datetime] | None:
    described = describe(certificate)
    node = node_of(described.content)
    return (node, described.validity.issued_at) if node else None


def _common_name(certificate: x509.Certificate) -> str:
    attributes = certificate.subject.get_attributes_for_oid(NameOID.COMMON_NAME)
    return str(attributes[-1].value) if attributes else ""


def _user_of(certificate: x509.Certificate, digest: bytes) -> UserInfo | None:
    name = _common_name(certificate)
    if not name:
        return None
    subject = certificate.subject
    groups = tuple(str(a.value) for a in subject.get_attributes_for_oid(NameOID.ORGANIZATION_NAME))
    uids = subject.get_attributes_for_oid(UID_OID)
    uid = str(uids[0].value) if uids else ""
    extra = {"authentication.kubernetes.io/credential-id": (f"X509SHA256={digest.hex()}",)}
    return with_authenticated_group(UserInfo(name, groups, uid, extra))
