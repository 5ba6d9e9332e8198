"""Per-route options for how HAProxy handles clients and backend Pods."""

from dataclasses import dataclass, field

DEFAULT_TIMEOUT = 60
"""Seconds to wait for a Pod's response."""
MAX_HEADER_BYTES = 32768
"""HAProxy's buffer size, which limits the headers of a request or response."""


@dataclass(frozen=True, slots=True)
class Cors:
    """CORS policy. `*` allows any origin, or any requested method or header."""

    origins: tuple[str, ...] = ("*",)
    methods: str = "GET, PUT, POST, DELETE, PATCH, OPTIONS"
    headers: str = (
        "DNT,Keep-Alive,User-Agent,X-Requested-With,If-Modified-Since,Cache-Control,Content-Type,Range,Authorization"
    )
    exposed: str = ""
    credentials: bool = True
    max_age: int = 1_728_000
    """Seconds."""
    as_nginx: bool = False
    """Follow ingress-nginx instead of Gateway API: send `*` literally, and let a wildcard match one label."""


@dataclass(frozen=True, slots=True)
class BasicAuth:
    """HTTP basic authentication."""

    realm: str
    users: tuple[tuple[str, str], ...] = field(repr=False)
    """User names and password hashes in crypt(3) format."""


@dataclass(frozen=True, slots=True)
class ExternalAuth:
    """External authentication: another server is queried for every request, and a 2xx response allows it."""

    url: str
    """May contain nginx variables, as may `login`."""
    login: str = ""
    """Sign-in URL for unauthenticated clients. If empty, they get the authentication server's status."""
    headers: tuple[str, ...] = ()
    """Headers of the authentication response to pass to the Pods."""


@dataclass(frozen=True, slots=True)
class ClientAuth:
    """Client certificate authentication."""

    authorities: str = field(repr=False)
    """Trusted CA certificates in PEM format."""
    optional: bool = False


@dataclass(frozen=True, slots=True)
class Options:
    """Options of a route. The defaults apply to a route that specifies nothing."""

    connect_timeout: float = 0
    """In seconds; 0 uses the default. The same applies to the other timeouts."""
    response_timeout: float = 0
    """Maximum time between two reads of a response."""
    server_protocol: str = "HTTP"
    """HTTP, HTTPS, GRPC (HTTP/2 without TLS) or GRPCS."""
    server_name: str = ""
    """The name to send with SNI to an HTTPS or GRPCS backend. `$host` is the Host header that the backend gets."""
    redirect_to_https: bool = False
    allowed: tuple[str, ...] = ()
    """Allowed client CIDRs. If empty, all are allowed."""
    denied: tuple[str, ...] = ()
    max_body_bytes: int = 0
    """Maximum request body size; 0 means unlimited."""
    requests_per_second: int = 0
    """Request rate limit per client; 0 means unlimited."""
    requests_per_minute: int = 0
    burst: int = 5
    """The multiple of a rate limit that a client may send in one burst."""
    unlimited: tuple[str, ...] = ()
    """Client CIDRs that are exempt from rate and connection limits."""
    connections: int = 0
    """Concurrent connection limit per client; 0 means unlimited."""
    login: BasicAuth | None = None
    external_auth: ExternalAuth | None = None
    client_auth: ClientAuth | None = None
    cors: Cors | None = None
    cookie: str = ""
    """Name of the session affinity cookie. If empty, affinity is off."""
    cookie_attributes: tuple[str, ...] = ()
    """Attributes of that cookie, such as `Max-Age=60`."""
    hash_by: str = ""
    """If set, requests with the same value of this text, which may contain nginx variables, go to the same Pod."""
    balance: str = ""
    """An HAProxy load balancing algorithm. If empty, the less busy of two random Pods is used."""

    @property
    def restrictions(self) -> tuple[object, ...]:
        return self.allowed, self.denied, self.login, self.external_auth, self.client_auth

    @property
    def restricts_access(self) -> bool:
        return any(self.restrictions)


DEFAULT_OPTIONS = Options()
