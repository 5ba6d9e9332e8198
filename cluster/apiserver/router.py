"""
Parses a request's method and URL into a verb and a resource.

Pure functions. Source of the rules: k8s.io/apiserver, pkg/endpoints/request/requestinfo.go.
"""

from collections.abc import Mapping
from dataclasses import dataclass
from urllib.parse import parse_qsl, unquote

from cluster.apiserver.requests import Attributes, UserInfo
from cluster.machinery.status_errors import BadRequest

Query = Mapping[str, str]
"""The decoded query parameters. As upstream, the first value of a repeated parameter is used."""

_VERBS = {"POST": "create", "GET": "get", "HEAD": "get", "PUT": "update", "PATCH": "patch", "DELETE": "delete"}
# Subresources of a Namespace, as opposed to namespaced resources under /namespaces/NAME/.
_NAMESPACE_SUBRESOURCES = frozenset({"status", "finalize"})
URL_LIMIT = 256 << 10
SELECTOR_LIMIT = 128 << 10
PARAMETER_LIMIT = 10_000
"""Each argument of `kubectl exec` is a parameter."""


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

    def flag(self, name: str) -> bool:
        """Return a boolean parameter as upstream reads it: true if present, unless its value is 0 or false."""
        value = self.query.get(name)
        return value is not None and value not in ("false", "0", "False", "FALSE", "f", "F")


def parse_query(text: str) -> Query:
    if not text:
        return {}
    found: dict[str, str] = {}
    for key, value in parse_qsl(text, keep_blank_values=True):
        found.setdefault(key, value)
    return found


def route(method: str, raw_path: str, query_string: str) -> Route:
    """Parse a request. Raises BadRequest if the path is not valid UTF-8, contains NUL or exceeds a limit."""
    if len(raw_path) + len(query_string) > URL_LIMIT:
        raise BadRequest(f"the URL is too long: limit is {URL_LIMIT} bytes")
    if query_string.count("&") >= PARAMETER_LIMIT:
        raise BadRequest(f"the URL has too many parameters: limit is {PARAMETER_LIMIT}")
    query = parse_query(query_string)
    if any(len(value) > SELECTOR_LIMIT and name.endswith("Selector") for name, value in query.items()):
        raise BadRequest(f"the selector is too long: limit is {SELECTOR_LIMIT} bytes")
    try:
        path = unquote(raw_path, errors="strict") if "%" in raw_path else raw_path
    except UnicodeDecodeError:
        raise BadRequest("the URL is not UTF-8") from None
    if "\0" in path:
        raise BadRequest("the URL contains a NUL character")
    # Split before decoding, so that an encoded slash makes an invalid name rather than a new segment.
    parts = [unquote(p) for p in raw_path.split("/") if p]
    plain = Route(method, path, method.lower(), query)
    if len(parts) >= 3 and parts[0] == "api":
        group, version, rest = "", parts[1], parts[2:]
    elif len(parts) >= 4 and parts[0] == "apis":
        group, version, rest = parts[1], parts[2], parts[3:]
    else:
        return plain
    verb = _VERBS.get(method, method.lower())
    if rest[0] == "watch" and len(rest) > 1:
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
        verb = "list"
    if verb == "delete" and not name:
        verb = "deletecollection"
    if verb in ("list", "get") and not subresource and query.get("watch", "0") not in ("0", "false", ""):
        verb = "watch"
    return Route(method, path, verb, query, group, version, resource, namespace, name, subresource, tail)


def segments_are_safe(route: Route) -> bool:
    """Return False for names that could escape their key prefix: `.`, `..`, or any with a slash or percent sign."""
    return all(
        part not in (".", "..") and "/" not in part and "%" not in part
        for part in (route.namespace, route.name, route.subresource)
    )


def request_attributes(route: Route, user: UserInfo, name: str) -> Attributes:
    """Return the authorization attributes of a request, with its selectors. `name` is the object name in its path."""
    field_selector = route.query.get("fieldSelector", "")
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
        label_selector=route.query.get("labelSelector", ""),
        field_selector=field_selector,
    )


def _name_in_selector(verb: str, selector: str) -> str:
    """Return the name in a `metadata.name` field selector, which is authorized like a request for that name."""
    if verb in ("list", "watch", "deletecollection") and selector.startswith("metadata.name="):
        name = selector[len("metadata.name=") :].lstrip("=")
        return "" if "," in name else name
    return ""
