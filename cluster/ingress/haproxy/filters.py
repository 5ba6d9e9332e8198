"""Render a route's filters and options as HAProxy backend directives. No I/O."""

import re
from collections.abc import Iterable, Iterator
from ipaddress import IPv6Network, ip_network

from cluster.ingress.haproxy.quoting import digest, literal, quoted, token
from cluster.ingress.options import ClientAuth, Cors, ExternalAuth, Options
from cluster.ingress.routes import (
    Filter,
    HeaderFilter,
    Match,
    Mirror,
    NewPath,
    PathChange,
    Redirect,
    Rewrite,
    ServicePort,
)
from cluster.net.families import Network

_PORTS = {"http": 80, "https": 443}
_MAX_TIMEOUT = 2_147_483
"""The longest timeout in seconds that HAProxy accepts."""
_IPV4_MAPPED = IPv6Network("::ffff:0:0/96")
"""HAProxy matches IPv4 clients against IPv6 ACLs in this range, so `::/0` would match them all."""
_MAX_ARGUMENTS = 40
"""HAProxy allows at most 64 arguments per line."""


def lines_of(filters: Iterable[Filter], options: Options, match: Match) -> Iterator[str]:
    """Yield the directives in filter order. A redirect ends processing. Raises InvalidConfigValue."""
    yield from _access_controls(options)
    if options.response_timeout:
        yield f"timeout server {milliseconds(options.response_timeout)}"
    if options.connect_timeout:
        yield f"timeout connect {milliseconds(options.connect_timeout)}"
    for each in filters:
        if isinstance(each, HeaderFilter):
            yield from _headers(each)
        elif isinstance(each, Redirect):
            yield from _redirect(each, match)
        elif isinstance(each, Mirror):
            part = f" if {{ rand({int(each.total)}) lt {int(each.part)} }}" if each.part < each.total else ""
            yield "http-request wait-for-body time 5s if { method POST PUT DELETE }"
            yield f"http-request lua.mirror {mirror_pool(each.target)}{part}"
        else:
            yield from _rewrite(each, match)


def _access_controls(options: Options) -> Iterator[str]:
    """Yield the access control directives, cheapest first."""
    if options.denied:
        yield from _clients("denied", options.denied)
        yield "http-request deny if denied"
    if options.allowed:
        yield from _clients("allowed", options.allowed)
        yield "http-request deny unless allowed"
    if options.redirect_to_https:
        yield "http-request redirect scheme https code 308 unless { ssl_fc }"
    if options.client_auth:
        yield from _client_auth(options.client_auth)
    if options.requests_per_second or options.connections:
        yield "stick-table type ipv6 size 100k expire 10s store http_req_rate(1s),conn_cur"
        yield "http-request track-sc0 src"
    if options.requests_per_second:
        # Allow the same burst multiplier as ingress-nginx.
        yield f"http-request deny deny_status 503 if {{ sc_http_req_rate(0) gt {5 * options.requests_per_second} }}"
    if options.connections:
        yield f"http-request deny deny_status 503 if {{ sc_conn_cur(0) gt {options.connections} }}"
    if options.max_body_bytes:
        yield f"http-request deny deny_status 413 if {{ req.hdr_val(content-length) gt {options.max_body_bytes} }}"
    if options.cors:
        yield from _cors(options.cors)
    if options.login:
        yield f"http-request auth realm {literal(options.login.realm)} unless {{ http_auth({users_of(options)}) }}"
    if options.external_auth:
        yield from _external_auth(options.external_auth)
    if options.cookie:
        yield f"cookie {token(options.cookie)} insert indirect nocache httponly dynamic"
        # A fixed key makes every node compute the same cookie value for a Pod.
        yield f"dynamic-cookie-key {digest(options.cookie)}"


def _clients(name: str, networks: Iterable[str]) -> Iterator[str]:
    """Yield an ACL that matches clients in any of the networks."""
    apart: list[Network] = []
    for network in map(ip_network, networks):
        if isinstance(network, IPv6Network) and _IPV4_MAPPED.subnet_of(network):
            apart += network.address_exclude(_IPV4_MAPPED)
        else:
            apart.append(network)
    for start in range(0, len(apart), _MAX_ARGUMENTS):
        yield f"acl {name} src {' '.join(map(str, apart[start : start + _MAX_ARGUMENTS]))}"


def _client_auth(requested: ClientAuth) -> Iterator[str]:
    """Yield client certificate checks. Certificates are requested by SNI, so the Host header must match the SNI."""
    yield "http-request set-var(txn.sni) ssl_fc_sni,lower"
    yield "http-request deny deny_status 421 unless { var(txn.host),strcmp(txn.sni) eq 0 }"
    known = "{ ssl_c_used } { ssl_c_verify 0 }"
    if not requested.optional:
        yield f"http-request deny deny_status 400 unless {known}"
    headers = {"Verify": "SUCCESS", "Subject-DN": "%[ssl_c_s_dn(,0,rfc2253)]", "Issuer-DN": "%[ssl_c_i_dn(,0,rfc2253)]"}
    for name, value in headers.items():
        yield f"http-request del-header SSL-Client-{name}"
        yield f"http-request set-header SSL-Client-{name} {value} if {known}"


_VARIABLES = {"$host": "%[var(txn.host)]", "$scheme": "%[ssl_fc,iif(https,http)]", "$request_uri": "%[pathq]"}
_ESCAPED = "%[pathq,url_enc]"


def _expand_variables(text: str) -> str:
    """Replace the nginx variables in a URL with HAProxy sample expressions."""
    text = text.replace("%", "%%").replace("$escaped_request_uri", _ESCAPED)
    for name, value in _VARIABLES.items():
        text = text.replace(name, value)
    return quoted(text)


def _external_auth(requested: ExternalAuth) -> Iterator[str]:
    """Yield external authentication rules. authorize.lua sends the request and stores the response in variables."""
    for name in requested.headers:
        yield f"http-request del-header {token(name)}"  # clients must not supply these
    yield f"http-request set-var-fmt(txn.auth_url) {_expand_variables(requested.url)}"
    yield "http-request lua.external-auth"
    rejected = "{ var(txn.auth_status) -m int 401 }"
    if requested.login:
        url = requested.login
        if "rd=" not in url:
            url += f"{'&' if '?' in url else '?'}rd=$scheme://$host$escaped_request_uri"
        yield f"http-request redirect location {_expand_variables(url)} code 302 if {rejected}"
    yield f"http-request deny deny_status 401 if {rejected}"
    yield "http-request deny deny_status 403 unless { var(txn.auth_status) -m int 200:299 }"
    for name in requested.headers:
        variable = f"txn.auth_{header_variable(name)}"
        yield f"http-request set-header {name} %[var({variable})] if {{ var({variable}) -m found }}"


def header_variable(name: str) -> str:
    """Return the variable suffix for a header. Must match authorize.lua."""
    return re.sub(r"[^a-z0-9]", "_", name.lower())


def users_of(options: Options) -> str:
    """Return the name of the basic authentication userlist."""
    return f"users-{digest(options.login and options.login.users)}"


def mirror_pool(target: ServicePort) -> str:
    return f"mirror_{target.namespace}_{target.service}_{target.port}"


def _cors(allowed: Cors) -> Iterator[str]:
    origin = "%[var(txn.origin)]"
    known = "{ var(txn.origin) -m found }"
    if "*" in allowed.origins:
        yield "http-request set-var(txn.origin) req.hdr(origin)"
    else:
        for one in allowed.origins:
            one = one.removesuffix(":443" if one.startswith("https") else ":80")  # browsers omit default ports
            pattern = re.escape(one).replace(re.escape("*"), "[^/:]+")
            how = f"reg -- {quoted(f'^{pattern}$')}" if "*" in one else f"str -- {quoted(one)}"
            yield f"http-request set-var(txn.origin) req.hdr(origin) if {{ req.hdr(origin) -m {how} }}"
    headers = {"Access-Control-Allow-Origin": origin, "Vary": "Origin"}
    if allowed.credentials:
        headers["Access-Control-Allow-Credentials"] = "true"
    requested = {
        "Access-Control-Allow-Methods": _allowed_or_requested(allowed.methods, "method"),
        "Access-Control-Allow-Headers": _allowed_or_requested(allowed.headers, "headers"),
        "Access-Control-Max-Age": str(allowed.max_age),
    }
    preflight = " ".join(f"hdr {name} {value}" for name, value in {**headers, **requested}.items())
    yield f"http-request return status 204 {preflight} if {{ method OPTIONS }} {known}"
    yield "http-request return status 204 if { method OPTIONS } { req.hdr(access-control-request-method) -m found }"
    if allowed.exposed:
        headers["Access-Control-Expose-Headers"] = literal(allowed.exposed)
    for name, value in headers.items():
        yield f"http-response set-header {name} {value} if {known}"


def _allowed_or_requested(allowed: str, what: str) -> str:
    return f"%[req.fhdr(access-control-request-{what})]" if allowed == "*" else literal(allowed)


def milliseconds(seconds: float) -> str:
    return f"{max(1, round(min(seconds, _MAX_TIMEOUT) * 1000))}ms"


def _headers(change: HeaderFilter) -> Iterator[str]:
    rule = "http-response" if change.on_response else "http-request"
    for header in change.set:
        yield f"{rule} set-header {token(header.name)} {literal(header.value)}"
    for header in change.add:
        yield f"{rule} add-header {token(header.name)} {literal(header.value)}"
    for name in change.remove:
        yield f"{rule} del-header {token(name)}"


def _rewrite(change: Rewrite, match: Match) -> Iterator[str]:
    if change.path is not None:
        pattern, value = _replacement(change.path, match)
        yield f"http-request replace-path {pattern} {value}"
    if change.host:
        yield f"http-request set-header Host {literal(change.host)}"


def _replacement(path: NewPath, match: Match) -> tuple[str, str]:
    """Return the regular expression and the replacement for a path change."""
    if path.change is PathChange.FULL:
        return quoted("^.*$"), literal(path.value)
    if path.change is PathChange.REGEX:
        return quoted(match.path), literal(path.value)
    prefix, value = re.escape(match.path.rstrip("/")), path.value.rstrip("/")
    if value:
        return quoted(f"^{prefix}(.*)$"), literal(f"{value}\\1")
    return quoted(f"^{prefix}/?(.*)$"), literal("/\\1")


def _redirect(to: Redirect, match: Match) -> Iterator[str]:
    """Yield a redirect. Scheme, host, port, path and query are kept unless specified."""
    if to.url:
        yield f"http-request redirect location {literal(to.url)} code {int(to.status)}"
        return
    if to.path is not None:  # rewrite the request: not every regex fits in a converter
        pattern, value = _replacement(to.path, match)
        yield f"http-request replace-path {pattern} {value}"
    if to.host or to.scheme or to.port:
        host = to.host.replace("%", "%%") or "%[var(txn.host)]"
        if to.port and to.port != _PORTS.get(to.scheme):
            host += f":{int(to.port)}"
    else:
        host = "%[req.hdr(host)]"
    scheme = to.scheme.replace("%", "%%") or "%[ssl_fc,iif(https,http)]"
    yield f"http-request redirect location {quoted(f'{scheme}://{host}%[pathq]')} code {int(to.status)}"
