"""
Parse Ingress annotations: Hanse's own and those of ingress-nginx. No I/O.

Unsupported annotations are reported. If one restricts access, the route denies all requests instead of serving them
without the restriction.
"""

import ipaddress
import re
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass, field, replace

from cryptography.x509 import load_pem_x509_certificates

from cluster.ingress.options import BasicAuth, ClientAuth, Cors, ExternalAuth, Options
from cluster.ingress.routes import Filter, Header, HeaderFilter, NewPath, PathChange, Redirect, Rewrite

NGINX = "nginx.ingress.kubernetes.io/"
OWN = "hanse.io/"
_SIZES = {"": 1, "k": 1 << 10, "m": 1 << 20, "g": 1 << 30}
_SIZE = re.compile(r"(\d+)([kmg]?)b?", re.IGNORECASE)
_UNSUPPORTED_ACCESS_CONTROLS = frozenset(
    {
        "auth-tls-match-cn", "satisfy", "global-rate-limit", "enable-global-auth",
    }
)  # fmt: skip
"""Unsupported annotations that restrict access."""
_IGNORED = frozenset(
    {
        "proxy-buffer-size", "proxy-buffering", "proxy-buffers-number", "proxy-busy-buffers-size",
        "proxy-request-buffering", "proxy-max-temp-file-size", "proxy-http-version", "client-body-buffer-size",
        "enable-access-log", "enable-rewrite-log", "service-upstream", "preserve-trailing-slash",
        "ssl-prefer-server-ciphers",
        "proxy-next-upstream", "proxy-next-upstream-tries", "proxy-next-upstream-timeout", "load-balance",
        "connection-proxy-header", "http2-push-preload", "proxy-ssl-verify",
    }
)  # fmt: skip
"""Annotations that are safe to ignore, because HAProxy streams bodies and retries other Pods by default."""
_SNIPPETS = frozenset(
    {"configuration-snippet", "server-snippet", "stream-snippet", "auth-snippet", "modsecurity-snippet"}
)


@dataclass(frozen=True, slots=True)
class Canary:
    """Canary settings: this Ingress receives part of the traffic of another with the same hosts and paths."""

    weight: int = 0
    total: int = 100
    header: str = ""
    value: str = ""
    is_regex: bool = False
    cookie: str = ""


@dataclass(frozen=True, slots=True)
class AnnotationSettings:
    """The route settings derived from the annotations of one Ingress."""

    options: Options = field(default_factory=Options)
    filters: tuple[Filter, ...] = ()
    redirects_to_https: bool | None = None
    """If None, redirect only for hosts with TLS."""
    is_regex: bool = False
    app_root: str = ""
    www: bool = False
    """Whether to redirect between `www.` and the bare host name."""
    canary: Canary | None = None
    closed: bool = False
    """Deny all requests, because an access restriction is invalid or unsupported."""
    problems: tuple[str, ...] = ()


class _InvalidValue(ValueError):
    """An annotation value is invalid. The message gives the reason."""


def read_annotations(
    annotations: Mapping[str, str], secret: Callable[[str], Mapping[str, bytes]]
) -> AnnotationSettings:
    """Parse the annotations. `secret` returns the data of a Secret in the same namespace, empty if it is missing."""
    given = {name.removeprefix(NGINX): value for name, value in annotations.items() if name.startswith(NGINX)}
    settings = AnnotationSettings()
    problems: list[str] = []
    closed = False
    for name in sorted(given):
        if name in _PARSERS:
            try:
                settings = _PARSERS[name](settings, given, secret)
            except (_InvalidValue, ValueError) as why:
                problems.append(f"{name}: {why}")
                closed |= name in _FAIL_CLOSED
                if name == "canary":  # an invalid canary gets no traffic instead of all of it
                    settings = replace(settings, canary=Canary())
        elif name in _SNIPPETS:
            problems.append(f"{name}: configuration snippets are not allowed; see {OWN}request-headers")
        elif name in _UNSUPPORTED_ACCESS_CONTROLS:
            problems.append(f"{name}: not supported, so all requests are denied")
            closed = True
        elif name not in _IGNORED and name not in _PARAMETERS:
            problems.append(f"{name}: not supported and ignored")
    for name, on_response in ((f"{OWN}request-headers", False), (f"{OWN}response-headers", True)):
        if text := annotations.get(name):
            settings = replace(settings, filters=(*settings.filters, HeaderFilter(on_response, tuple(_headers(text)))))
    return replace(settings, closed=closed, problems=tuple(problems))


def _headers(text: str) -> Iterator[Header]:
    """Parse one `Name: value` header per line."""
    for line in text.splitlines():
        name, colon, value = line.partition(":")
        if colon:
            yield Header(name.strip(), value.strip())


Given = Mapping[str, str]
Secret = Callable[[str], Mapping[str, bytes]]
Reader = Callable[[AnnotationSettings, Given, Secret], AnnotationSettings]


def _is_true(text: str) -> bool:
    if text.lower() not in ("true", "false"):
        raise _InvalidValue(f"expected true or false, got {text!r}")
    return text.lower() == "true"


def _with(settings: AnnotationSettings, **changes: object) -> AnnotationSettings:
    return replace(settings, options=replace(settings.options, **changes))  # type: ignore[arg-type]


def _adding(settings: AnnotationSettings, *filters: Filter) -> AnnotationSettings:
    return replace(settings, filters=(*settings.filters, *filters))


def _networks(text: str) -> tuple[str, ...]:
    found = tuple(str(ipaddress.ip_network(part.strip(), strict=False)) for part in text.split(",") if part.strip())
    if not found:
        raise _InvalidValue("no CIDR is listed, so all requests are denied")
    return found


def _allowed(settings: AnnotationSettings, given: Given, _: Secret) -> AnnotationSettings:
    """Parse the source allow list. `allowlist-source-range` overrides the older `whitelist-source-range`."""
    return _with(
        settings, allowed=_networks(given.get("allowlist-source-range", given.get("whitelist-source-range", "")))
    )


def _bytes(text: str) -> int:
    if not (found := _SIZE.fullmatch(text.strip())):
        raise _InvalidValue(f"expected a size such as 8m, got {text!r}")
    return int(found[1]) * _SIZES[found[2].lower()]


def _seconds(text: str) -> float:
    found = float(text.strip().removesuffix("s"))
    if not found >= 0:
        raise _InvalidValue(f"expected a non-negative duration, got {text!r}")
    return found


def _protocol(text: str) -> str:
    known = {"HTTP": "HTTP", "AUTO_HTTP": "HTTP", "HTTPS": "HTTPS", "GRPC": "GRPC", "GRPCS": "GRPCS"}
    if text.upper() not in known:
        raise _InvalidValue(f"expected HTTP, HTTPS, GRPC or GRPCS, got {text!r}")
    return known[text.upper()]


def _rewrite(settings: AnnotationSettings, given: Given, _: Secret) -> AnnotationSettings:
    """Parse `rewrite-target`. As in ingress-nginx, a target without capture groups replaces the entire path."""
    target = given["rewrite-target"]
    is_regex = "$" in target or given.get("use-regex") == "true"
    value = re.sub(r"\$(\d)", r"\\\1", target)
    path = NewPath(PathChange.REGEX, value) if is_regex else NewPath(PathChange.FULL, target)
    return replace(_adding(settings, Rewrite(path=path)), is_regex=settings.is_regex or is_regex)


def _redirect(default: int, code: str = "") -> Reader:
    def read(settings: AnnotationSettings, given: Given, _: Secret) -> AnnotationSettings:
        name = "permanent-redirect" if default == 301 else "temporal-redirect"
        status = int(given.get(code, default)) if code else default
        return _adding(settings, Redirect(status=status, url=given[name]))

    return read


def _basic_auth(settings: AnnotationSettings, given: Given, secret: Secret) -> AnnotationSettings:
    if given["auth-type"] != "basic":
        raise _InvalidValue(f"{given['auth-type']!r} is not supported, so all requests are denied")
    data = secret(given.get("auth-secret", ""))
    if given.get("auth-secret-type") == "auth-map":
        users = tuple((name, hashed.decode().strip()) for name, hashed in sorted(data.items()))
    else:
        lines = data.get("auth", b"").decode().split()
        users = tuple((line.partition(":")[0], line.partition(":")[2]) for line in lines if ":" in line)
    if not users:
        raise _InvalidValue(f"Secret {given.get('auth-secret', '')!r} lists no users, so all requests are denied")
    if old := [name for name, hashed in users if hashed.startswith("$apr1$")]:
        raise _InvalidValue(f"the password of {old[0]} uses the unsupported APR1 hash; create it with `htpasswd -B`")
    return _with(settings, login=BasicAuth(given.get("auth-realm", "Authentication required"), users))


def _external_auth(settings: AnnotationSettings, given: Given, _: Secret) -> AnnotationSettings:
    if given.get("auth-method", "GET") != "GET":
        raise _InvalidValue("auth-method must be GET, so all requests are denied")
    if not given["auth-url"].startswith(("http://", "https://")):
        raise _InvalidValue(f"{given['auth-url']!r} is not a valid URL, so all requests are denied")
    headers = tuple(name.strip() for name in given.get("auth-response-headers", "").split(",") if name.strip())
    return _with(settings, external_auth=ExternalAuth(given["auth-url"], given.get("auth-signin", ""), headers))


def _client_auth(settings: AnnotationSettings, given: Given, secret: Secret) -> AnnotationSettings:
    verify_mode = given.get("auth-tls-verify-client", "on")
    if verify_mode == "off":
        return settings
    if verify_mode not in ("on", "optional"):
        raise _InvalidValue(
            f"auth-tls-verify-client is {verify_mode!r}, not on, off or optional, so all requests are denied"
        )
    name = given["auth-tls-secret"]
    authorities = secret(name).get("ca.crt", b"").decode()
    if not authorities:
        raise _InvalidValue(f"no Secret {name!r} with a ca.crt exists in this namespace, so all requests are denied")
    load_pem_x509_certificates(authorities.encode())
    return _with(settings, client_auth=ClientAuth(authorities, verify_mode == "optional"))


def _cors(settings: AnnotationSettings, given: Given, _: Secret) -> AnnotationSettings:
    if not _is_true(given["enable-cors"]):
        return settings
    usual = Cors()
    origins = tuple(part.strip() for part in given.get("cors-allow-origin", "*").split(",") if part.strip())
    cors = Cors(
        origins=origins or ("*",),
        methods=given.get("cors-allow-methods", usual.methods),
        headers=given.get("cors-allow-headers", usual.headers),
        exposed=given.get("cors-expose-headers", ""),
        credentials=_is_true(given.get("cors-allow-credentials", "true")),
        max_age=int(given.get("cors-max-age", usual.max_age)),
    )
    return _with(settings, cors=cors)


def _affinity(settings: AnnotationSettings, given: Given, _: Secret) -> AnnotationSettings:
    if given["affinity"] != "cookie":
        raise _InvalidValue(f"{given['affinity']!r} is not supported; use `cookie`")
    return _with(settings, cookie=given.get("session-cookie-name", "INGRESSCOOKIE"))


def _canary(settings: AnnotationSettings, given: Given, _: Secret) -> AnnotationSettings:
    if not _is_true(given["canary"]):
        return settings
    pattern = given.get("canary-by-header-pattern", "")
    return replace(
        settings,
        canary=Canary(
            weight=int(given.get("canary-weight", 0)),
            total=int(given.get("canary-weight-total", 100)),
            header=given.get("canary-by-header", "").lower(),
            value=given.get("canary-by-header-value", "") or pattern,
            is_regex=bool(pattern),
            cookie=given.get("canary-by-cookie", ""),
        ),
    )


def _option(option: str, name: str, read: Callable[[str], object]) -> Reader:
    return lambda settings, given, _: _with(settings, **{option: read(given[name])})


_PARSERS: Mapping[str, Reader] = {
    "affinity": _affinity,
    "app-root": lambda settings, given, _: replace(settings, app_root=given["app-root"]),
    "auth-tls-secret": _client_auth,
    "auth-type": _basic_auth,
    "auth-url": _external_auth,
    "backend-protocol": _option("server_protocol", "backend-protocol", _protocol),
    "canary": _canary,
    "denylist-source-range": _option("denied", "denylist-source-range", _networks),
    "enable-cors": _cors,
    "force-ssl-redirect": lambda settings, given, _: (
        replace(settings, redirects_to_https=True) if _is_true(given["force-ssl-redirect"]) else settings
    ),
    "from-to-www-redirect": lambda settings, given, _: replace(settings, www=_is_true(given["from-to-www-redirect"])),
    "limit-connections": _option("connections", "limit-connections", int),
    "limit-rps": _option("requests_per_second", "limit-rps", int),
    "permanent-redirect": _redirect(301, "permanent-redirect-code"),
    "proxy-body-size": _option("max_body_bytes", "proxy-body-size", _bytes),
    "proxy-connect-timeout": _option("connect_timeout", "proxy-connect-timeout", _seconds),
    "proxy-read-timeout": _option("response_timeout", "proxy-read-timeout", _seconds),
    "rewrite-target": _rewrite,
    "ssl-redirect": lambda settings, given, _: (
        settings
        if _is_true(given["ssl-redirect"]) or settings.redirects_to_https
        else replace(settings, redirects_to_https=False)
    ),
    "temporal-redirect": _redirect(302),
    "upstream-vhost": lambda settings, given, _: _adding(settings, Rewrite(host=given["upstream-vhost"])),
    "use-regex": lambda settings, given, _: replace(
        settings, is_regex=settings.is_regex or _is_true(given["use-regex"])
    ),
    "whitelist-source-range": _allowed,
    "allowlist-source-range": _allowed,
    "x-forwarded-prefix": lambda settings, given, _: _adding(
        settings, HeaderFilter(set=(Header("X-Forwarded-Prefix", given["x-forwarded-prefix"]),))
    ),
}
_PARAMETERS = frozenset(
    {
        "auth-tls-verify-client", "auth-tls-verify-depth",
        "auth-signin", "auth-response-headers", "auth-method", "auth-secret", "auth-secret-type", "auth-realm",
        "canary-weight", "canary-weight-total", "canary-by-header",
        "canary-by-header-value", "canary-by-header-pattern", "canary-by-cookie", "cors-allow-origin",
        "cors-allow-methods", "cors-allow-headers", "cors-allow-credentials", "cors-expose-headers", "cors-max-age",
        "permanent-redirect-code", "proxy-send-timeout", "session-cookie-name", "affinity-mode",
        "session-cookie-path", "session-cookie-max-age", "session-cookie-expires", "session-cookie-secure",
        "session-cookie-samesite", "session-cookie-change-on-failure",
    }
)  # fmt: skip
"""Annotations that are parameters of another annotation."""
_FAIL_CLOSED = frozenset(
    {
        "auth-tls-secret",
        "auth-type",
        "auth-url",
        "whitelist-source-range",
        "allowlist-source-range",
        "denylist-source-range",
    }
)
"""Annotations whose invalid value makes the route deny all requests."""
