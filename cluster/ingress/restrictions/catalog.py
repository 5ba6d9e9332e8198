"""
Which annotations belong to an ingress controller, and which of those are known not to restrict access.

The tables list what is harmless, so that a new or misspelled annotation denies requests. Controllers give similar names
to similar settings, so the names apply to all prefixes.
"""

import fnmatch
import re

_CONTROLLER_WORDS = re.compile("ingress|haproxy|nginx|traefik")
"""Most controllers have one of these in their prefix, such as `alb.ingress.kubernetes.io` and `ingress.cilium.io`."""
_CONTROLLER_DOMAINS = (
    "ako.vmware.com", "angie.software", "apisix.apache.org", "bunkerweb.io", "contour.heptio.com", "f5.com",
    "getambassador.io", "gravitee.io", "higress.io", "konghq.com", "networking.gke.io", "ngrok.com",
    "projectcontour.io", "router.openshift.io", "tyk.io", "zalando.org",
)  # fmt: skip
_RESTRICTION = re.compile(
    r"(ip[-_])?(allow|white|deny|black|block)[-_]?list|(load-balancer-)?source-range|(basic-)?auth-(type|url|secret)"
    r"|elb\.acl-|.*-load-balancer-internal$"
)
"""Names that restrict access to an Ingress whatever their prefix."""
_ON_SERVICES = re.compile(
    r"((alb\.|traefik\.)?ingress\.kubernetes\.io|haproxy\.(org|com)|haproxy-ingress\.github\.io"
    r"|(configuration\.|plugins\.)?konghq\.com)/|(beta\.)?cloud\.google\.com/backend-config$"
)
"""The annotations that controllers read from the Services behind an Ingress."""


def _any_of(patterns: str) -> re.Pattern[str]:
    return re.compile("|".join(map(fnmatch.translate, patterns.split())))


_HARMLESS = _any_of(
    # Timeouts, buffers, retries and connections
    """
    *timeout* *buffer* *body-size *body-bytes *keepalive* *keep-alive* *retries retry-on proxy-next-upstream* max-fails
    max-conn* maxconn* pod-maxconn maxqueue-server max-pending-requests max-requests connection-* slow-start
    proxy-max-temp-file-size upstream-zone-size scale-server-slots http-connection-mode
    """
    # The choice of a Pod, and health checks
    """
    *affinity* *sticky* session-cookie-* cookie-persistence* load-balanc* lb-method balance-algorithm upstream-hash-by*
    upstream-policy service-upstream use-cluster-ip service.nativelb service.nodeportlb *health* check check-*
    success-codes backend-weights service-weights blue-green-* initial-weight dynamic-scaling
    """
    # The protocol of the Pods
    """
    *websocket* backend-protocol* protocol upstream-protocol.* upstream-scheme grpc-* ssl-services secure-backend*
    secure_backend secure_upstream server-ssl server-proto service.serversscheme service.serverstransport h2
    *ssl-passthrough tls-passthrough *proxy-protocol fastcgi-* proxy-http-version proxy-ssl-secret proxy-ssl-ciphers
    proxy-ssl-protocols proxy-ssl-verify-depth client-cert
    """
    # Paths, hosts and headers
    """
    rewrite rewrites rewrite-target* path-rewrite strip-path path path-handling path-type path-regex path_regex
    prefix_rewrite backend-path-prefix use-regex* regex-* router.pathmatcher rule-type traefik.frontend.rule.type
    traefik.frontend.headers.* traefik.frontend.redirect.entrypoint *priority app-root add-base-url base-url-scheme
    x-forwarded-prefix preserve-host* preserve_host_header *passhostheader pass-host-header host-header set-host
    backend-hostname upstream-vhost server-alias host-aliases hostname-extension from-to-www-redirect redirect-from*
    *cors* *hsts* add-header* custom-headers custom-response-headers response-*-header* set_response_headers
    request-*-header* custom-request-headers proxy-set-headers headers proxy-hide-headers proxy-pass-headers
    proxy-cookie-* proxy-redirect-* forwarded-for server-tokens frame-deny custom-frame-options-value
    content-type-nosniff browser-xss-filter content-security-policy referrer-policy relative-redirects
    use-port-in-redirects *gzip* *brotli*
    """
    # HTTPS
    """
    ssl-redirect* ssl-temporary-redirect redirect-to-https http-to-https force-https https-redirect-status-code
    http-redirect-code redirect-entry-point redirect-permanent insecure-termination ssl-ciphers ssl-protocols ssl-policy
    ssl-prefer-server-ciphers tls-m??imum-protocol-version tls-cert-namespace router.tls router.tls.certresolver
    router.tls.domains.* certificate-arn *ssl-certificate pre-shared-cert managed-certificates v1beta1.frontendconfig
    """
    # Logs, traces, copies of requests and error pages
    """
    *-log log-format* *opentelemetry* *opentracing* router.observability.* request-capture* mirror-* default-backend
    custom-http-errors disable-proxy-intercept-errors error-pages modsecurity-transaction-id stream-snippet
    """
    # Details of an authentication that another annotation turns on
    """
    auth-realm basic-auth-realm auth-secret-type auth-cache-* auth-request-redirect auth-response-headers auth-method
    auth-signin-redirect-param auth-remove-header auth-tls-error-page auth-tls-verify-depth limit-whitelist
    """
    # A cloud's load balancer, and what controllers record
    """
    ingress.class tags group.name group.order target-type target-group-attributes target-node-labels ip-address-type
    subnets ambassador-id loadbalancer-mode service-type mergeable-ingress-type backends *forwarding-rule *target-proxy
    url-map ssl-cert static-ip
    """
)
_OFF = ("false", "off", "none", "0")
_HARMLESS_VALUES = {
    **dict.fromkeys(
        (
            "app-protect-enable", "auth-tls-verify-client", "auth-type", "enable-csrf", "enable-global-auth",
            "enable-modsecurity", "enable-owasp-core-rules", "force-ssl-redirect", "internal", "proxy-ssl-verify",
            "use-private-ip", "waf-acl-id", "wafv2-acl-arn",
        ),
        _OFF,
    ),
    "allow_public_unauthenticated_access": ("true",),
    "inbound-cidrs": ("0.0.0.0/0", "0.0.0.0/0,::/0"),
    "scheme": ("internet-facing",),
}  # fmt: skip
_WHOLE_HOST = _any_of(
    """
    server-snippet* auth-tls-* client-ca tls_downstream_client_ca_secret router.tls.options mutual-authentication
    appgw-ssl-profile frontend-* inbound-cidrs scheme security-group* waf*-acl-*
    """
)


def is_for_controller(key: str) -> bool:
    """Return whether an annotation of an Ingress or a route is meant for some ingress controller."""
    prefix, _, name = key.lower().rpartition("/")
    if f".{prefix}".endswith(".hanse.io"):
        return False
    is_known = any(f".{prefix}".endswith(f".{domain}") for domain in _CONTROLLER_DOMAINS)
    is_known = is_known or key.startswith("traefik.frontend.")  # Traefik 1 also reads its labels as annotations
    return is_known or bool(_CONTROLLER_WORDS.search(prefix) or _RESTRICTION.match(name))


def is_for_backend(key: str) -> bool:
    """Return whether an annotation of a Service is meant for the ingress controller in front of it."""
    return _ON_SERVICES.match(key) is not None


def is_harmless(name: str, value: str) -> bool:
    """Return whether the annotation is known not to restrict access. `name` has no prefix."""
    name, value = name.lower(), value.lower().replace(" ", "").strip()
    if name.startswith("listen-ports"):  # a firewall may protect any other port
        return set(re.findall("[0-9]+", value)) <= {"80", "443"}
    if name.startswith("actions."):  # AWS's way to hide a path is a fixed response
        return "fixed" not in value
    if not value or value in _HARMLESS_VALUES.get(name, ()):
        return True
    # Users choose the end of these names, which may then look like a harmless one.
    has_free_end = name.startswith(("conditions.", "headers."))
    return not has_free_end and not _RESTRICTION.match(name) and _HARMLESS.match(name) is not None


def applies_to_host(name: str) -> bool:
    """Return whether its controller applies the annotation to all paths of a host, also those of other Ingresses."""
    return _WHOLE_HOST.match(name) is not None
