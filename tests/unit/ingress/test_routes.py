import pytest

from cluster.ingress.routes import (
    ANY_HOST,
    FixedResponse,
    Host,
    Labels,
    Listener,
    Match,
    Owner,
    PathKind,
    Protocol,
    Route,
    Share,
    Traffic,
    ValueMatch,
    in_order,
    shadowed,
)
from tests.fakes.ingress_requests import Request, find


def route(name: str, host: Host, path: str = "/", kind: PathKind = PathKind.PREFIX, created: str = "1") -> Route:
    return Route("ingress", Owner(created, "shop", name), host, Match(path, kind), (Share(FixedResponse(200)),))


def traffic(*routes: Route) -> Traffic:
    return Traffic((Listener("http", 80, Protocol.HTTP, "ingress"),), in_order(routes))


def found(all_of: Traffic, request: Request) -> str | None:
    taken = find(all_of, request)
    return taken.owner.name if taken else None


@pytest.mark.parametrize(
    ("host", "name"),
    [
        ("shop.example.com", "exact"),
        ("SHOP.example.com:8080", "exact"),
        ("other.example.com", "one"),
        ("a.b.example.com", "any"),
        ("example.com", "any"),
        ("a.b.example.org", "many"),
        ("example.org", "any"),
    ],
)
def test_most_specific_host_wins(host: str, name: str) -> None:
    ways = traffic(
        route("any", ANY_HOST),
        route("one", Host("example.com", Labels.ONE)),
        route("many", Host("example.org", Labels.MANY)),
        route("exact", Host("shop.example.com")),
    )
    assert found(ways, Request(host)) == name


def test_a_host_without_the_path_is_not_looked_up_elsewhere() -> None:
    ways = traffic(route("exact", Host("a.example.com"), "/only"), route("one", Host("example.com", Labels.ONE)))
    assert found(ways, Request("a.example.com", "/")) is None


def test_methods_headers_and_parameters_come_after_the_path() -> None:
    owner = Owner("1", "shop", "r")
    matches = [
        Match("/"),
        Match("/", headers=(ValueMatch("version", "two"),)),
        Match("/", method="GET"),
        Match("/", query=(ValueMatch("a", "b"),)),
        Match("/v2"),
    ]
    routes = in_order(Route("t", owner, ANY_HOST, match) for match in matches)
    assert [matches.index(entry.match) for entry in routes] == [4, 2, 1, 3, 0]


def test_older_of_equal_rules_wins_and_other_is_shadowed() -> None:
    host = Host("a.example.com")
    routes = in_order([route("young", host, "/x/", created="2"), route("old", host, "/x", created="1")])
    assert [(lost.owner.name, winner.owner.name) for lost, winner in shadowed(routes)] == [("young", "old")]
