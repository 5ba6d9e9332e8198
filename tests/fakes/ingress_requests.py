"""A reference implementation of request routing by `cluster.ingress.routes`, which HAProxy's maps must match."""

import re
from collections.abc import Mapping
from dataclasses import dataclass, field

from cluster.ingress.routes import Match, PathKind, Route, Traffic, ValueMatch


@dataclass(frozen=True, slots=True)
class Request:
    """The parts of a request that routes match on."""

    host: str
    path: str = "/"
    port: int = 80
    method: str = "GET"
    headers: Mapping[str, str] = field(default_factory=dict)
    query: Mapping[str, str] = field(default_factory=dict)


def find(traffic: Traffic, request: Request) -> Route | None:
    """Return the route for a request, or None for a 404."""
    host = request.host.lower().partition(":")[0]
    matching = [
        candidate for candidate in traffic.listeners if candidate.port == request.port and candidate.host.matches(host)
    ]
    if not matching:
        return None
    listener = min(matching, key=lambda candidate: candidate.host.precedence)
    table = listener.table
    hosts = {route.host for route in traffic.routes if route.table == table and route.host.matches(host)}
    for closest in sorted(hosts, key=lambda candidate: candidate.precedence)[: None if listener.falls_through else 1]:
        for route in traffic.routes:
            if route.table == table and route.host == closest and _matches(route.match, request):
                return route
    return traffic.defaults.get(table)


def _matches(match: Match, request: Request) -> bool:
    return (
        _matches_path(match, request.path)
        and match.method in ("", request.method)
        and all(_has(request.headers, header) for header in match.headers)
        and all(_has(request.query, parameter) for parameter in match.query)
    )


def _matches_path(match: Match, path: str) -> bool:
    if match.kind is PathKind.EXACT:
        return path == match.path
    if match.kind is PathKind.REGEX:
        return re.match(match.path, path, re.IGNORECASE if match.ignore_case else 0) is not None
    return f"{path}/".startswith(f"{match.path.rstrip('/')}/")


def _has(values: Mapping[str, str], match: ValueMatch) -> bool:
    value = values.get(match.name)
    if value is None:
        return False
    return re.fullmatch(match.value, value) is not None if match.is_regex else value == match.value
