"""
The ingress-nginx annotations that have no parser of their own, and what happens to them.

An annotation that is neither parsed nor listed here denies requests, unless cluster.ingress.restrictions knows
that it is harmless. docs/applications/ingress-annotations.md has the complete table.
"""

from collections.abc import Mapping

PARAMETERS: Mapping[str, tuple[str, ...]] = {
    "affinity": (
        "session-cookie-name", "session-cookie-path", "session-cookie-domain", "session-cookie-max-age",
        "session-cookie-expires", "session-cookie-secure", "session-cookie-samesite",
    ),
    "auth-tls-secret": ("auth-tls-verify-client",),
    "auth-type": ("auth-secret", "auth-secret-type", "auth-realm"),
    "auth-url": ("auth-signin", "auth-signin-redirect-param", "auth-response-headers", "auth-method"),
    "canary": (
        "canary-weight", "canary-weight-total", "canary-by-header", "canary-by-header-value",
        "canary-by-header-pattern", "canary-by-cookie",
    ),
    "enable-cors": (
        "cors-allow-origin", "cors-allow-methods", "cors-allow-headers", "cors-allow-credentials",
        "cors-expose-headers", "cors-max-age",
    ),
    "permanent-redirect": ("permanent-redirect-code",),
    "proxy-ssl-server-name": ("proxy-ssl-name",),
    "temporal-redirect": ("temporal-redirect-code",),
}  # fmt: skip
"""Annotation -> the annotations that only its parser reads."""
MAIN_OF = {parameter: main for main, parameters in PARAMETERS.items() for parameter in parameters}

BUFFER_TUNING = frozenset(
    {"client-body-buffer-size", "proxy-buffers-number", "proxy-busy-buffers-size", "proxy-max-temp-file-size"}
)
"""Sizes of nginx's body buffers. They do not change any response, and HAProxy streams bodies."""

BUILT_IN: Mapping[str, tuple[str, ...]] = {
    "affinity-canary-behavior": ("legacy",),
    "affinity-mode": ("persistent",),
    "auth-always-set-cookie": ("false",),
    "auth-keepalive": ("0",),
    "auth-keepalive-share-vars": ("false",),
    "auth-tls-pass-certificate-to-upstream": ("false",),
    "connection-proxy-header": ("keep-alive",),
    "enable-access-log": ("false",),
    "enable-global-auth": ("false",),
    "enable-modsecurity": ("false",),
    "enable-opentelemetry": ("false",),
    "enable-owasp-core-rules": ("false",),
    "enable-rewrite-log": ("false",),
    "http2-push-preload": ("false",),
    "limit-rate": ("0",),
    "limit-rate-after": ("0",),
    "preserve-trailing-slash": ("true",),
    "proxy-buffering": ("off",),
    "proxy-cookie-domain": ("off",),
    "proxy-cookie-path": ("off",),
    "proxy-http-version": ("1.1",),
    "proxy-next-upstream-timeout": ("0",),
    "proxy-next-upstream-tries": ("3",),
    "proxy-redirect-from": ("off",),
    "proxy-redirect-to": ("off",),
    "proxy-request-buffering": ("off",),
    "proxy-ssl-verify": ("off",),
    "satisfy": ("all",),
    "service-upstream": ("false",),
    "session-cookie-change-on-failure": ("true",),
    "session-cookie-conditional-samesite-none": ("false",),
    "ssl-passthrough": ("false",),
    "ssl-prefer-server-ciphers": ("true",),
    "upstream-hash-by-subset": ("false",),
}
"""Annotation -> the values that ask for what HAProxy does anyway. Other values are reported."""

ACCESS_CONTROLS = frozenset(
    {
        "auth-secret", "auth-signin", "auth-tls-verify-client", "enable-global-auth", "enable-modsecurity",
        "enable-owasp-core-rules", "proxy-ssl-verify", "satisfy",
    }
)  # fmt: skip
"""The annotations of the tables above that ask for a restriction. If one has no effect, all requests are denied."""
