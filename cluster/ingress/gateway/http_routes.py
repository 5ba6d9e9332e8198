"""Translate HTTPRoute rules into the route model."""

import math
from collections.abc import Iterable

from cluster.durations import go_seconds
from cluster.ingress.gateway.backends import BROKEN, RESOLVED, Backends, backends_of, mirrors_of
from cluster.ingress.gateway.filters import SEPARATE_FILTERS, Unsupported, cors_of, filters_of
from cluster.ingress.gateway.rules import Rule
from cluster.ingress.gateway.snapshot import Snapshot
from cluster.ingress.options import Options
from cluster.ingress.routes import Match, PathKind, Redirect, Share, ValueMatch
from cluster.machinery.objects import Object

_PATHS = {"Exact": PathKind.EXACT, "PathPrefix": PathKind.PREFIX, "RegularExpression": PathKind.REGEX}
_EVERYTHING: Object = {}


def http_rules(route: Object, snapshot: Snapshot) -> list[Rule]:
    return [_rule(route, rule, snapshot) for rule in route["spec"].get("rules") or ()]


def _rule(route: Object, rule: Object, snapshot: Snapshot) -> Rule:
    matches = tuple(_match(match) for match in rule.get("matches") or [_EVERYTHING])
    wanted = rule.get("filters") or ()
    mirrors, copied = mirrors_of(route, wanted, snapshot)
    try:
        filters = filters_of(route_filter for route_filter in wanted if route_filter["type"] not in SEPARATE_FILTERS)
        backends = backends_of(
            route,
            rule.get("backendRefs") or (),
            snapshot,
            lambda reference: filters_of(reference.get("filters") or ()),
        )
        timeout = _timeout(rule)
    except Unsupported as error:
        return Rule(matches, (Share(BROKEN),), error=str(error))
    if any(isinstance(route_filter, Redirect) for route_filter in filters):
        backends = Backends((), RESOLVED)
    options = Options(response_timeout=timeout, server_protocol=backends.server_protocol, cors=cors_of(wanted))
    resolved = backends.resolved if not backends.resolved.is_true else copied
    return Rule(matches, backends.shares, (*filters, *mirrors), options, resolved)


def _match(match: Object) -> Match:
    path = match.get("path") or {}
    return Match(
        path=path.get("value") or "/",
        kind=_PATHS[path.get("type") or "PathPrefix"],
        method=match.get("method") or "",
        headers=values_of(match.get("headers") or (), fold=True),
        query=values_of(match.get("queryParams") or (), fold=False),
    )


def values_of(matches: Iterable[Object], *, fold: bool) -> tuple[ValueMatch, ...]:
    """Translate header or query matches. If a name is repeated, the first match is used."""
    by_name: dict[str, ValueMatch] = {}
    for match in matches:
        name = match["name"].lower() if fold else match["name"]
        by_name.setdefault(name, ValueMatch(name, match["value"], match.get("type") == "RegularExpression"))
    return tuple(by_name.values())


def _timeout(rule: Object) -> float:
    """Return the shorter of the two timeouts in seconds, or 0 if neither is set. `0s` disables a timeout."""
    timeouts = rule.get("timeouts") or {}
    wanted = (go_seconds(timeouts[key]) or math.inf for key in ("request", "backendRequest") if timeouts.get(key))
    try:
        return min(wanted, default=0.0)
    except ValueError as error:  # only a CRD without upstream's validation admits it
        raise Unsupported(str(error)) from error
