"""Requests through a real HAProxy: path normalization, ingress-nginx annotations and isolation between namespaces."""

import asyncio
import random
import ssl
from collections.abc import AsyncIterator
from dataclasses import replace
from pathlib import Path
from typing import Any

import aiohttp
import pytest
from aiohttp import web

from cluster.ingress.haproxy import manager
from cluster.ingress.ingresses import read_host
from cluster.ingress.merging import services_of
from cluster.ingress.options import Options
from cluster.ingress.routes import (
    Endpoint,
    Host,
    Listener,
    Match,
    Owner,
    PathKind,
    Protocol,
    Route,
    ServicePort,
    Share,
    Traffic,
    in_order,
)
from cluster.machinery.objects import Object
from cluster.pki.authority import Authority, make_authority
from cluster.pki.issue import CertificateContent, Usage, issue_key_pair
from tests.fakes.generated_ingresses import generated_ingress
from tests.fakes.ingress_objects import ingress, merged
from tests.integration.ingress.conftest import IPV4, Front, Pod, pods, running_haproxy
from tests.integration.ingress.name_server import NameServer
from tests.integration.ingress.raw_requests import NOW, OWN, seen, send
from tests.ports import free_port
from tests.unit.ingress.gateway.cluster import Cluster


async def echo(request: web.BaseRequest) -> web.Response:
    await request.read()
    return web.Response(text=request.raw_path, headers={"Vary": "Accept-Encoding"})


async def serve(front: Front, pod: Pod, *ingresses: Object, **more: Any) -> list[str]:
    """Route all Ingresses to the Pod and return the names of those that HAProxy rejected."""
    pod.answer = echo
    traffic, _ = merged(*ingresses, own=OWN, **{"ports": (front.port, free_port()), **more})
    endpoints = dict.fromkeys(services_of([traffic]), (pod.endpoint,))
    applied = await front.manager.apply(replace(traffic, endpoints=endpoints))
    return sorted({refusal.owner.name for refusal in applied.refusals})


async def test_access_rules_apply_to_every_spelling_of_a_path(front: Front) -> None:
    guard = {"whitelist_source_range": "192.0.2.0/24"}
    async with pods("web") as (pod,):
        assert not await serve(
            front,
            pod,
            *(ingress(f"shop/all-{host}", host) for host in ("maps", "rules")),
            ingress("shop/maps", "maps", "/admin", "/a b", "/caf%C3%A9", "/x@y", **guard),
            ingress("shop/rules", "rules", "/admin(/.*)?$", use_regex="true", **guard),
            ingress("shop/any", ""),
        )
        spellings = (
            "admin", "admin/", "/admin/", "./admin/", "pub/../admin/", "%61dmin/", "pub/%2e%2E/admin", "../admin",
            "admin%2fx", "%2Fadmin", "pub//..//admin", "admin/.", "admin/x/..", "admin/%0a/x",
        )  # fmt: skip
        for host in ("maps", "rules", "maps.", "MAPS:80"):
            assert await seen(front, *(f"{host}/{path}" for path in spellings)) == [403] * len(spellings)
        assert await seen(front, "maps/a%20b/", "maps/caf%c3%a9", "maps/x%40y", "rules/ADMIN") == [403] * 4
        assert await seen(front, "maps/admin/x%2F..%2F..%2Fpub", "maps/%zz", "maps/a%00") == [400] * 3
        assert await seen(front, "maps/a//b%2fc%7e?q=%41%&r", "maps/admin/../pub?q=1", f"maps/{'a' * 8200}") == [
            "/a//b%2fc%7e?q=%41%&r",
            "/pub?q=1",
            414,
        ]


async def test_rewrites_and_redirects(front: Front) -> None:
    async with pods("web") as (pod,):
        assert not await serve(
            front,
            pod,
            ingress("shop/a", "regex", "/app/.*", rewrite_target="/"),
            ingress("shop/b", "case", "/app/(.*)", rewrite_target="/$1"),
            ingress("shop/c", "literal", "/app", "/", rewrite_target="/"),
            ingress("shop/d", "query", "/u/(.*)", rewrite_target="/user?id=$1"),
            ingress("shop/e", "files", "/files(.*)", rewrite_target="/static/$1"),
            ingress("shop/f", "moved", permanent_redirect="https://new.example$request_uri"),
            ingress(
                "shop/g",
                "parts",
                temporal_redirect="$scheme://${host}$uri$is_args$args#$arg_x",
                temporal_redirect_code="307",
            ),
            ingress("shop/h", "url", "/old/(.*)", rewrite_target="https://new.example/$1"),
            ingress("shop/i", "acme", "/", "/.well-known/acme-challenge/t", force_ssl_redirect="true"),
            ingress("shop/j", "main", "/x", server_alias="second"),
            ingress("shop/k", "slow", "/(a+)+$", use_regex="true"),
        )
        assert await seen(front, "regex/app/x", "case/APP/X?q", "case//app/./y", "query/u/7?a=b", "query/u/7") == [
            "/",
            "/X?q",
            "/y",
            "/user?id=7&a=b",
            "/user?id=7",
        ]
        assert await seen(front, "literal/APPle", "literal/other", "files/files../x") == ["/", "/other", 400]
        assert await seen(front, "acme/", "acme/.well-known/acme-challenge/t", "second/x", f"slow/{'a' * 60}!") == [
            308,
            "/.well-known/acme-challenge/t",
            "/x",
            404,
        ]
        redirects = [await send(front, url) for url in ("moved/a?b=1", "parts/a?b=1", "parts/a", "url/old/x?y")]
        assert [(redirect.status, redirect.headers["Location"]) for redirect in redirects] == [
            (301, "https://new.example/a?b=1"),
            (307, "http://parts/a?b=1#"),
            (307, "http://parts/a#"),
            (302, "https://new.example/x?y"),
        ]


async def test_cors_cookies_and_limits(front: Front) -> None:
    async def chunks(count: int) -> AsyncIterator[bytes]:
        for _ in range(count):
            yield b"x" * 10_000

    async with pods("web") as (pod,):
        assert not await serve(
            front,
            pod,
            ingress("shop/a", "public", enable_cors="true"),
            ingress("shop/b", "listed", enable_cors="true", cors_allow_origin="https://*.example.com"),
            ingress(
                "shop/c",
                "sticky",
                "/app",
                affinity="cookie",
                session_cookie_max_age="60",
                session_cookie_samesite="Lax",
            ),
            ingress("shop/d", "size", proxy_body_size="100k"),
            ingress("shop/e", "rate", limit_rpm="1", limit_burst_multiplier="3"),
            ingress("shop/f", "exempt", limit_rpm="1", limit_burst_multiplier="3", limit_whitelist="127.0.0.1"),
            ingress("shop/g", "login", auth_type="basic", auth_secret="users", auth_realm="100% staff"),
        )
        public = await send(front, "public/", Origin="https://other.example")
        assert public.headers["Access-Control-Allow-Origin"] == "*"
        listed = await send(front, "listed/", Origin="https://a.example.com")
        assert listed.headers["Access-Control-Allow-Origin"] == "https://a.example.com"
        assert listed.headers.getall("Vary") == ["Accept-Encoding", "Origin"]
        assert (
            "Access-Control-Allow-Origin"
            not in (await send(front, "listed/", Origin="https://a.b.example.com")).headers
        )
        cookie = (await send(front, "sticky/app")).headers["Set-Cookie"]
        assert cookie.endswith("; HttpOnly; SameSite=Lax; Max-Age=60; Path=/app")
        assert [(await send(front, "size/", "POST", chunks(count))).status for count in (10, 11, 1)] == [200, 413, 200]
        assert await seen(front, *["rate/"] * 6, *["exempt/"] * 6) == ["/"] * 4 + [503] * 2 + ["/"] * 6
        assert (await send(front, "login/")).headers["WWW-Authenticate"] == 'Basic realm="100% staff"'
        for password, status in (("wrong", 401), ("secret", 200), ("secret", 200), ("wrong", 401)):
            credentials = aiohttp.encode_basic_auth("ada@example.com", password)
            assert (await send(front, "login/", Authorization=credentials)).status == status


async def test_password_checks_have_a_budget_per_namespace(front: Front) -> None:
    """The slowest hash of the list sets the cost. Unknown users are charged too, but need no hashing."""
    secrets = {"users": {"auth": b"ada:$2y$12$abcdefghijklmnopqrstuu"}}
    logins = [ingress(f"{name}/a", name, auth_type="basic", auth_secret="users") for name in ("team", "shop")]
    async with pods("web") as (pod,):
        assert not await serve(front, pod, *logins, secrets=secrets)
        statuses = await asyncio.gather(*(front.get("team", login=("bob", str(number))) for number in range(40)))
        assert set(statuses) == {"401", "429"}
        assert await front.get("shop", login=("bob", "x")) == "401"


async def test_generated_ingresses_fail_alone(front: Front) -> None:
    generator = random.Random(3)
    others = [generated_ingress(generator, f"team/t{number}", f"t{number}.test") for number in range(60)]
    long_name = {
        "tls": [{"hosts": [f"{number}.{'a' * 60}.{'b' * 60}" for number in range(900)], "secretName": "s" * 253}]
    }
    others += [
        ingress("team/blame", "blame", f"/({''.join(f'[/haproxy.cfg:{n}]' for n in range(40, 200))}", use_regex="true"),
        ingress("team/long", "long", spec=long_name),
        ingress("team/open", "guarded"),
        ingress("team/typo", "guarded", "/admin/(", use_regex="true", whitelist_source_range="192.0.2.0/24"),
    ]
    async with pods("web") as (pod,):
        rejected = await serve(front, pod, ingress("shop/web", "shop.test"), *others, pems={"s" * 253: OWN})
        assert {"blame", "typo"} <= set(rejected)
        assert not {"web", "long", "open"} & set(rejected)
        assert await seen(front, "shop.test/login/", "guarded/admin/x", "guarded/x") == ["/login/", 503, "/x"]


async def test_error_without_a_line_number_is_traced_to_its_route(
    front: Front, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The check gets an extra error for one backend, as HAProxy reports errors that it finds after parsing."""
    generations = front.manager._generations
    check = generations._errors

    async def errors(path: Path) -> str:
        text = await asyncio.to_thread(path.read_text)
        return "[ALERT] (1) : config : invalid backend" if "backend team_b_" in text else await check(path)

    monkeypatch.setattr(generations, "_errors", errors)
    async with pods("web") as (pod,):
        assert await serve(front, pod, ingress("shop/a", "a"), ingress("team/b", "b"), ingress("shop/c", "c")) == ["b"]
        assert await seen(front, "a/", "b/", "c/") == ["/", 503, "/"]


async def test_authentication_server_is_checked_after_its_name_is_resolved(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    transport, _ = await asyncio.get_running_loop().create_datagram_endpoint(NameServer, local_addr=(IPV4, 0))
    settings = {"name_server": IPV4, "name_server_port": transport.get_extra_info("sockname")[1]}
    try:
        async with (
            running_haproxy(tmp_path, monkeypatch, forbidden_destinations=(IPV4,), **settings) as front,
            pods("web", "forbidden") as (pod, forbidden),
            pods("auth", address="127.0.0.2") as (auth,),
        ):
            assert not await serve(
                front,
                pod,
                ingress("shop/a", "allowed", auth_url=f"http://2.test:{auth.port}/auth"),
                ingress("team/a", "named", auth_url=f"http://1.test:{forbidden.port}/"),
                ingress("team/b", "1.test", auth_url=f"http://$host:{forbidden.port}/"),
            )
            assert await seen(front, "allowed/x", "named/", "1.test/") == ["/x", 403, 403]
            assert ([request.host for request in auth.requests], forbidden.requests) == ([f"2.test:{auth.port}"], [])
            auth.handler = lambda _: web.Response(status=401, headers={"Status": "200", "WWW-Authenticate": "Bearer"})
            denied = await send(front, "allowed/")
            assert (denied.status, denied.headers["WWW-Authenticate"]) == (401, "Bearer")
    finally:
        transport.close()


async def test_client_certificate_of_another_namespaces_ca_is_not_accepted(front: Front, tmp_path: Path) -> None:
    shop, team = (make_authority(name, now=NOW) for name in ("shop", "team"))
    secrets = {"shop": {"ca.crt": shop.certificate_pem}, "team": {"ca.crt": team.certificate_pem}}
    port = free_port()

    def tls(host: str) -> Object:
        return {"tls": [{"hosts": [host], "secretName": "tls"}]}

    async def status(host: str, path: str, authority: Authority) -> int:
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
        person = issue_key_pair(authority, CertificateContent("ada", usages=(Usage.CLIENT,)), now=NOW)
        (tmp_path / "ada").write_bytes(person.certificate_pem + person.key_pem)
        context.load_cert_chain(tmp_path / "ada")
        url = f"https://{IPV4}:{port}{path}"
        async with front.session.get(url, headers={"Host": host}, ssl=context, server_hostname=host) as response:
            return response.status

    async with pods("web") as (pod,):
        assert not await serve(
            front,
            pod,
            ingress("shop/a", "*.shop.test", spec=tls("*.shop.test"), auth_tls_secret="shop"),
            ingress("shop/b", "*.shop.test", "/b"),
            ingress("team/c", "team.test", spec=tls("x.shop.test"), auth_tls_secret="team"),
            secrets=secrets,
            pems={"tls": OWN},
            ports=(front.port, port),
        )
        assert await status("y.shop.test", "/", shop) == 200
        assert [await status("x.shop.test", path, team) for path in ("/", "/b")] == [400, 400]


async def test_gateway_routes_fall_through_to_less_specific_hosts(front: Front) -> None:
    objects = "kind: Gateway\nmetadata: {name: web, namespace: ingress}\nspec: {gatewayClassName: hanse, listeners: "
    objects += "[{name: http, port: 80, protocol: HTTP, allowedRoutes: {namespaces: {from: All}}}]}\n"
    for name, hostnames, match in (
        ("v1", "a.example.com", "{path: {value: /one}}"),
        ("v2", "'*.example.com'", "{path: {value: /two}, method: GET}, {path: {value: /one/more}}"),
        ("v3", "", "{path: {value: /}}"),
    ):
        objects += (
            f"---\nkind: HTTPRoute\nmetadata: {{name: {name}}}\n"
            f"spec: {{parentRefs: [{{name: web, namespace: ingress}}], hostnames: [{hostnames}], "
            f"rules: [{{matches: [{match}], backendRefs: [{{name: {name}, port: 8080}}]}}]}}\n"
        )
    traffic = Cluster(objects).translated().traffic
    # This path spells the name of the Gateway listener's table.
    other = ServicePort("team", "other", "8080")
    intruder = Route(
        "ingress", Owner("0", "team", "other"), Host("a.example.com"), Match("/web/http/two"), (Share(other),)
    )
    async with pods("v1", "v2", "v3", "other") as running:
        endpoints = {
            target: (pod.endpoint,)
            for pod in running
            for target in (*services_of([traffic]), other)
            if target.service == pod.name
        }
        listeners = (replace(traffic.listeners[0], port=front.port),)
        assert not (await front.manager.apply(Traffic(listeners, (intruder, *traffic.routes), {}, endpoints))).refusals
        urls = ("a.example.com/one/more", "a.example.com/two", "a.example.com/x", "b.example.com/two", "b.test/two")
        assert [str(text).partition(" ")[0] for text in await seen(front, *urls)] == ["v1", "v2", "v3", "v2", "v3"]


@pytest.mark.parametrize("seed", [1, 2])
async def test_runtime_updates_behave_like_a_fresh_start(
    front: Front, tmp_path_factory: pytest.TempPathFactory, monkeypatch: pytest.MonkeyPatch, seed: int
) -> None:
    """One HAProxy gets random changes at runtime. A second one is reloaded with the same state and must agree."""
    monkeypatch.setattr(manager, "MIN_RELOAD_INTERVAL", 0)
    generator = random.Random(seed)
    kinds = {"plain": Options(), "sticky": Options(cookie="route"), "hashed": Options(hash_by="$request_uri")}
    services = {name: ServicePort("shop", name, "80") for name in kinds}
    hosts, paths = ("a.test", "b.test", "*.test"), ("/", "/x", "/x/y", "/X")

    def route(name: str, host: str, match: Match) -> Route:
        owner = Owner(name, "shop", name)
        return Route("ingress", owner, read_host(host), match, (Share(services[name]),), options=kinds[name])

    def random_routes() -> tuple[Route, ...]:
        matches = [Match(path, kind) for path in paths for kind in (PathKind.PREFIX, PathKind.EXACT)]
        drawn = [
            route(generator.choice(list(kinds)), generator.choice(hosts), generator.choice(matches)) for _ in range(6)
        ]
        return (*(route(name, f"0{name}", Match()) for name in kinds), *in_order(drawn))  # no change of backends

    async def observed(haproxy: Front, cookies: dict[str, str]) -> list[object]:
        results: list[object] = []
        for url in (f"{host}{path}" for host in ("a.test", "c.test") for path in (*paths, "/z", "/x/z", "/x/y/z")):
            response = await send(haproxy, url)  # the Pods of a Service have its name
            results.append((url, response.status, response.text.partition("-")[0]))
        results += await seen(haproxy, *(f"0hashed/{number}" for number in range(8)))
        for pod, cookie in sorted(cookies.items()):
            response = await send(haproxy, "0sticky/", Cookie=cookie)
            assert (response.text.partition(" ")[0], response.headers.get("Set-Cookie")) == (pod, None)
        return results

    async with (
        pods(*(f"{name}-{number}" for name in kinds for number in range(4))) as running,
        running_haproxy(tmp_path_factory.mktemp("fresh"), monkeypatch) as fresh,
    ):

        def random_pods(name: str) -> tuple[Endpoint, ...]:
            own = [pod.endpoint for pod in running if pod.name.startswith(name)]
            return tuple(sorted(generator.sample(own, generator.randint(0, 3))))

        routes, endpoints = random_routes(), dict.fromkeys(services.values(), tuple[Endpoint, ...]())
        await front.manager.apply(Traffic((front.listener,), routes, {}, endpoints))
        reloads = front.manager.reloads
        for step in range(3):
            for _ in range(6):
                name = generator.choice(list(kinds))
                endpoints[services[name]] = random_pods(name)
                if generator.random() < 0.5:
                    await front.manager.set_endpoints(services[name], endpoints[services[name]])
                else:
                    routes = random_routes()
                    await front.manager.apply(Traffic((front.listener,), routes, {}, endpoints))
            unused = Listener("unused", free_port(), Protocol.HTTP, "unused")  # a new port forces a reload
            await fresh.manager.apply(Traffic((fresh.listener, unused), routes, {}, endpoints))
            assert fresh.manager.reloads == step + 1
            cookies: dict[str, str] = {}
            while len(cookies) < len(endpoints[services["sticky"]]):
                response = await send(fresh, "0sticky/")
                cookies[response.text.partition(" ")[0]] = response.headers["Set-Cookie"].partition(";")[0]
            assert await observed(front, cookies) == await observed(fresh, cookies)
        assert front.manager.reloads == reloads
