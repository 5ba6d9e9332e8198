"""Canary Ingresses, which receive part of another Ingress's traffic by weight, header or cookie. No I/O."""

import re
from collections.abc import Iterable, Iterator
from dataclasses import replace

from cluster.ingress.annotations import Canary
from cluster.ingress.routes import Host, Route, Share, ValueMatch, in_order


def with_canaries(
    routes: Iterable[Route], canaries: Iterable[tuple[Canary, tuple[Route, ...]]]
) -> tuple[tuple[Route, ...], list[Route]]:
    """Return all routes in priority order, and the canary routes that have no primary route."""
    found = {_route_key(route): route for route in reversed(list(routes))}
    all_routes, orphans = list(routes), []
    for canary, own in canaries:
        for part in own:
            primary = found.get(_route_key(part))
            if primary is None:
                orphans.append(part)
                continue
            all_routes += _by_request(canary, part, primary)
            if canary.weight > 0:
                shares = (
                    *(replace(share, weight=max(0, canary.total - canary.weight)) for share in primary.shares[:1]),
                    *(replace(share, weight=canary.weight) for share in part.shares[:1]),
                )
                all_routes[all_routes.index(primary)] = found[_route_key(part)] = replace(primary, shares=shares)
    return in_order(all_routes), orphans


def _route_key(route: Route) -> tuple[Host, str, str]:
    return route.host, route.match.kind, route.match.normal_path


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
