"""Canary Ingresses, which receive part of the traffic of another Ingress in the same namespace. No I/O."""

import re
from collections.abc import Iterable, Iterator
from dataclasses import replace

from cluster.ingress.annotations import Canary
from cluster.ingress.routes import Host, PathKind, Route, ServicePort, Share, ValueMatch, in_order

WEAKER_PRIMARY = "its primary does not have its access restrictions"
"""The problem of a canary route that denies its share of the requests."""


def with_canaries(
    routes: Iterable[Route], canaries: Iterable[tuple[Canary, tuple[Route, ...]]]
) -> tuple[tuple[Route, ...], list[tuple[Route, str]]]:
    """Return all routes in priority order, and the canary routes that have a problem, each with the problem."""
    all_routes = list(routes)
    primaries = {_route_key(route): number for number, route in reversed(list(enumerate(all_routes)))}
    used: set[int] = set()
    problems = []
    for canary, own in canaries:
        for requested in own:
            part, number = requested, primaries.get(_route_key(requested))
            if number is None:
                problems.append((part, f"no Ingress serves {part.location} in this namespace"))
                continue
            primary = all_routes[number]
            if number in used:
                problems.append((part, f"{part.location} already has an older canary"))
            elif not isinstance(primary.shares[0].target, ServicePort):  # its access controls may be invalid
                problems.append((part, f"{primary.owner} does not forward requests for {part.location}"))
            else:
                used.add(number)
                pairs = zip(part.options.restrictions, primary.options.restrictions, strict=True)
                if any(wanted and wanted != applied for wanted, applied in pairs):
                    part = part.denied()
                    problems.append((part, WEAKER_PRIMARY))
                if _balancing(part) not in (_balancing(primary), ("", "", "")):
                    problems.append((part, f"the affinity and load balancing of {primary.owner} apply instead"))
                all_routes += _by_request(canary, part, primary)
                if canary.weight > 0:
                    all_routes[number] = _by_weight(canary, part, primary)
                    if primary.options.cookie:
                        problems.append((part, "session affinity does not keep a client on the canary or off it"))
    return in_order(all_routes), problems


def _route_key(route: Route) -> tuple[str, Host, bool, str]:
    match = route.match
    is_exact = match.kind is PathKind.EXACT
    return route.owner.namespace, route.host, is_exact, match.path if is_exact else match.path.rstrip("/")


def _balancing(route: Route) -> tuple[str, str, str]:
    """Return the only settings that ingress-nginx takes from the canary instead of the primary Ingress."""
    return route.options.cookie, route.options.hash_by, route.options.balance


def _by_weight(canary: Canary, part: Route, primary: Route) -> Route:
    rest = replace(primary.shares[0], weight=max(0, canary.total - canary.weight))
    return replace(primary, shares=(rest, replace(part.shares[0], weight=canary.weight)))


def _by_request(canary: Canary, part: Route, primary: Route) -> Iterator[Route]:
    """Yield routes for requests that select the canary or the primary by header or cookie."""
    ways: list[tuple[ValueMatch, tuple[Share, ...]]] = []
    if canary.header and canary.value:
        ways.append((ValueMatch(canary.header, canary.value, canary.is_regex), part.shares))
    elif canary.header:
        ways += [
            (ValueMatch(canary.header, "always"), part.shares),
            (ValueMatch(canary.header, "never"), primary.shares),
        ]
    if canary.cookie:
        for response, shares in (("always", part.shares), ("never", primary.shares)):
            text = rf"(.*;\s*)?{re.escape(canary.cookie)}={response}(;.*)?"
            ways.append((ValueMatch("cookie", text, is_regex=True), shares))
    for condition, shares in ways:
        # Errors in these routes are attributed to the canary Ingress.
        yield replace(primary, owner=part.owner, match=replace(primary.match, headers=(condition,)), shares=shares)
