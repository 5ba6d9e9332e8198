"""Render a route's filters and options as HAProxy backend directives. No I/O."""

import re
from collections.abc import Iterable, Iterator

from cluster.ingress.haproxy.access import access_controls
from cluster.ingress.haproxy.global_sections import TUNNEL_TIMEOUT
from cluster.ingress.haproxy.quoting import (
    Directive,
    InvalidConfigValue,
    digest,
    directive,
    literal,
    quoted,
    regex,
    template,
    token,
)
from cluster.ingress.haproxy.request_paths import DOT_SEGMENTS
from cluster.ingress.options import Options
from cluster.ingress.routes import (
    Filter,
    HeaderFilter,
    Match,
    Mirror,
    NewPath,
    PathChange,
    PathKind,
    Redirect,
    Rewrite,
    ServicePort,
)

_PORTS = {"http": 80, "https": 443}
_MAX_TIMEOUT = 2_147_483
"""The longest timeout in seconds that HAProxy accepts."""
_NOT_A_GROUP = re.compile(r"\\(?![1-9])")


def lines_of(filters: Iterable[Filter], options: Options, match: Match, namespace: str) -> tuple[Directive, ...]:
    """Return the directives in filter order. A redirect ends processing. Raises InvalidConfigValue."""
    return tuple(map(directive, (*access_controls(options, namespace), *_forwarding(filters, options, match))))


def _forwarding(filters: Iterable[Filter], options: Options, match: Match) -> Iterator[str]:
    yield from _balancing(options)
    if options.response_timeout:
        yield f"timeout server {milliseconds(options.response_timeout)}"
    if options.response_timeout > TUNNEL_TIMEOUT:
        yield f"timeout tunnel {milliseconds(options.response_timeout)}"
    if options.connect_timeout:
        yield f"timeout connect {milliseconds(options.connect_timeout)}"
    for route_filter in filters:
        if isinstance(route_filter, HeaderFilter):
            yield from _headers(route_filter)
        elif isinstance(route_filter, Redirect):
            yield from _redirect(route_filter, match)
        elif isinstance(route_filter, Mirror):
            part = (
                f" if {{ rand({int(route_filter.total)}) lt {int(route_filter.part)} }}"
                if route_filter.part < route_filter.total
                else ""
            )
            yield "http-request wait-for-body time 5s if { method POST PUT DELETE }"
            yield f"http-request lua.mirror {mirror_pool(route_filter.target)}{part}"
        else:
            yield from _rewrite(route_filter, match)


def _balancing(options: Options) -> Iterator[str]:
    if options.cookie:
        attributes = "".join(f" attr {quoted(attribute)}" for attribute in options.cookie_attributes)
        yield f"cookie {token(options.cookie)} insert indirect nocache httponly dynamic{attributes}"
        # A fixed key makes every node compute the same cookie value for a Pod.
        yield f"dynamic-cookie-key {digest(options.cookie)}"
    if options.hash_by:
        yield f"http-request set-var-fmt(txn.hash) {template(options.hash_by)}"
        yield "balance hash var(txn.hash)"
        yield "hash-type consistent"
    elif options.balance:
        yield f"balance {token(options.balance)}"


def mirror_pool(target: ServicePort) -> str:
    return f"mirror_{target.namespace}_{target.service}_{target.port}"


def milliseconds(seconds: float) -> str:
    return f"{max(1, round(min(seconds, _MAX_TIMEOUT) * 1000))}ms"


def _headers(change: HeaderFilter) -> Iterator[str]:
    rule = "http-response" if change.on_response else "http-request"
    for header in change.set:
        yield f"{rule} set-header {token(header.name)} {(template if header.has_variables else literal)(header.value)}"
    for header in change.add:
        yield f"{rule} add-header {token(header.name)} {literal(header.value)}"
    for name in change.remove:
        yield f"{rule} del-header {token(name)}"


def _rewrite(change: Rewrite, match: Match) -> Iterator[str]:
    if change.path is not None:
        yield from _new_path(change.path, match)
    if change.host:
        yield f"http-request set-header Host {template(change.host)}"


def _new_path(path: NewPath, match: Match) -> Iterator[str]:
    """Yield a change of the normalized path. As in nginx, a query in the new path precedes the request's query."""
    pattern, value = _replacement(path, match)
    yield "http-request set-path %[var(txn.clean)]"
    if path.change is not PathChange.FULL:  # the route matched the decoded path
        yield f"http-request deny deny_status 404 unless {{ path -m reg -- {pattern} }}"
    if "?" in value:
        yield "http-request set-var(txn.query) query"
        yield "http-request set-pathq %[path]"
        yield f"http-request replace-pathq {pattern} {literal(value.removesuffix('?'))}"
        if not value.endswith("?"):
            yield "http-request set-pathq %[pathq]&%[var(txn.query)] if { var(txn.query),length gt 0 }"
    else:
        yield f"http-request replace-path {pattern} {literal(value)}"
    if path.change is PathChange.REGEX:  # `/files..` must not become `/static/..`
        yield f"http-request deny deny_status 400 if {{ path,url_dec,{DOT_SEGMENTS} }}"


def _replacement(path: NewPath, match: Match) -> tuple[str, str]:
    """Return the quoted regular expression and the replacement for a path change."""
    # HAProxy reads `\x0a` in a replacement as a line break.
    if " " in path.value or (
        _NOT_A_GROUP.search(path.value) if path.change is PathChange.REGEX else "\\" in path.value
    ):
        raise InvalidConfigValue(f"the new path {path.value[:200]!r} contains a space or a backslash")
    if path.change is PathChange.FULL:
        return regex("^.*$"), path.value or "/"
    if path.change is PathChange.REGEX:
        pattern = match.path if match.kind is PathKind.REGEX else "^"
        return regex(pattern, ignore_case=match.ignore_case), path.value
    prefix, value = re.escape(match.path.rstrip("/")), path.value.rstrip("/")
    if value:
        return regex(f"^{prefix}(.*)$"), f"{value}\\1"
    return regex(f"^{prefix}/?(.*)$"), "/\\1"


def _redirect(to: Redirect, match: Match) -> Iterator[str]:
    """Yield a redirect. Scheme, host, port, path and query are kept unless specified."""
    if to.url:
        yield f"http-request redirect location {template(to.url)} code {int(to.status)}"
        return
    if to.path is not None:  # rewrite the request: not every regex fits in a converter
        yield from _new_path(to.path, match)
    if to.host or to.scheme or to.port:
        host = to.host.replace("%", "%%") or "%[var(txn.host)]"
        if to.port and to.port != _PORTS.get(to.scheme):
            host += f":{int(to.port)}"
    else:
        host = "%[req.hdr(host)]"
    scheme = to.scheme.replace("%", "%%") or "%[ssl_fc,iif(https,http)]"
    yield f"http-request redirect location {quoted(f'{scheme}://{host}%[pathq]')} code {int(to.status)}"
