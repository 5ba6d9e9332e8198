"""
Parses a request's method and URL into a verb and a resource.

Pure functions. Source of the rules: k8s.io/apiserver, pkg/endpoints/request/requestinfo.go.
"""

import re
from dataclasses import dataclass
from urllib.parse import unquote

from cluster.apiserver.requests import Attributes, UserInfo
from cluster.machinery.field_selectors import FieldSelector
from cluster.machinery.go_compat.url_query import Query
from cluster.machinery.status_errors import BadRequest

_VERBS = {"POST": "create", "GET": "get", "HEAD": "get", "PUT": "update", "PATCH": "patch", "DELETE": "delete"}
# Subresources of a Namespace, as opposed to namespaced resources under /namespaces/NAME/.
_NAMESPACE_SUBRESOURCES = frozenset({"status", "finalize"})
_EMPTY_NAMESPACE = re.compile(r"^(/(?:api|apis/[^/]+)/[^/]+(?:/watch)?)/namespaces//(?=[^/])")
URL_LIMIT = 256 << 10
SELECTOR_LIMIT = 128 << 10
PARAMETER_LIMIT = 10_000
"""Each argument of `kubectl exec` is a parameter."""
_NAMING_SELECTOR_LIMIT = 4096
"""A longer field selector is not searched for a name, because that happens before authorization."""
_SELECTING_VERBS = frozenset({"list", "watch", "deletecollection"})


@dataclass(frozen=True, slots=True)
class Route:
    """A parsed request. `resource` is empty for non-resource URLs."""

    method: str
    path: str
    verb: str
    query: Query
    group: str = ""
    version: str = ""
    resource: str = ""
    namespace: str = ""
    name: str = ""
    subresource: str = ""
    tail: str = ""
    """The rest of the path after the subresource, for proxies: e.g. `/healthz`, or empty."""
    watch_prefix: bool = False
    """Whether the path has the deprecated form /api/v1/watch/RESOURCE."""


def route(method: str, raw_path: str, query_string: str) -> Route:
    """Parse a request. Raises BadRequest if the path is not valid UTF-8, contains NUL or exceeds a limit."""
    if len(raw_path) + len(query_string) > URL_LIMIT:
        raise BadRequest(f"the URL is too long: limit is {URL_LIMIT} bytes")
    if query_string.count("&") >= PARAMETER_LIMIT:
        raise BadRequest(f"the URL has too many parameters: limit is {PARAMETER_LIMIT}")
    query = Query.parse(query_string)
    if any(len(value) > SELECTOR_LIMIT and name.endswith("Selector") for name, value in query.items()):
        raise BadRequest(f"the selector is too long: limit is {SELECTOR_LIMIT} bytes")
    try:
        path = unquote(raw_path, errors="strict") if "%" in raw_path else raw_path
    except UnicodeDecodeError:
        raise BadRequest("the URL is not UTF-8") from None
    if "\0" in path:
        raise BadRequest("the URL contains a NUL character")
    # Split before decoding, so that an encoded slash makes an invalid name rather than a new segment.
    parts = [unquote(p) for p in _without_empty_namespace(raw_path).split("/") if p]
    plain = Route(method, path, method.lower(), query)
    if len(parts) >= 3 and parts[0] == "api":
        group, version, rest = "", parts[1], parts[2:]
    elif len(parts) >= 4 and parts[0] == "apis":
        group, version, rest = parts[1], parts[2], parts[3:]
    else:
        return plain
    verb = _VERBS.get(method, method.lower())
    watch_prefix = rest[0] == "watch" and len(rest) > 1
    if watch_prefix:
        rest, verb = rest[1:], "watch"
    namespace, name, subresource, tail = "", "", "", ""
    if rest[0] == "namespaces" and not group:
        if len(rest) >= 3 and rest[2] not in _NAMESPACE_SUBRESOURCES:
            namespace, rest = rest[1], rest[2:]
        elif len(rest) >= 2:
            namespace = rest[1]
    elif rest[0] == "namespaces" and len(rest) >= 3:
        namespace, rest = rest[1], rest[2:]
    resource = rest[0]
    if len(rest) > 1:
        name = rest[1]
    if len(rest) > 2:
        subresource = rest[2]
    if len(rest) > 3:
        tail = "/" + "/".join(rest[3:]) + ("/" if raw_path.endswith("/") else "")
    if verb == "get" and not name:
        verb = "watch" if query.flag("watch") else "list"
    if verb == "delete" and not name:
        verb = "deletecollection"
    return Route(method, path, verb, query, group, version, resource, namespace, name, subresource, tail, watch_prefix)


def _without_empty_namespace(raw_path: str) -> str:
    """Generated clients put an empty namespace into the path, where it means all namespaces."""
    return _EMPTY_NAMESPACE.sub(r"\1/", raw_path) if "//" in raw_path else raw_path


def segments_are_safe(route: Route) -> bool:
    """Return False for names that could escape their key prefix: `.`, `..`, or any with a slash or percent sign."""
    return all(map(_is_safe, (route.namespace, route.name, route.subresource)))


def _is_safe(segment: str) -> bool:
    return segment not in (".", "..") and "/" not in segment and "%" not in segment


def request_attributes(route: Route, user: UserInfo, name: str) -> Attributes:
    """Return the authorization attributes of a request, with its selectors. `name` is the object name in its path."""
    selects = route.verb in _SELECTING_VERBS and not route.watch_prefix
    field_selector = route.query.text("fieldSelector") if selects else ""
    return Attributes(
        user=user,
        verb=route.verb,
        group=route.group,
        version=route.version,
        resource=route.resource,
        subresource=route.subresource,
        namespace=route.namespace,
        name=name or _name_in_selector(route.verb, field_selector),
        path=route.path,
        label_selector=route.query.text("labelSelector") if selects else "",
        field_selector=field_selector,
    )


def _name_in_selector(verb: str, selector: str) -> str:
    """Return the name that a list or watch selects with `metadata.name`. It is authorized like a request for it."""
    if verb == "deletecollection" or "metadata.name" not in selector or len(selector) > _NAMING_SELECTOR_LIMIT:
        return ""
    try:
        name = FieldSelector.parse(selector).exact("metadata.name") or ""
    except BadRequest:
        return ""  # the verb's handler reports the error
    return name if _is_safe(name) else ""
