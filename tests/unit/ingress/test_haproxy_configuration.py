from pathlib import Path

import pytest

from cluster.ingress.haproxy.configuration import configure, render_lines
from cluster.ingress.haproxy.filters import milliseconds
from cluster.ingress.haproxy.global_sections import HaproxySettings
from cluster.ingress.haproxy.quoting import InvalidConfigValue, literal, quoted, token
from cluster.ingress.routes import (
    Endpoint,
    FixedResponse,
    Header,
    HeaderFilter,
    Host,
    Listener,
    Match,
    Owner,
    Protocol,
    Route,
    ServicePort,
    Share,
    Traffic,
)

SETTINGS = HaproxySettings(Path("/run/socket"))
WEB = ServicePort("shop", "web", "80")
LISTENER = Listener("http", 80, Protocol.HTTP, "ingress")


def route(host: str, name: str = "web", path: str = "/", value: str = "") -> Route:
    filters = (HeaderFilter(set=(Header("x-shop", value),)),) if value else ()
    return Route("ingress", Owner("1", "shop", name), Host(host), Match(path), (Share(WEB),), filters)


def structure(*routes: Route) -> str:
    return configure(Traffic((LISTENER,), routes), SETTINGS).structure


def test_hosts_and_paths_of_a_known_service_need_no_reload() -> None:
    assert structure(route("a")) == structure(route("a"), route("b"), route("a", path="/x"))
    assert structure(route("a")) != structure(route("a", value="changed"))


def test_user_values_cannot_inject_directives() -> None:
    bad, good = route("a", "bad", value="x\nfrontend mine"), route("b", "good", value="50% '} #$HOME")
    configuration = configure(Traffic((LISTENER,), (bad, good)), SETTINGS)
    assert [rejection.owner.name for rejection in configuration.refusals] == ["bad"]
    text = [line.text for line in render_lines(configuration, {WEB: (Endpoint("192.0.2.1", 80),)}, "1")]
    assert "  http-request set-header x-shop '50%% '\\''} #$HOME'" in text
    assert "  server 192.0.2.1:80 192.0.2.1:80" in text
    assert not any("mine" in line for line in text)


def test_rejected_route_does_not_fall_through() -> None:
    """The route for all paths may allow clients that the narrower route would deny."""
    bad, broader = route("a", "bad", "/private", "x\nfrontend mine"), route("a", "good")
    configuration = configure(Traffic((LISTENER,), (bad, broader)), SETTINGS)
    private = configuration.pools[configuration.maps["prefixes.map"]["a|ingress/private/"]]
    assert private.target == FixedResponse(503)


def test_quoting() -> None:
    assert quoted("it's") == "'it'\\''s'"
    assert literal("%[env(PATH)]") == "'%%[env(PATH)]'"
    for text in ("a)b", "", "a b"):
        with pytest.raises(InvalidConfigValue):
            token(text)


def test_timeouts_are_capped_at_haproxy_maximum() -> None:
    assert [milliseconds(seconds) for seconds in (0.0001, 5, 1e300, float("inf"))] == [
        "1ms",
        "5000ms",
        "2147483000ms",
        "2147483000ms",
    ]


def test_a_port_without_a_certificate_is_not_opened() -> None:
    secure = Listener("https", 443, Protocol.HTTPS, "ingress")
    configuration = configure(Traffic((LISTENER, secure), (route("a"),)), SETTINGS)
    assert [line.text for line in configuration.head if line.text.startswith("frontend")] == ["frontend port-80"]
