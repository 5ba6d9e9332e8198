import re

import pytest

from cluster.ingress.annotations import NGINX, read_annotations
from cluster.ingress.options import Options
from cluster.ingress.routes import (
    HeaderFilter,
    NewPath,
    PathChange,
    PathKind,
    Redirect,
    Rewrite,
    ServicePort,
    Traffic,
)
from tests.fakes.ingress_requests import Request, find
from tests.unit.ingress.translation import ingress, path, service, translated

NO_SECRET: dict[str, bytes] = {}


@pytest.mark.parametrize(
    ("annotations", "options"),
    [
        ({"proxy-body-size": "8m", "proxy-read-timeout": "120"}, Options(max_body_bytes=8 << 20, response_timeout=120)),
        (
            {"backend-protocol": "grpc", "proxy-connect-timeout": "3s"},
            Options(server_protocol="GRPC", connect_timeout=3),
        ),
        (
            {"whitelist-source-range": "192.0.2.0/24, 198.51.100.7"},
            Options(allowed=("192.0.2.0/24", "198.51.100.7/32")),
        ),
        ({"affinity": "cookie", "session-cookie-name": "shop"}, Options(cookie="shop")),
        ({"limit-rps": "5", "limit-connections": "2"}, Options(requests_per_second=5, connections=2)),
    ],
)
def test_options(annotations: dict[str, str], options: Options) -> None:
    settings = read_annotations({f"{NGINX}{name}": value for name, value in annotations.items()}, lambda _: NO_SECRET)
    assert (settings.options, settings.problems) == (options, ())


@pytest.mark.parametrize(
    ("name", "value", "closed"),
    [
        ("configuration-snippet", "return 200;", True),
        ("configuration-snippet", "add_header A b;", False),
        ("something-else", "1", True),
        ("proxy-body-size", "much", False),
        ("auth-url", "auth.example.com", True),
        ("auth-tls-secret", "shop/ca", True),
        ("auth-type", "digest", True),
        ("auth-type", "basic", True),  # the Secret is missing
        ("whitelist-source-range", "office", True),
        ("whitelist-source-range", "", True),
    ],
)
def test_unsupported_annotations_are_reported_and_access_controls_fail_closed(
    name: str, value: str, closed: bool
) -> None:
    settings = read_annotations({f"{NGINX}{name}": value, "unrelated": "x"}, lambda _: NO_SECRET)
    assert [str(problem).partition(":")[0] for problem in (*settings.denials, *settings.problems)] == [name]
    assert bool(settings.denials) is closed


def test_basic_authentication() -> None:
    secrets = {"users": {"auth": b"ada:$2y$05$abc\nbob:$6$x$y\n"}}
    settings = read_annotations({f"{NGINX}auth-type": "basic", f"{NGINX}auth-secret": "users"}, secrets.__getitem__)
    assert settings.options.login is not None
    assert settings.options.login.users == (("ada", "$2y$05$abc"), ("bob", "$6$x$y"))
    assert "$2y" not in repr(settings)


def test_rewrites() -> None:
    def rewritten(target: str, at: str) -> tuple[object, PathKind]:
        obj = ingress({"a": [path(at, "web")]})
        obj["metadata"]["annotations"] = {f"{NGINX}rewrite-target": target}
        (route,) = translated(obj)[0].routes
        return route.filters, route.match.kind

    assert rewritten("/", "/app") == ((Rewrite(path=NewPath(PathChange.FULL, "/")),), PathKind.REGEX)
    assert rewritten("/$2", "/a(/|$)(.*)") == ((Rewrite(path=NewPath(PathChange.REGEX, r"/\2")),), PathKind.REGEX)
    assert rewritten("/", "/") == ((), PathKind.PREFIX)


def test_custom_headers() -> None:
    settings = read_annotations({"hanse.io/response-headers": "X-Frame-Options: DENY\nX-A: b:c"}, lambda _: NO_SECRET)
    (change,) = settings.filters
    assert isinstance(change, HeaderFilter)
    assert [(header.name, header.value) for header in change.set] == [("X-Frame-Options", "DENY"), ("X-A", "b:c")]


def annotated(host: str, to: str, name: str = "web", **annotations: str) -> dict[str, object]:
    obj = ingress({host: [path("/", to)]}, name)
    obj["metadata"]["annotations"] = {f"{NGINX}{key.replace('_', '-')}": value for key, value in annotations.items()}
    return obj


def test_redirects() -> None:
    traffic, _ = translated(annotated("example.com", "web", app_root="/shop", from_to_www_redirect="true"))
    root, alias = find(traffic, Request("example.com")), find(traffic, Request("www.example.com", "/x"))
    assert root is not None
    assert root.filters == (Redirect(url="/shop"),)
    assert alias is not None
    assert alias.filters == (Redirect(status=308, host="example.com"),)
    assert service(traffic, "example.com/x") == "web"


def shares(traffic: Traffic, **headers: str) -> dict[str, int]:
    route = find(traffic, Request("example.com", headers=headers))
    assert route is not None
    return {share.target.service: share.weight for share in route.shares if isinstance(share.target, ServicePort)}


def test_canary_receives_its_share() -> None:
    canary = {"canary": "true", "canary_weight": "20", "canary_by_header": "x-new", "canary_by_cookie": "new"}
    traffic, notes = translated(annotated("example.com", "old"), annotated("example.com", "new", "canary", **canary))
    assert notes == []
    assert shares(traffic) == {"old": 80, "new": 20}
    assert shares(traffic, **{"x-new": "always"}) == {"new": 1}
    assert shares(traffic, **{"x-new": "never"}) == {"old": 1}
    assert shares(traffic, cookie="a=b; new=always") == {"new": 1}


def test_canary_without_primary_serves_nothing() -> None:
    traffic, notes = translated(annotated("example.com", "new", canary="true", canary_weight="20"))
    assert find(traffic, Request("example.com")) is None
    assert re.search("no Ingress serves example.com/", notes[0].message)
