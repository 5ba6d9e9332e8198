"""
Every annotation in the user guide of ingress-nginx 1.15 either has its documented effect or produces an Event.

The effects are observed through one real HAProxy, with a host for each case.
"""

import asyncio
import contextlib
import json
import re
import ssl
from collections.abc import AsyncIterator, Mapping
from dataclasses import dataclass, field, replace
from pathlib import Path

import aiohttp
import pytest
from aiohttp import web

from cluster.ingress.annotations import NGINX, PARSERS, read_annotations
from cluster.ingress.merging import services_of
from cluster.ingress.nginx import catalog
from cluster.ingress.options import Options
from cluster.ingress.routes import Endpoint
from cluster.machinery.objects import Object
from cluster.pki.authority import make_authority
from tests.fakes.ingress_objects import ADA, SECRETS, ingress, merged
from tests.integration.ingress.conftest import IPV4, Front, pods, running_haproxy
from tests.integration.ingress.name_server import NameServer
from tests.integration.ingress.raw_requests import NOW, OWN, send
from tests.ports import free_port

LOGIN = {"Authorization": aiohttp.encode_basic_auth("ada@example.com", "secret")}
BASIC = {"auth-type": "basic", "auth-secret": "users"}
AUTH = {"auth-url": "http://AUTH/auth"}
COOKIE = {"affinity": "cookie"}
CORS = {"enable-cors": "true"}
TLS = {"tls": [{"secretName": "tls"}]}
DATA = {
    **SECRETS,
    "map": {"ada@example.com": ADA.encode()},
    "ca": {"ca.crt": make_authority("clients", now=NOW).certificate_pem},
}


@dataclass(frozen=True)
class Case:
    """`expected` has patterns for `status`, response headers, and `pod.*`: what the Pod is and what it received."""

    annotations: Mapping[str, str]
    expected: Mapping[str, str]
    url: str = "HOST/"
    headers: Mapping[str, str] = field(default_factory=dict)
    method: str = "GET"
    body: bytes | None = None
    path: str = "/"
    spec: Object | None = None
    earlier_requests: int = 0
    other: tuple[str, Mapping[str, str]] | None = None
    """The path and the annotations of a second Ingress for the host."""


def canary(annotations: Mapping[str, str], pod: str, **more) -> Case:
    return Case({}, {"pod.name": pod}, other=("/", {"canary": "true", **annotations}), **more)


def cookie(name: str, value: str, attribute: str) -> Case:
    return Case({**COOKIE, f"session-cookie-{name}": value}, {"set-cookie": f".*; {attribute}(;.*)?"})


def cors(name: str, value: str, origin: str = "https://a.test", sent: str | None = None) -> Case:
    expected = {f"access-control-{name}": re.escape(value if sent is None else sent), "status": "204"}
    return Case({**CORS, f"cors-{name}": value}, expected, headers={"Origin": origin}, method="OPTIONS")


def variable(name: str, value: str) -> Case:
    headers = {"Cookie": "id=7", "X-Team": "blue"}
    return Case(
        {"x-forwarded-prefix": f"<${{{name}}}>"}, {"pod.x-forwarded-prefix": f"<{value}>"}, "HOST/a?b=1", headers
    )


ONE_A_MINUTE = {"limit-rpm": "1", "limit-burst-multiplier": "1"}
CASES = [
    Case({"app-root": "/app"}, {"status": "302", "location": "/app"}),
    Case({"app-root": "/app"}, {"pod.path": "/x"}, "HOST/x"),
    Case({"rewrite-target": "/$2"}, {"pod.path": r"/b\?c"}, "HOST/A/b?c", path="/a(/|$)(.*)"),
    Case({"use-regex": "true"}, {"status": "200"}, "HOST/V12/x", path="/v[0-9]+"),
    Case({"permanent-redirect": "https://new.test$request_uri"}, {"status": "301", "location": "https://new.test/"}),
    Case({"permanent-redirect": "https://new.test", "permanent-redirect-code": "308"}, {"status": "308"}),
    Case({"temporal-redirect": "https://new.test"}, {"status": "302", "location": "https://new.test"}),
    Case({"temporal-redirect": "https://new.test", "temporal-redirect-code": "307"}, {"status": "307"}),
    Case({"ssl-redirect": "true"}, {"status": "308", "location": "https://HOST/a/"}, "HOST/a/", spec=TLS),
    Case({"ssl-redirect": "false"}, {"status": "200"}, spec=TLS),
    Case({"ssl-redirect": "true"}, {"status": "200"}),
    Case({"force-ssl-redirect": "true", "preserve-trailing-slash": "true"}, {"location": "https://HOST/a/"}, "HOST/a/"),
    Case({"from-to-www-redirect": "true"}, {"status": "308", "location": "http://HOST/a"}, "www.HOST/a"),
    Case({"server-alias": "a.HOST, b.HOST"}, {"pod.host": "b.HOST"}, "b.HOST/"),
    Case({"server-alias": "a.HOST"}, {"pod.name": "other"}, "a.HOST/api", other=("/api", {})),
    Case({"server-alias": "a.HOST"}, {"status": "401"}, "a.HOST/admin", other=("/admin", BASIC)),
    Case({"server-alias": "a.HOST"}, {"status": "421"}, "a.HOST/", other=("/x", {"auth-tls-secret": "ca"})),
    Case(
        {"server-alias": "a.HOST"},
        {"pod.name": "other"},
        "a.HOST/",
        other=("/", {"canary": "true", "canary-weight": "100"}),
    ),
    Case({"upstream-vhost": "inner.test"}, {"pod.host": "inner.test", "pod.x-forwarded-host": "HOST"}),
    Case({"x-forwarded-prefix": "/app"}, {"pod.x-forwarded-prefix": "/app"}),
    Case({"backend-protocol": "HTTPS"}, {"pod.name": "tls", "pod.sni": ""}),
    Case({"backend-protocol": "HTTPS", "proxy-ssl-server-name": "on"}, {"pod.sni": "HOST"}),
    Case(
        {"backend-protocol": "HTTPS", "proxy-ssl-server-name": "on", "upstream-vhost": "b.test"}, {"pod.sni": "b.test"}
    ),
    Case(
        {"backend-protocol": "HTTPS", "proxy-ssl-server-name": "on", "proxy-ssl-name": "a.test"}, {"pod.sni": "a.test"}
    ),
    Case({"backend-protocol": "AUTO_HTTP"}, {"status": "200"}),
    *(
        Case({name: ranges}, {"status": status})
        for name in ("whitelist-source-range", "allowlist-source-range")
        for ranges, status in (("192.0.2.0/24,127.0.0.1", "200"), ("192.0.2.0/24", "403"))
    ),
    Case({"denylist-source-range": "127.0.0.0/8"}, {"status": "403"}),
    Case({**BASIC, "auth-realm": "staff"}, {"status": "401", "www-authenticate": 'Basic realm="staff"'}),
    Case(BASIC, {"status": "200", "pod.authorization": ""}, headers=LOGIN),
    Case({**BASIC, "auth-secret": "map", "auth-secret-type": "auth-map"}, {"status": "200"}, headers=LOGIN),
    Case({**BASIC, "whitelist-source-range": "192.0.2.1", "satisfy": "all"}, {"status": "403"}, headers=LOGIN),
    Case({**AUTH, "auth-method": "GET"}, {"status": "401"}),
    Case(
        {**AUTH, "auth-response-headers": "X-User"},
        {"pod.x-user": "ada", "pod.authorization": "Basic .*"},
        headers=LOGIN,
    ),
    Case({**AUTH, **BASIC}, {"status": "200", "pod.authorization": ""}, headers=LOGIN),
    Case({**AUTH, "auth-signin": "https://a.test/in"}, {"location": r"https://a.test/in\?rd=http://HOST%2F"}),
    Case({**AUTH, "auth-signin": "/in", "auth-signin-redirect-param": "to"}, {"location": r"/in\?to=http://.*"}),
    Case({"auth-tls-secret": "ca"}, {"status": "421"}),
    Case({"auth-tls-secret": "ca", "auth-tls-verify-client": "off"}, {"status": "200"}),
    Case(CORS, {"access-control-allow-origin": r"\*", "access-control-allow-credentials": "true"}),
    cors("allow-origin", "http://a.test, https://*.b.test:444", "https://x.b.test:444", "https://x.b.test:444"),
    cors("allow-origin", "app://a.test", "app://a.test"),
    cors("allow-methods", "PUT, GET"),
    cors("allow-headers", "X-A, X-B"),
    cors("expose-headers", "*, X-A"),
    cors("allow-credentials", "false", sent=""),
    cors("max-age", "600"),
    Case({**COOKIE, "affinity-mode": "persistent"}, {"set-cookie": "INGRESSCOOKIE=[0-9a-f]+; path=/; HttpOnly"}),
    Case({**COOKIE, "session-cookie-name": "route"}, {"set-cookie": "route=.*"}),
    cookie("path", "/app", "Path=/app"),
    cookie("domain", "a.test", "Domain=a.test"),
    cookie("max-age", "60", "Max-Age=60"),
    cookie("expires", "60", "Max-Age=60"),
    cookie("secure", "true", "Secure"),
    cookie("samesite", "None", "SameSite=None"),
    canary({"canary-weight": "0"}, "main"),
    canary({"canary-weight": "1000", "canary-weight-total": "1000"}, "other"),
    canary({"canary-by-header": "X-New"}, "other", headers={"X-New": "always"}),
    canary({"canary-by-header": "X-New", "canary-weight": "100"}, "main", headers={"X-New": "never"}),
    canary({"canary-by-header": "X-New", "canary-by-header-value": "yes"}, "other", headers={"X-New": "yes"}),
    canary({"canary-by-header": "X-New", "canary-by-header-value": "yes"}, "main", headers={"X-New": "always"}),
    canary({"canary-by-header": "X-New", "canary-by-header-pattern": "^a|b"}, "other", headers={"X-New": "cbc"}),
    canary({"canary-by-cookie": "new"}, "other", headers={"Cookie": "a=b; new=always"}),
    canary({"canary-by-header": "X", "canary-by-cookie": "c"}, "main", headers={"X": "never", "Cookie": "c=always"}),
    Case(ONE_A_MINUTE, {"status": "503"}, earlier_requests=2),
    Case({**ONE_A_MINUTE, "limit-whitelist": "127.0.0.1"}, {"status": "200"}, earlier_requests=2),
    Case({**ONE_A_MINUTE, "limit-allowlist": "127.0.0.1"}, {"status": "200"}, earlier_requests=2),
    Case({"proxy-body-size": "1k"}, {"status": "413"}, method="POST", body=b"x" * 1025),
    Case({"proxy-body-size": "0", "client-body-buffer-size": "1k"}, {"status": "200"}, method="POST", body=b"x" * 2000),
    Case({"proxy-read-timeout": "1", "proxy-send-timeout": "1"}, {"status": "504"}, "HOST/never"),
    Case({"proxy-buffer-size": "16k"}, {"x-large": "x{14000}"}, "HOST/large"),
    *(variable(name, "HOST") for name in ("host", "best_http_host", "http_host")),
    *(variable(name, "http") for name in ("scheme", "pass_access_scheme")),
    *(variable(name, "b=1") for name in ("args", "query_string")),
    *(variable(name, IPV4) for name in ("remote_addr", "binary_remote_addr")),
    variable("request_uri", r"/a\?b=1"),
    variable("escaped_request_uri", "%2Fa%3Fb%3D1"),
    variable("uri", "/a"),
    variable("is_args", r"\?"),
    variable("request_method", "GET"),
    variable("arg_b", "1"),
    variable("cookie_id", "7"),
    variable("http_x_team", "blue"),
]

OPTIONS = {
    "limit-connections": ("2", Options(connections=2)),
    "limit-rps": ("2", Options(requests_per_second=2)),
    "load-balance": ("round_robin", Options(balance="roundrobin")),
    "proxy-connect-timeout": ("5", Options(connect_timeout=5)),
    "upstream-hash-by": ("${request_uri}-text", Options(hash_by="${request_uri}-text")),
}
"""Annotations whose effect depends on timing or chance. The table has the options that they set."""

REPORTED = """
    affinity-canary-behavior=sticky affinity-mode=balanced auth-always-set-cookie=true auth-cache-duration=5m
    auth-cache-key=$remote_user auth-keepalive=4 auth-keepalive-requests=9 auth-keepalive-share-vars=true
    auth-keepalive-timeout=9 auth-request-redirect=/a auth-snippet=etag auth-tls-error-page=/a
    auth-tls-pass-certificate-to-upstream=true auth-tls-verify-depth=2 backend-protocol=FCGI configuration-snippet=etag
    connection-proxy-header=close custom-headers=a/b custom-http-errors=404 default-backend=a
    disable-proxy-intercept-errors=true enable-access-log=true enable-opentelemetry=true
    enable-rewrite-log=true fastcgi-index=a fastcgi-params-configmap=a
    http2-push-preload=true limit-rate=9 limit-rate-after=9 load-balance=ewma mirror-host=a mirror-request-body=off
    mirror-target=https://a.test modsecurity-transaction-id=$request_id
    opentelemetry-operation-name=a opentelemetry-trust-incoming-span=true preserve-trailing-slash=false
    proxy-buffer-size=128k proxy-buffering=on proxy-cookie-domain=a proxy-cookie-path=/a proxy-http-version=1.0
    proxy-next-upstream=error proxy-next-upstream-timeout=9 proxy-next-upstream-tries=9 proxy-redirect-from=/a
    proxy-redirect-to=/b proxy-request-buffering=on proxy-send-timeout=9 proxy-ssl-ciphers=HIGH proxy-ssl-name=a
    proxy-ssl-protocols=TLSv1.3 proxy-ssl-secret=a/b proxy-ssl-verify-depth=2
    relative-redirects=true server-snippet=etag service-upstream=true session-cookie-change-on-failure=false
    session-cookie-conditional-samesite-none=true ssl-ciphers=HIGH ssl-passthrough=true ssl-prefer-server-ciphers=false
    stream-snippet=a upstream-hash-by-subset=true upstream-hash-by-subset-size=3 use-port-in-redirects=true
    upstream-vhost=$service_name x-forwarded-prefix=/$1
    rewrite-target=/$host app-root=/$namespace upstream-hash-by=$remote_user
"""
DENIED = """
    auth-tls-match-cn=CN=a auth-type=digest enable-global-auth=true global-rate-limit=9 satisfy=any
    auth-url=http://a.test/$request_id auth-proxy-set-headers=a auth-snippet=a configuration-snippet=a server-snippet=a
    enable-modsecurity=true enable-owasp-core-rules=true modsecurity-snippet=a proxy-ssl-verify=on auth-secret=users
    permanent-redirect=https://a.test/$request_id
"""
"""Reported too, and because they restrict access, the Ingress denies all requests."""


def pairs(text: str) -> list[tuple[str, str]]:
    return [(name, value) for name, _, value in (word.partition("=") for word in text.split())]


def annotated(name: str, host: str, path: str, annotations: Mapping[str, str], spec: Object | None = None) -> Object:
    return ingress(f"shop/{name}", host, path, spec=spec, **annotations)


@pytest.fixture
async def front(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[Front]:
    transport, _ = await asyncio.get_running_loop().create_datagram_endpoint(NameServer, local_addr=(IPV4, 0))
    settings = {"name_server": IPV4, "name_server_port": transport.get_extra_info("sockname")[1]}
    with contextlib.closing(transport):
        async with running_haproxy(tmp_path, monkeypatch, forbidden_destinations=(IPV4,), **settings) as made:
            yield made


async def test_documented_effects(front: Front, tmp_path: Path) -> None:
    ended, names = asyncio.Event(), {}

    def echo(name: str):
        async def answer(request: web.BaseRequest) -> web.Response:
            await (ended.wait() if request.path == "/never" else request.read())
            seen = {
                "name": name,
                "path": request.raw_path,
                "sni": names.get(request.get_extra_info("ssl_object")) or "",
            }
            seen |= {key.lower(): value for key, value in request.headers.items()}
            return web.json_response(seen, headers={"X-Large": "x" * 14000} if request.path == "/large" else {})

        return answer

    (tmp_path / "pem").write_text(OWN)
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(tmp_path / "pem")
    context.sni_callback = lambda connection, name, _: names.update({connection: name})
    secure = Endpoint(IPV4, free_port())
    server = await asyncio.get_running_loop().create_server(web.Server(echo("tls")), IPV4, secure.port, ssl=context)
    async with (
        pods("main", "other") as (main, other),
        pods("auth", address="127.0.0.2") as (auth,),
        aiohttp.ClientSession(max_field_size=1 << 15, cookie_jar=aiohttp.DummyCookieJar()) as front.session,
    ):
        main.answer, other.answer = echo("main"), echo("other")
        auth.handler = lambda request: web.Response(
            status=200 if "Authorization" in request.headers else 401, headers={"X-User": "ada"}
        )
        ingresses, backends = [], {}
        for number, case in enumerate(CASES):
            host = f"case-{number}"
            given = {
                name: value.replace("HOST", host).replace("AUTH", f"2.test:{auth.port}")
                for name, value in case.annotations.items()
            }
            ingresses.append(annotated(host, host, case.path, given, case.spec))
            backends[host] = secure if given.get("backend-protocol") == "HTTPS" else main.endpoint
            if case.other:
                ingresses.append(annotated(f"other-{number}", host, *case.other))
        traffic, notes = merged(*ingresses, secrets=DATA, pems={"tls": OWN}, own=OWN, ports=(front.port, free_port()))
        assert notes == []
        endpoints = {each: (backends.get(each.service, other.endpoint),) for each in services_of([traffic])}
        assert (await front.manager.apply(replace(traffic, endpoints=endpoints))).refusals == ()
        try:
            failures = [await failure(front, f"case-{number}", case) for number, case in enumerate(CASES)]
        finally:
            ended.set()
            server.close()
        assert list(filter(None, failures)) == []


async def failure(front: Front, host: str, case: Case) -> tuple[Case, dict[str, str]] | None:
    for _ in range(case.earlier_requests + 1):
        response = await send(front, case.url.replace("HOST", host), case.method, case.body, **case.headers)
    seen = {"status": str(response.status), **{name.lower(): value for name, value in response.headers.items()}}
    if response.status == 200:
        seen |= {f"pod.{name}": value for name, value in json.loads(response.text).items()}
    patterns = case.expected.items()
    is_right = all(re.fullmatch(pattern.replace("HOST", host), seen.get(key, "")) for key, pattern in patterns)
    return None if is_right else (case, seen)


def test_options() -> None:
    for name, (value, options) in OPTIONS.items():
        settings = read_annotations({NGINX + name: value}, DATA.__getitem__)
        assert (settings.options, settings.problems) == (options, ())


def test_other_values_are_reported() -> None:
    for name, value in (*pairs(REPORTED), *pairs(DENIED)):
        traffic, notes = merged(annotated("a", "a", "/", {name: value}))
        assert [(note.reason, note.message.partition(":")[0]) for note in notes] == [("NotHonoured", name)]
        assert bool(services_of([traffic])) == ((name, value) not in pairs(DENIED))


@pytest.mark.parametrize("prefix", ["ingress.kubernetes.io/", "nginx.org/", "nginx.com/"])
def test_other_prefixes_are_reported(prefix: str) -> None:
    (problem,) = read_annotations({f"{prefix}rewrite-target": "/"}, DATA.__getitem__).problems
    assert problem.startswith(f"{prefix}rewrite-target: this prefix is ignored")


@pytest.mark.parametrize(
    ("annotations", "spec"),
    [
        (COOKIE, None),
        ({"upstream-hash-by": "$uri"}, None),
        ({"load-balance": "round_robin"}, None),
        ({}, {"defaultBackend": {"service": {"name": "b", "port": {"number": 80}}}}),
    ],
)
def test_settings_of_a_canary_that_have_no_effect_are_reported(annotations, spec) -> None:
    _, notes = merged(ingress("shop/a", "a"), annotated("b", "a", "/", {"canary": "true", **annotations}, spec))
    assert [(note.owner.name, note.reason) for note in notes] == [("b", "NotHonoured")]


def test_tables_and_manual_list_the_same_annotations() -> None:
    tested = {name for case in CASES for name in (*case.annotations, *(case.other or ("", {}))[1])}
    tested |= {*OPTIONS, *dict(pairs(REPORTED)), *dict(pairs(DENIED)), *catalog.BUFFER_TUNING}
    assert tested >= {*PARSERS, *catalog.MAIN_OF, *catalog.BUILT_IN}
    manual = (Path(__file__).parents[3] / "docs/applications/ingress-annotations.md").read_text()
    assert [name for name in sorted(tested) if f"`{name}`" not in manual] == []
