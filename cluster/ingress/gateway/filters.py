"""Translate the filters of route rules and backendRefs, rejecting unsupported ones."""

from collections.abc import Iterable

from cluster.ingress.options import Cors
from cluster.ingress.routes import Filter, Header, HeaderFilter, NewPath, PathChange, Redirect, Rewrite
from cluster.machinery.objects import Object

SEPARATE_FILTERS = ("CORS", "RequestMirror")
"""Rule-level filter types that are translated separately, because they become options or refer to Services."""


class Unsupported(ValueError):
    """A route uses an unsupported value. The rule is rejected instead of being served without it."""


def filters_of(filters: Iterable[Object]) -> tuple[Filter, ...]:
    """Translate Gateway API filters. Raises Unsupported."""
    return tuple(_filter(route_filter) for route_filter in filters)


def _filter(route_filter: Object) -> Filter:
    match route_filter["type"]:
        case "RequestHeaderModifier":
            return _headers(route_filter["requestHeaderModifier"], on_response=False)
        case "ResponseHeaderModifier":
            return _headers(route_filter["responseHeaderModifier"], on_response=True)
        case "RequestRedirect":
            wanted = route_filter["requestRedirect"]
            return Redirect(
                status=int(wanted.get("statusCode", 302)),
                scheme=wanted.get("scheme", ""),
                host=wanted.get("hostname", ""),
                port=int(wanted.get("port", 0)),
                path=_path(wanted.get("path")),
            )
        case "URLRewrite":
            wanted = route_filter["urlRewrite"]
            return Rewrite(host=wanted.get("hostname", ""), path=_path(wanted.get("path")))
        case kind:
            raise Unsupported(f"filters of type {kind} are not supported")


def cors_of(filters: Iterable[Object]) -> Cors | None:
    wanted = next((route_filter["cors"] for route_filter in filters if route_filter["type"] == "CORS"), None)
    if wanted is None:
        return None
    allow_credentials = bool(wanted.get("allowCredentials"))
    exposed = [name for name in wanted.get("exposeHeaders") or () if name != "*" or not allow_credentials]
    return Cors(
        origins=tuple(wanted.get("allowOrigins") or ()),
        methods=", ".join(wanted.get("allowMethods") or ()),
        headers=", ".join(wanted.get("allowHeaders") or ()),
        exposed=", ".join(exposed),
        credentials=allow_credentials,
        max_age=int(wanted.get("maxAge", 5)),
    )


def _headers(wanted: Object, *, on_response: bool) -> HeaderFilter:
    def named(key: str) -> tuple[Header, ...]:
        return tuple(Header(header["name"], header["value"]) for header in wanted.get(key) or ())

    return HeaderFilter(on_response, named("set"), named("add"), tuple(wanted.get("remove") or ()))


def _path(wanted: Object | None) -> NewPath | None:
    if wanted is None:
        return None
    if wanted["type"] == "ReplaceFullPath":
        return NewPath(PathChange.FULL, wanted["replaceFullPath"])
    return NewPath(PathChange.PREFIX, wanted["replacePrefixMatch"])
