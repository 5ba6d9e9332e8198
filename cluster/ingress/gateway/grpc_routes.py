"""Translate GRPCRoute rules. A call is a POST to `/package.Service/Method` over end-to-end HTTP/2."""

import re

from cluster.ingress.gateway.backends import BROKEN, backends_of
from cluster.ingress.gateway.filters import Unsupported, filters_of
from cluster.ingress.gateway.http_routes import values_of
from cluster.ingress.gateway.rules import Rule
from cluster.ingress.gateway.snapshot import Snapshot
from cluster.ingress.options import Options
from cluster.ingress.routes import Match, PathKind, Share
from cluster.machinery.objects import Object

_ANY_NAME = "[^/]+"
_OPTIONS = Options(server_protocol="GRPC")
_EVERYTHING: Object = {}


def grpc_rules(route: Object, snapshot: Snapshot) -> list[Rule]:
    return [_rule(route, rule, snapshot) for rule in route["spec"].get("rules") or ()]


def _rule(route: Object, rule: Object, snapshot: Snapshot) -> Rule:
    matches = tuple(_match(match) for match in rule.get("matches") or [_EVERYTHING])
    try:
        filters = filters_of(rule.get("filters") or ())
        backends = backends_of(
            route, rule.get("backendRefs") or (), snapshot, lambda reference: filters_of(reference.get("filters") or ())
        )
    except Unsupported as error:
        return Rule(matches, (Share(BROKEN),), error=str(error))
    return Rule(matches, backends.shares, filters, _OPTIONS, backends.resolved)


def _match(match: Object) -> Match:
    path, kind = _path(match.get("method") or {})
    return Match(path, kind, headers=values_of(match.get("headers") or (), fold=True))


def _path(wanted: Object) -> tuple[str, PathKind]:
    service, method = wanted.get("service") or "", wanted.get("method") or ""
    if wanted.get("type") == "RegularExpression":
        return f"^/(?:{service or _ANY_NAME})/(?:{method or _ANY_NAME})$", PathKind.REGEX
    if service and method:
        return f"/{service}/{method}", PathKind.EXACT
    if method:
        return f"^/{_ANY_NAME}/{re.escape(method)}$", PathKind.REGEX
    return f"/{service}", PathKind.PREFIX
