import asyncio
import datetime as dt
import json
import os
import re
import signal
import ssl
from dataclasses import replace
from pathlib import Path

import aiohttp
import pytest
from aiohttp import web

from cluster.cli_support.grafana.render import dashboard
from cluster.ingress.haproxy.manager import MIN_RELOAD_INTERVAL
from cluster.ingress.haproxy.runtime import RuntimeRefused, RuntimeSocket
from cluster.ingress.ingress_merge import merge_ingresses
from cluster.ingress.ingresses import read_ingress
from cluster.ingress.options import Cors, ExternalAuth, Options
from cluster.ingress.routes import (
    Certificate,
    Endpoint,
    Host,
    Labels,
    Match,
    Mirror,
    Owner,
    PathKind,
    Route,
    ServicePort,
    Share,
    Traffic,
    in_order,
)
from cluster.ingress.service import fallback_certificate
from cluster.kubelet.server import service_metrics
from cluster.pki.authority import Authority, make_authority
from cluster.pki.issue import CertificateContent, Usage, issue_key_pair
from cluster.settings import INGRESS_METRICS_PORT
from tests.integration.ingress.conftest import Front, pods
from tests.ports import free_port
from tests.waiting import TIMEOUT, until

NOW = dt.datetime.now(dt.UTC)
ADA = b"ada:$6$ab$2lDVylRMp48hlYZZFOCx/xnhJEsGPynJ17rt2um9Gb8wX6ygI4uDxg3Bg43pp/Hv397hwWfT8mciHws9eE4sR/\n"
"""The password is `secret`."""

API, PAGE = ServicePort("shop", "api", "80"), ServicePort("shop", "page", "80")


def route(service: ServicePort, host: Host, path: str, kind: PathKind = PathKind.PREFIX) -> Route:
    return Route("ingress", Owner("1", "shop", service.service), host, Match(path, kind), (Share(service),))


async def test_routes_and_endpoints_change_without_reload(front: Front) -> None:
    async with pods("one", "two", "three") as (one, two, three):
        shop = Host("shop.example.com")
        routes = [route(PAGE, shop, "/"), route(API, shop, "/api"), route(API, Host("example.com", Labels.ONE), "/x")]
        endpoints: dict[ServicePort, tuple[Endpoint, ...]] = {PAGE: (one.endpoint,), API: (two.endpoint,)}
        assert not (await front.manager.apply(Traffic((front.listener,), in_order(routes), {}, endpoints))).refusals
        assert await front.get("Shop.example.com:80", "/apis") == "one Shop.example.com:80 /apis"
        assert await front.get("shop.example.com", "/api/") == "two shop.example.com /api/"
        assert await front.get("other.example.com", "/x/y") == "two other.example.com /x/y"
        assert await front.get("other.example.com", "/") == "404"
        assert await front.get("a.b.example.com", "/x") == "404"

        await front.manager.set_endpoints(API, (three.endpoint,))
        assert await front.get("shop.example.com", "/api/") == "three shop.example.com /api/"
        await front.manager.set_endpoints(API, ())
        assert await front.get("shop.example.com", "/api/") == "503"
        endpoints[API] = (two.endpoint,)
        routes[1] = route(API, shop, "/v2", PathKind.EXACT)
        before = front.manager.reloads
        await front.manager.apply(Traffic((front.listener,), in_order(routes), {}, endpoints))
        assert await front.get("shop.example.com", "/api") == "one shop.example.com /api"
        assert await front.get("shop.example.com", "/v2") == "two shop.example.com /v2"
        assert front.manager.reloads == before


def leading_to_api(front: Front, timeout: int, pod: Endpoint, address: Endpoint | None = None) -> Traffic:
    """Return traffic to the API Service. Changing the timeout forces a reload."""
    only = replace(route(API, Host("shop"), "/"), options=Options(response_timeout=timeout))
    return Traffic((front.listener,), (only,), {}, {API: (pod,)}, {API: address} if address else {})


async def reloaded(front: Front, traffic: Traffic) -> None:
    if (await front.manager.apply(traffic)).retry_after:
        await asyncio.sleep(MIN_RELOAD_INTERVAL)
        assert not (await front.manager.apply(traffic)).retry_after


async def test_endpoints_do_not_wait_for_a_reload(front: Front, tmp_path: Path) -> None:
    async with pods("old", "new") as (old, new):
        await reloaded(front, leading_to_api(front, 10, old.endpoint))
        master, before = int((tmp_path / "pid").read_text()), front.manager.reloads
        os.kill(master, signal.SIGSTOP)  # the worker keeps serving while the reload is blocked
        try:
            reload = asyncio.create_task(reloaded(front, leading_to_api(front, 20, old.endpoint)))
            await until(lambda: front.manager.reloads > before)
            await front.manager.set_endpoints(API, (new.endpoint,))
            front.manager.save()
            assert await front.get("shop", Connection="close") == "new shop /"
            assert not reload.done()
        finally:
            os.kill(master, signal.SIGCONT)
        await reload
        assert await front.get("shop", Connection="close") == "new shop /"
        assert not front.manager.needs_reload
        for_the_next_start = (tmp_path / "files/haproxy.cfg").read_text()
        assert f":{new.port}" in for_the_next_start
        assert f":{old.port}" not in for_the_next_start


async def test_commands_reach_only_the_selected_worker(front: Front, tmp_path: Path) -> None:
    async with pods("one") as (pod,):
        await reloaded(front, leading_to_api(front, 10, pod.endpoint))
        socket = RuntimeSocket(tmp_path / "socket")
        number = max(int(folder.name) for folder in (tmp_path / "files").glob("[0-9]*"))

        async def servers(generation: int, seconds: float) -> str:
            async with socket.worker(f"generation-{generation}", seconds) as worker:
                return await worker.query("show servers state")

        with pytest.raises(RuntimeRefused, match="no worker of"):
            await servers(number + 1, 0)
        waiting = asyncio.create_task(servers(number + 1, TIMEOUT))
        await reloaded(front, leading_to_api(front, 20, Endpoint(pod.address, 1)))
        assert f"{pod.address}:1 " in await waiting


async def test_keep_alive_connection_survives_reload_and_pod_replacement(front: Front, tmp_path: Path) -> None:
    def workers_left() -> int:
        return (tmp_path / "log").read_text().count("Proxy nowhere stopped")

    async with pods("new", "service") as (new, service):
        async with pods("old") as (old,):
            await reloaded(front, leading_to_api(front, 10, old.endpoint, service.endpoint))
            await until(lambda: workers_left() >= 1)
            assert await front.get("shop") == "old shop /"
            await reloaded(front, leading_to_api(front, 20, old.endpoint, service.endpoint))
            await until(lambda: workers_left() >= 2)
            await front.manager.set_endpoints(API, (new.endpoint,))
        assert await front.get("shop") == "service shop /"
        assert {await front.get("shop") for _ in range(20)} == {"new shop /"}
        await front.manager.set_endpoints(API, ())
        assert await front.get("shop") == "503"


async def test_rejected_route_does_not_fall_through_to_broader_route(front: Front) -> None:
    async with pods("one") as (pod,):
        shop = Host("shop.example.com")
        private = replace(route(API, shop, "/private"), options=Options(max_body_bytes=10**30))  # too large for HAProxy
        routes = in_order([route(PAGE, shop, "/"), private])
        endpoints = {PAGE: (pod.endpoint,), API: (pod.endpoint,)}
        applied = await front.manager.apply(Traffic((front.listener,), routes, {}, endpoints))
        assert [rejection.owner.name for rejection in applied.refusals] == ["api"]
        assert (await front.get("shop.example.com", "/")).startswith("one")
        assert await front.get("shop.example.com", "/private") == "503"


async def test_haproxy_exports_metrics_for_ingress_dashboard(front: Front) -> None:
    async with pods("one") as (pod,):
        shown = in_order([route(PAGE, Host("shop.example.com"), "/")])
        await front.manager.apply(Traffic((front.listener,), shown, {}, {PAGE: (pod.endpoint,)}))
        assert (await front.get("shop.example.com")).startswith("one")
        page = service_metrics.PAGES["ingress"].replace(str(INGRESS_METRICS_PORT), str(front.metrics_port))
        reported = await service_metrics.metrics_of(page)
    requests = json.dumps(dashboard("ingress"))
    assert set(re.findall(r"haproxy_\w+", requests)) <= set(re.findall(r"^haproxy_\w+", reported, re.MULTILINE))
    assert "haproxy_server_" not in reported


async def test_annotations_take_effect(front: Front) -> None:
    """HAProxy accepts every generated directive, and one that it rejects does not affect other Ingresses."""
    async with pods("one", "two") as (one, two):
        requests = {
            "api": {"rewrite-target": "/$2", "proxy-body-size": "1k", "enable-cors": "true", "limit-rps": "100"},
            "private": {"auth-type": "basic", "auth-secret": "users", "affinity": "cookie"},
            "office": {
                "whitelist-source-range": "192.0.2.0/24, ::/0",
                "proxy-read-timeout": "5",
                "limit-connections": "9",
            },
            "listed": {"whitelist-source-range": ",".join([f"10.{part}.0.0/16" for part in range(99)] + ["127.0.0.1"])},
            "moved": {"permanent-redirect": "https://example.com/50%"},
            "spoils": {"backend-protocol": "GRPC", "rewrite-target": "/$1"},
        }
        paths = {"api": "/v1(/|$)(.*)", "spoils": "/(unclosed"}
        read = []
        for name, annotations in requests.items():
            backend = {"service": {"name": "web", "port": {"number": 80}}}
            rule = {"path": paths.get(name, "/"), "pathType": "ImplementationSpecific", "backend": backend}
            ingress = {
                "metadata": {
                    "namespace": "shop",
                    "name": name,
                    "annotations": {f"nginx.ingress.kubernetes.io/{key}": value for key, value in annotations.items()},
                },
                "spec": {"rules": [{"host": f"{name}.example.com", "http": {"paths": [rule]}}]},
            }
            read.append(read_ingress(ingress, lambda _: {"auth": ADA}))
        merged, notes = merge_ingresses(
            read, lambda _: "", Certificate("own", fallback_certificate(NOW)), (front.port, free_port())
        )
        assert notes == []
        web = ServicePort("shop", "web", "80")
        applied = await front.manager.apply(replace(merged, endpoints={web: (one.endpoint, two.endpoint)}))
        assert [rejection.owner.name for rejection in applied.refusals] == ["spoils"]
        assert (await front.get("api.example.com", "/v1/a/b")).endswith("api.example.com /a/b")
        assert await front.get("private.example.com") == "401"
        assert (await front.get("private.example.com", login=("ada", "secret"))).endswith("private.example.com /")
        assert await front.get("office.example.com") == "403"
        assert (await front.get("listed.example.com")).endswith("listed.example.com /")
        assert await front.get("moved.example.com") == "301"
        assert await front.get("spoils.example.com") == "404"

        renewed, before = fallback_certificate(NOW), front.manager.reloads
        http, https = merged.listeners
        listeners = (http, replace(https, certificates=(Certificate("own", renewed),)))
        await front.manager.apply(replace(merged, listeners=listeners, endpoints={web: (one.endpoint,)}))
        shown = await asyncio.to_thread(ssl.get_server_certificate, ("127.0.0.1", https.port))
        assert renewed.startswith(shown.strip())
        assert front.manager.reloads == before


async def test_external_authentication(front: Front) -> None:
    def handler(request: web.BaseRequest) -> web.Response:
        if request.headers.get("Cookie") != "known":
            return web.Response(status=401)
        return web.Response(status=202, headers={"X-Auth-User": "ada"})

    async with pods("shop", "auth") as (shop, auth):
        auth.handler = handler
        external_auth = ExternalAuth(
            f"http://127.0.0.1:{auth.port}/auth?at=$host", "https://login.example.com", ("X-Auth-User",)
        )
        guarded = replace(route(PAGE, Host("shop.example.com"), "/"), options=Options(external_auth=external_auth))
        traffic = Traffic((front.listener,), (guarded,), endpoints={PAGE: (shop.endpoint,)})
        assert (await front.manager.apply(traffic)).refusals == ()
        assert await front.get("shop.example.com", "/a", **{"X-Auth-User": "root"}) == "302"
        assert shop.requests == []
        assert (await front.get("shop.example.com", "/a", Cookie="known")).startswith("shop")
        assert shop.requests[0].headers.getall("X-Auth-User") == ["ada"]
        assert auth.requests[1].path_qs == "/auth?at=shop.example.com"
        assert auth.requests[1].headers["X-Original-URL"] == "http://shop.example.com/a"
        auth.handler = lambda _: web.Response(status=500)
        assert await front.get("shop.example.com", "/a", Cookie="known") == "403"


async def test_requests_are_mirrored_to_another_service(front: Front) -> None:
    async with pods("page", "copies") as (page, copies):
        mirrored = replace(route(PAGE, Host("shop.example.com"), "/"), filters=(Mirror(API), Mirror(API, 0, 100)))
        endpoints = {PAGE: (page.endpoint,), API: (copies.endpoint,)}
        assert (await front.manager.apply(Traffic((front.listener,), (mirrored,), endpoints=endpoints))).refusals == ()
        bodies: list[str] = []
        copied, over = asyncio.Event(), asyncio.Event()

        async def read(request: web.BaseRequest) -> web.Response:
            bodies.append(f"{request.method} {request.host} {request.path_qs} {await request.text()}")
            copied.set()
            await over.wait()  # the client's response does not wait for this
            return web.Response()

        copies.answer = read
        url = f"http://127.0.0.1:{front.port}/a?b=c"
        async with front.session.post(url, headers={"Host": "shop.example.com"}, data="42 teapots") as response:
            assert (await response.text()).startswith("page")
        async with asyncio.timeout(TIMEOUT):
            await copied.wait()
        over.set()
        assert bodies == ["POST shop.example.com /a?b=c 42 teapots"]
        assert "x-hanse-mirror" not in page.requests[0].headers


async def test_cors(front: Front) -> None:
    allowed = Cors(("https://*.example.com", "https://shop.test:443"), "*", "*", credentials=True, max_age=5)
    async with pods("page") as (page,):
        shared = replace(route(PAGE, Host("shop.example.com"), "/"), options=Options(cors=allowed))
        traffic = Traffic((front.listener,), (shared,), endpoints={PAGE: (page.endpoint,)})
        assert (await front.manager.apply(traffic)).refusals == ()

        async def answer(method: str, **headers: str) -> dict[str, str]:
            url, request_headers = f"http://127.0.0.1:{front.port}/", {"Host": "shop.example.com"}
            request_headers |= {name.replace("_", "-"): value for name, value in headers.items()}
            async with front.session.request(method, url, headers=request_headers) as response:
                prefix = "Access-Control-"
                return {k.removeprefix(prefix): v for k, v in response.headers.items() if k.startswith(prefix)}

        requests = {"Access_Control_Request_Method": "PATCH", "Access_Control_Request_Headers": "x-a, x-b"}
        assert await answer("OPTIONS", Origin="https://a.b.example.com", **requests) == {
            "Allow-Origin": "https://a.b.example.com",
            "Allow-Credentials": "true",
            "Allow-Methods": "PATCH",
            "Allow-Headers": "x-a, x-b",
            "Max-Age": "5",
        }
        for stranger in ("http://a.example.com", "https://example.com", "https://a.example.com:8443", "https://x.test"):
            assert await answer("OPTIONS", Origin=stranger, **requests) == {}
        assert page.requests == []
        assert (await answer("GET", Origin="https://shop.test"))["Allow-Origin"] == "https://shop.test"


async def test_client_certificate_authentication(front: Front, tmp_path: Path) -> None:
    """A trusted client certificate is required only for the host that enables it, not for others on the port."""
    shop, stranger = (make_authority(name, now=NOW) for name in ("shop", "stranger"))
    names = ("staff.example.com", "shop.example.com")
    server = issue_key_pair(shop, CertificateContent("server", dns_names=names, usages=(Usage.SERVER,)), now=NOW)
    pem = (server.certificate_pem + server.key_pem).decode()
    backend = {"service": {"name": "web", "port": {"number": 80}}}
    read = []
    for host in names:
        requests = {"nginx.ingress.kubernetes.io/auth-tls-secret": "shop/ca"} if host.startswith("staff") else {}
        rule = {"host": host, "http": {"paths": [{"path": "/", "pathType": "Prefix", "backend": backend}]}}
        spec = {"tls": [{"hosts": [host], "secretName": "tls"}], "rules": [rule]}
        metadata = {"namespace": "shop", "name": host, "annotations": requests}
        read.append(read_ingress({"metadata": metadata, "spec": spec}, lambda _: {"ca.crt": shop.certificate_pem}))
    own, port = Certificate("own", fallback_certificate(NOW)), free_port()
    merged, notes = merge_ingresses(read, lambda _: pem, own, (front.port, port))
    assert notes == []

    def context(authority: Authority | None) -> ssl.SSLContext:
        trusted = ssl.create_default_context(cadata=shop.certificate_pem.decode())
        if authority:
            person = issue_key_pair(authority, CertificateContent("ada", usages=(Usage.CLIENT,)), now=NOW)
            (tmp_path / "ada").write_bytes(person.certificate_pem + person.key_pem)
            trusted.load_cert_chain(tmp_path / "ada")
        return trusted

    async def query(host: str, authority: Authority | None = None, *, name: str = "") -> str:
        url = f"https://127.0.0.1:{port}/"
        connector = aiohttp.TCPConnector(ssl=context(authority))
        async with aiohttp.ClientSession(connector=connector, headers={"Host": host}) as session:
            try:
                async with session.get(url, server_hostname=name or host) as response:
                    return str(response.status)
            except aiohttp.ClientError:
                return "refused"

    async with pods("web") as (web,):
        endpoints = {ServicePort("shop", "web", "80"): (web.endpoint,)}
        assert (await front.manager.apply(replace(merged, endpoints=endpoints))).refusals == ()
        staff, others = names
        assert await query(others) == "200"
        assert await query(staff) == "400"
        assert await query(staff, stranger) == "refused"
        assert await query(staff, shop, name=others) == "421"
        assert await query(staff, shop) == "200"
        assert web.requests[-1].headers["SSL-Client-Subject-DN"] == "CN=ada"
        assert "SSL-Client-Verify" not in web.requests[0].headers
