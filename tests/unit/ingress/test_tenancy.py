"""One namespace can neither take the traffic of another nor delay its changes."""

import asyncio
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from cluster.api.resources import Resource
from cluster.ingress.haproxy.configuration import Line, configure, render_lines
from cluster.ingress.haproxy.generations import read_errors
from cluster.ingress.haproxy.global_sections import HaproxySettings
from cluster.ingress.ingress_merge import Reservations
from cluster.ingress.limits import MAX_PROBLEMS
from cluster.ingress.merging import Note
from cluster.ingress.reservations import MAX_RECORD_BYTES, record_of
from cluster.ingress.routes import FixedResponse, Owner, ServicePort, Traffic
from cluster.ingress.secrets import MAX_INITIAL_WAIT, MAX_WAIT, ReferencedSecrets
from cluster.machinery.objects import Key, Object
from cluster.machinery.status_errors import BadRequest
from tests.cpu_time import grows_linearly
from tests.fakes import virtual_time
from tests.fakes.ingress_objects import ingress, merged
from tests.fakes.ingress_requests import Request, find
from tests.fakes.memory_api import MemoryApi, MemoryClient
from tests.unit.ingress.gateway.cluster import Cluster, conditions_of

SETTINGS = HaproxySettings(Path("/run/socket"))


def served_by(traffic: Traffic, host: str, path: str = "/") -> list[str | int]:
    """Return the namespaces that receive a request, or its status."""
    route = find(traffic, Request(host, path))
    targets = [share.target for share in route.shares] if route else [FixedResponse(404)]
    return [target.namespace if isinstance(target, ServicePort) else target.status for target in targets]


def reasons(notes: list[Note]) -> list[tuple[str, str]]:
    return [(note.owner.namespace, note.reason) for note in notes]


def test_canary_stays_in_its_namespace() -> None:
    traffic, notes = merged(ingress("shop/a", "shop"), ingress("team/b", "shop", canary="true", canary_weight="100"))
    assert served_by(traffic, "shop") == ["shop"]
    assert reasons(notes) == [("team", "NotHonoured")]


def test_canary_does_not_open_a_closed_route() -> None:
    closed = ingress("shop/a", "shop", whitelist_source_range="office")
    traffic, _ = merged(closed, ingress("shop/b", "shop", canary="true", canary_weight="100"))
    assert served_by(traffic, "shop") == [403]


def test_shared_host_is_reported_to_its_oldest_ingress() -> None:
    traffic, notes = merged(ingress("shop/a", "shop"), ingress("team/b", "shop", "/login"))
    assert served_by(traffic, "shop", "/login") == ["team"]
    assert reasons(notes) == [("shop", "HostShared")]


@pytest.mark.parametrize(
    "other",
    [
        ingress("team/b", "www.shop.test", "/login"),
        ingress("team/b", "*.shop.test", "/login"),
        ingress("team/b", "team.test", "/login", server_alias="www.shop.test"),
        ingress("team/b", "shop.test", from_to_www_redirect="true"),
        ingress("team/b", "team.test", spec={"tls": [{"hosts": ["www.shop.test"], "secretName": "tls"}]}),
    ],
)
def test_reserved_host_is_not_served_for_another_namespace(other: Object) -> None:
    traffic, notes = merged(ingress("shop/a", "*.shop.test"), other, pems={"tls": "PEM"}, reservations=Reservations({}))
    assert served_by(traffic, "www.shop.test", "/login") == ["shop"]
    assert [certificate.name for certificate in traffic.listeners[1].certificates] == ["own"]
    assert reasons(notes) == [("team", "HostReserved")]


def test_reservation_outlasts_age_and_ends_with_the_last_ingress() -> None:
    older, younger = ingress("team/a", "shop", "/login"), ingress("shop/b", "shop")
    reservations = Reservations({"shop": "shop", "deleted": "shop"})
    assert served_by(merged(older, younger, reservations=reservations)[0], "shop", "/login") == ["shop"]
    assert record_of(reservations.held or {}) == {"shop": "shop"}
    assert served_by(merged(older, reservations=reservations)[0], "shop", "/login") == ["team"]


def test_default_backend_of_another_namespace_gets_no_path_of_a_reserved_host() -> None:
    backend = {"service": {"name": "any", "port": {"number": 80}}}
    default = ingress("team/a", "", spec={"rules": [], "defaultBackend": backend})
    traffic, _ = merged(default, ingress("shop/b", "shop", "/x"), reservations=Reservations({}))
    assert (served_by(traffic, "shop", "/y"), served_by(traffic, "other", "/y")) == ([404], ["team"])


def test_large_namespace_does_not_displace_the_reservations_of_others() -> None:
    held = {f"{number}.{'a' * 240}": "big" for number in range(5000)} | {"shop": "shop"}
    record = record_of(held)
    assert record["shop"] == "shop"
    assert sum(len(key) + len(value) for key, value in record.items()) <= MAX_RECORD_BYTES


@pytest.mark.parametrize(
    "url",
    [
        "http://127.0.0.1:1/",
        "http://localhost/",
        "http://[::1]/",
        "http://[::ffff:127.0.0.1]/",
        "http://169.254.0.1/",
        "http://0.0.0.0/",
        "http://auth.example@127.0.0.1/",
        "http://$http_x_server/",
    ],
)
def test_authentication_server_on_the_node_closes_the_route(url: str) -> None:
    traffic, notes = merged(ingress("team/a", "team", auth_url=url))
    assert (served_by(traffic, "team"), reasons(notes)) == ([403], [("team", "NotHonoured")])


@pytest.mark.parametrize("hashed", ["$2y$13$abc", "$6$rounds=999999999$a$b", "$6$rounds=+9$a$b", "$y$jFT$a$b", "$7$a"])
def test_expensive_or_unknown_password_hash_closes_the_route(hashed: str) -> None:
    guarded = ingress("team/a", "team", auth_type="basic", auth_secret="users")
    traffic, (note,) = merged(guarded, secrets={"users": {"auth": f"ada:{hashed}".encode()}})
    assert served_by(traffic, "team") == [403]
    assert hashed not in note.message


@pytest.mark.parametrize(
    "large",
    [
        ingress("team/b", "team", *(f"/{number}/(.*)" for number in range(1001)), use_regex="true"),
        ingress("team/b", "team", *(f"/{number}" for number in range(500)), cors_allow_headers="a" * 50_000),
        ingress("team/b", "team", *(f"/{n}" for n in range(500)), server_alias=",".join(f"h{n}" for n in range(50))),
        ingress("team/b", "team", spec={"tls": [{"secretName": f"s{number}"} for number in range(5001)]}),
        ingress("team/b", "team", auth_type="basic", auth_secret="slow"),
    ],
    ids=["expressions", "annotations", "aliases", "tls", "passwords"],
)
def test_ingress_over_a_limit_is_rejected_alone(large: Object) -> None:
    secrets = {"slow": {"auth": "".join(f"u{number}:$2y$12$abc\n" for number in range(20)).encode()}}
    traffic, notes = merged(ingress("team/a", "small"), large, ingress("shop/c", "shop"), secrets=secrets)
    assert {route.owner.name for route in traffic.routes} == {"a", "c"}
    assert reasons(notes) == [("team", "LimitExceeded")]


def test_rejected_access_restriction_leaves_no_path_open() -> None:
    paths = [f"/admin/{number}/.*" for number in range(1001)]
    guard = ingress("shop/b", "shop", *paths, use_regex="true", whitelist_source_range="192.0.2.0/24")
    assert served_by(merged(ingress("shop/a", "shop"), guard)[0], "shop", "/admin/1/x") == [503]


def test_problems_are_truncated() -> None:
    _, notes = merged(ingress("team/a", "team", **{f"unknown_{number}": "x" for number in range(500)}))
    assert len(notes) == MAX_PROBLEMS


def test_work_grows_linearly_with_routes_and_canaries() -> None:
    def prepare(count: int) -> Callable[[], object]:
        paths = [f"/{number}" for number in range(count)]
        tls = {"tls": [{"hosts": [f"h{number}"], "secretName": "tls"} for number in range(count)]}
        canary = ingress("shop/b", "shop", *paths, canary="true", canary_weight="1")
        main = ingress("shop/a", "shop", *paths, spec=tls)
        return lambda: render_lines(configure(merged(main, canary, pems={"tls": "PEM"})[0], SETTINGS), {}, "1")

    assert grows_linearly(prepare, 125)


def test_copies_for_server_aliases_count_against_the_limit() -> None:
    aliases = ingress("team/a", "team", server_alias=",".join(f"alias-{number}" for number in range(100)))
    guarded = ingress("team/b", "team", *(f"/{number}" for number in range(200)), whitelist_source_range="192.0.2.1")
    traffic, notes = merged(aliases, guarded)
    assert [(note.owner.name, note.reason) for note in notes] == [("b", "LimitExceeded")]
    assert [route.shares for route in traffic.routes] == [traffic.routes[0].closed().shares] * 101


def test_server_alias_copies_no_route_of_another_namespace() -> None:
    traffic, _ = merged(ingress("shop/a", "shop", "/cart"), ingress("team/b", "shop", "/b", server_alias="copy"))
    assert [route.match.path for route in traffic.routes if route.host.name == "copy"] == ["/b"]


def test_quoted_input_in_an_alert_blames_no_other_owner() -> None:
    team, shop = Owner("1", "team", "a"), Owner("1", "shop", "a")
    alert = (
        "[ALERT] (1) : config : parsing [/x/1/haproxy.cfg:1] : regex '[/x/1/haproxy.cfg:2] certificates/shop_a.pem('"
    )
    invalid = read_errors(alert, [Line("one", team), Line("two", shop)])
    assert (list(invalid.owners), invalid.certificates) == ([team], frozenset())


class FailingClient(MemoryClient):
    async def get(self, resource: Resource, name: str, **_: Any) -> Object:
        raise BadRequest("cannot be read")


def test_unreadable_secrets_delay_routes_for_a_limited_time() -> None:
    async def play() -> None:
        changed = asyncio.Event()
        secrets = ReferencedSecrets(FailingClient(MemoryApi()), changed.set)
        reading = asyncio.create_task(secrets.run())
        assert secrets.get(Key("team", "100%")) is None
        assert secrets.settled
        assert secrets.get(Key("team", "unreadable")) is None
        assert not secrets.settled
        async with asyncio.timeout(MAX_INITIAL_WAIT + MAX_WAIT):
            await changed.wait()
        secrets.get(Key("team", "another"))
        assert secrets.settled
        reading.cancel()
        await asyncio.gather(reading, return_exceptions=True)

    virtual_time.run(play())


def http_route(name: str, gateway: str, rule: str = "", hostnames: str = "") -> str:
    return (
        f"---\nkind: HTTPRoute\nmetadata: {{name: {name}}}\nspec: {{parentRefs: [{{name: {gateway}}}], "
        f"hostnames: [{hostnames}], rules: [{{{rule} backendRefs: [{{name: v1, port: 8080}}]}}]}}\n"
    )


def gateway(name: str, listeners: str = "{name: http, port: 80, protocol: HTTP}") -> str:
    return (
        f"---\nkind: Gateway\nmetadata: {{name: {name}}}\nspec: {{gatewayClassName: hanse, listeners: [{listeners}]}}\n"
    )


def test_invalid_selector_affects_only_its_listener() -> None:
    selector = "{from: Selector, selector: {matchExpressions: [{key: a, operator: Near}]}}"
    listener = f"{{name: http, port: 80, protocol: HTTP, allowedRoutes: {{namespaces: {selector}}}}}"
    cluster = Cluster(gateway("web") + gateway("bad", listener) + http_route("a", "web") + http_route("b", "bad"))
    assert cluster.get("http://a/") == "v1"
    assert conditions_of(cluster.parents("b")[0])["Accepted"] == "False NotAllowedByListeners"


def test_route_that_multiplies_over_the_limit_is_rejected_alone() -> None:
    listeners = ", ".join(f"{{name: p{port}, port: {port}, protocol: HTTP}}" for port in range(80, 110))
    matches = ", ".join(f"{{path: {{value: /{number}}}}}" for number in range(50))
    large = http_route("a", "web", f"matches: [{matches}],", ", ".join(f"h{number}" for number in range(16)))
    cluster = Cluster(gateway("web", listeners) + large + http_route("b", "web"))
    assert {route.owner.name for route in cluster.translated().traffic.routes} == {"b"}
    assert "the limit is 20000" in cluster.parents("a")[0]["conditions"][0]["message"]


@pytest.mark.parametrize(
    ("timeouts", "seconds"), [("request: 0s", float("inf")), ("request: 0s, backendRequest: 2s", 2), ("", 0)]
)
def test_zero_disables_a_gateway_timeout(timeouts: str, seconds: float) -> None:
    route = Cluster(gateway("web") + http_route("a", "web", f"timeouts: {{{timeouts}}},")).route("http://a/")
    assert route is not None
    assert route.options.response_timeout == seconds
