"""The core HTTPRoute cases of the GATEWAY-HTTP conformance profile, under their upstream names."""

import pytest

from cluster.ingress.gateway.statuses import route_status
from cluster.ingress.routes import FixedResponse, Header, HeaderFilter, Mirror, Redirect, ServicePort
from cluster.machinery.objects import Key
from tests.unit.ingress.gateway.cluster import NOW, Cluster, conditions_of

WEB = """
kind: Gateway
metadata: {name: web}
spec: {gatewayClassName: hanse, listeners: [{name: http, port: 80, protocol: HTTP}]}
---
"""
V1, V2, V3 = (f"backendRefs: [{{name: v{number}, port: 8080}}]" for number in (1, 2, 3))


def route(*rules: str, name: str = "route", parent: str = "{name: web}", hosts: str = "") -> str:
    lines = "".join(f"\n  - {{{rule}}}" for rule in rules)
    names = f"\n  hostnames: [{hosts}]" if hosts else ""
    return (
        f"kind: HTTPRoute\nmetadata: {{name: {name}}}\nspec:\n  parentRefs: [{parent}]{names}\n  rules:{lines}\n---\n"
    )


def path(kind: str, value: str) -> str:
    return f"{{path: {{type: {kind}, value: {value}}}}}"


def headers(**values: str) -> str:
    entries = ", ".join(f"{{name: {name}, value: {value}}}" for name, value in values.items())
    return f"{{headers: [{entries}]}}"


def answers(cluster: Cluster, expected: dict[str, str | int]) -> None:
    assert {url: cluster.get(f"http://{url}") for url in expected} == expected


def accepted(cluster: Cluster, name: str = "route") -> str:
    (parent,) = cluster.parents(name)
    return conditions_of(parent)["Accepted"]


def resolved(cluster: Cluster, name: str = "route") -> str:
    (parent,) = cluster.parents(name)
    return conditions_of(parent)["ResolvedRefs"]


def test_httproute_simple_same_namespace() -> None:
    cluster = Cluster(WEB + route(V1))
    answers(cluster, {"a.example.com/": "v1", "b.example.com/x": "v1"})
    assert (accepted(cluster), resolved(cluster)) == ("True Accepted", "True ResolvedRefs")


def test_httproute_cross_namespace() -> None:
    allow_all = "protocol: HTTP, allowedRoutes: {namespaces: {from: All}}"
    cluster = Cluster(
        WEB.replace("protocol: HTTP", allow_all)
        + route("backendRefs: [{name: web, port: 8080}]", parent="{name: web, namespace: shop}").replace(
            "{name: route}", "{name: route, namespace: other}"
        )
    )
    cluster.service("web", "other")
    answers(cluster, {"a.example.com/": "other/web"})


def test_httproute_invalid_cross_namespace_parent_ref() -> None:
    cluster = Cluster(
        WEB
        + route(V1, parent="{name: web, namespace: shop}").replace("{name: route}", "{name: route, namespace: other}")
    )
    cluster.service("v1", "other")
    assert (accepted(cluster), resolved(cluster)) == ("False NotAllowedByListeners", "True ResolvedRefs")
    assert cluster.listener("http")["attachedRoutes"] == 0
    answers(cluster, {"a.example.com/": 404})


@pytest.mark.parametrize("parent", ["{name: web, sectionName: none}", "{name: web, port: 81}"])
def test_httproute_invalid_parent_ref_not_matching_section_name(parent: str) -> None:
    cluster = Cluster(WEB + route(V1, parent=parent))
    assert accepted(cluster) == "False NoMatchingParent"
    assert cluster.listener("http")["attachedRoutes"] == 0


def test_httproute_exact_path_matching() -> None:
    cluster = Cluster(
        WEB + route(f"matches: [{path('Exact', '/one')}], {V1}", f"matches: [{path('Exact', '/two')}], {V2}")
    )
    answers(cluster, {"a/one": "v1", "a/two": "v2", "a/": 404, "a/one/more": 404, "a/two/": 404, "a/Two": 404})


def test_httproute_path_match_order() -> None:
    rules = [
        ("Exact", "/m", V1),
        ("Exact", "/m/exact", V2),
        ("Exact", "/m/exact/one", V3),
        ("PathPrefix", "/m/", V3),
        ("PathPrefix", "/m/prefix/", V1),
        ("PathPrefix", "/m/prefix/one", V2),
    ]
    expected: dict[str, str | int] = {
        "a/m/exact/one": "v3",
        "a/m/exact": "v2",
        "a/m": "v1",
        "a/m/prefix/one/any": "v2",
        "a/m/prefix/any": "v1",
        "a/m/any": "v3",
    }
    for order in (rules, rules[::-1]):
        answers(Cluster(WEB + route(*(f"matches: [{path(kind, at)}], {to}" for kind, at, to in order))), expected)


def test_httproute_header_matching() -> None:
    cluster = Cluster(
        WEB
        + route(
            f"matches: [{headers(version='one')}], {V1}",
            f"matches: [{headers(version='two')}], {V2}",
            f"matches: [{headers(version='two', color='orange')}], {V1}",
            f"matches: [{headers(color='blue')}, {headers(color='green')}], {V1}",
            f"matches: [{headers(Color='red')}, {headers(color='yellow')}], {V2}",
        )
    )
    for request_headers, expected in [
        ({"Version": "one"}, "v1"),
        ({"Version": "two"}, "v2"),
        ({"Version": "two", "Color": "orange"}, "v1"),
        ({"Version": "two", "Color": "blue"}, "v2"),
        ({"Color": "green"}, "v1"),
        ({"Color": "red"}, "v2"),
        ({"Color": "orange"}, 404),
        ({"Other": "one"}, 404),
    ]:
        assert cluster.get("http://a/", **request_headers) == expected, request_headers


MATCHING = (
    f"matches: [{path('PathPrefix', '/')}, {headers(version='one')}], {V1}",
    f"matches: [{path('PathPrefix', '/v2')}, {headers(version='two')}], {V2}",
)


def test_httproute_matching() -> None:
    cluster = Cluster(WEB + route(*MATCHING))
    answers(cluster, {"a/": "v1", "a/x": "v1", "a/v2": "v2", "a/v2/x": "v2", "a/v2x": "v1", "a/foo/v2/x": "v1"})
    assert (cluster.get("http://a/", Version="one"), cluster.get("http://a/", Version="two")) == ("v1", "v2")


def test_httproute_matching_across_routes() -> None:
    cluster = Cluster(
        WEB
        + route(MATCHING[0], name="first", hosts="example.com, example.net")
        + route(MATCHING[1], name="second", hosts="example.com")
    )
    answers(cluster, {"example.com/x": "v1", "example.com/v2": "v2", "example.net/v2": "v1", "example.org/": 404})
    assert cluster.get("http://example.com/", Version="two") == "v2"
    assert cluster.get("http://example.net/", Version="two") == "v1"


def listeners(**hosts: str) -> str:
    text = "\n".join(
        f"  - {{name: {name}, port: 80, protocol: HTTP, hostname: '{host}'}}" for name, host in hosts.items()
    )
    return f"kind: Gateway\nmetadata: {{name: web}}\nspec:\n  gatewayClassName: hanse\n  listeners:\n{text}\n---\n"


def test_httproute_listener_hostname_matching() -> None:
    cluster = Cluster(
        listeners(one="bar.com", two="foo.bar.com", three="*.bar.com", four="*.foo.com")
        + route(V1, name="first", parent="{name: web, sectionName: one}")
        + route(V2, name="second", parent="{name: web, sectionName: two}")
        + route(V3, name="third", parent="{name: web, sectionName: three}, {name: web, sectionName: four}")
    )
    answers(
        cluster,
        {
            "bar.com/": "v1",
            "foo.bar.com/": "v2",
            "baz.bar.com/": "v3",
            "a.b.bar.com/": "v3",
            "a.b.foo.com/": "v3",
            "foo.com/": 404,
            "none.host/": 404,
        },
    )


def test_httproute_hostname_intersection() -> None:
    cluster = Cluster(
        listeners(one="very.specific.com", two="*.wildcard.io", three="*.another.io")
        + route(
            f"matches: [{path('PathPrefix', '/s1')}], {V1}", name="r1", hosts="no.com, '*.no.io', very.specific.com"
        )
        + route(
            f"matches: [{path('PathPrefix', '/s2')}], {V2}",
            name="r2",
            hosts="wildcard.io, foo.wildcard.io, a.b.wildcard.io",
        )
        + route(f"matches: [{path('PathPrefix', '/s3')}], {V3}", name="r3", hosts="'*.specific.com'")
        + route(f"matches: [{path('PathPrefix', '/s4')}], {V1}", name="r4", hosts="'*.another.io'")
        + route(f"matches: [{path('PathPrefix', '/s5')}], {V1}", name="r5", hosts="wrong.com, wildcard.io")
    )
    answers(
        cluster,
        {
            "very.specific.com/s1": "v1",
            "no.com/s1": 404,
            "very.specific.com/s3": "v3",
            "foo.specific.com/s3": 404,
            "foo.wildcard.io/s2": "v2",
            "a.b.wildcard.io/s2": "v2",
            "bar.wildcard.io/s2": 404,
            "wildcard.io/s2": 404,
            "foo.another.io/s4": "v1",
            "foo.bar.another.io/s4": "v1",
            "another.io/s4": 404,
            "wildcard.io/s5": 404,
        },
    )
    assert accepted(cluster, "r5") == "False NoMatchingListenerHostname"
    assert [listener["attachedRoutes"] for listener in cluster.gateway()["listeners"]] == [2, 1, 1]


def test_httproute_https_listener() -> None:
    cluster = Cluster(
        """
kind: Gateway
metadata: {name: web}
spec:
  gatewayClassName: hanse
  listeners:
  - {name: any, port: 443, protocol: HTTPS, tls: {certificateRefs: [{name: cert}]}}
  - {name: second, port: 443, protocol: HTTPS, hostname: second.org, tls: {certificateRefs: [{name: cert}]}}
---
"""
        + route(V1, name="first", hosts="example.org")
        + route(V2, name="second", parent="{name: web, sectionName: second}")
    )
    cluster.secret("cert")
    assert cluster.get("https://example.org/") == "v1"
    assert cluster.get("https://second.org/") == "v2"
    assert cluster.get("https://unknown.org/") == 404


def test_httproute_multiple_gateways() -> None:
    shared = f"matches: [{path('PathPrefix', '/shared')}], {V1}"
    cluster = Cluster(
        WEB
        + WEB.replace("{name: web}", "{name: other}")
        + route(shared, name="shared", parent="{name: web}, {name: other}")
        + route(V2, name="first")
        + route(V3, name="second", parent="{name: other}")
    )
    for gateway, rest in (("web", "v2"), ("other", "v3")):
        assert cluster.get("http://a/shared", gateway=gateway) == "v1"
        assert cluster.get("http://a/", gateway=gateway) == rest


@pytest.mark.parametrize(
    ("name", "reference", "reason"),
    [
        ("HTTPRouteInvalidBackendRefUnknownKind", "{group: x.io, kind: Odd, name: v1, port: 8080}", "InvalidKind"),
        ("HTTPRouteInvalidNonExistentBackendRef", "{name: none, port: 8080}", "BackendNotFound"),
        ("HTTPRouteInvalidCrossNamespaceBackendRef", "{name: v1, namespace: x, port: 8080}", "RefNotPermitted"),
        ("a port that the Service has not", "{name: v1, port: 9}", "BackendNotFound"),
    ],
)
def test_httproute_invalid_backend_ref(name: str, reference: str, reason: str) -> None:
    cluster = Cluster(WEB + route(f"backendRefs: [{reference}]"))
    cluster.service("v1", "x")
    assert (accepted(cluster), resolved(cluster)) == ("True Accepted", f"False {reason}"), name
    answers(cluster, {"a/": 500})


def grant(namespace: str = "back", source: str = "", target: str = "") -> str:
    source = source or "{group: gateway.networking.k8s.io, kind: HTTPRoute, namespace: shop}"
    target = target or '{group: "", kind: Service, name: api}'
    metadata = f"{{name: grant, namespace: {namespace}}}"
    return f"kind: ReferenceGrant\nmetadata: {metadata}\nspec: {{from: [{source}], to: [{target}]}}\n---\n"


API = "backendRefs: [{name: api, namespace: back, port: 8080}]"


def test_httproute_reference_grant() -> None:
    cluster = Cluster(WEB + route(API) + grant())
    cluster.service("api", "back")
    answers(cluster, {"a/": "back/api"})
    assert resolved(cluster) == "True ResolvedRefs"
    del cluster.objects[next(key for key in cluster.objects if key[0] == "ReferenceGrant")]
    answers(cluster, {"a/": 500})


@pytest.mark.parametrize(
    "wrong",
    [
        grant(namespace="shop"),
        grant(source="{group: x.io, kind: HTTPRoute, namespace: shop}"),
        grant(source="{group: gateway.networking.k8s.io, kind: Gateway, namespace: shop}"),
        grant(source="{group: gateway.networking.k8s.io, kind: HTTPRoute, namespace: other}"),
        grant(target="{group: x.io, kind: Service, name: api}"),
        grant(target='{group: "", kind: Secret, name: api}'),
        grant(target='{group: "", kind: Service, name: other}'),
    ],
)
def test_httproute_invalid_reference_grant(wrong: str) -> None:
    cluster = Cluster(WEB + route(API) + wrong)
    cluster.service("api", "back")
    assert resolved(cluster) == "False RefNotPermitted"
    answers(cluster, {"a/": 500})


def test_httproute_partially_invalid_via_invalid_reference_grant() -> None:
    other = f"matches: [{path('PathPrefix', '/v2')}], {API.replace('api', 'other')}"
    cluster = Cluster(WEB + route(other, API) + grant())
    cluster.service("api", "back")
    cluster.service("other", "back")
    assert resolved(cluster) == "False RefNotPermitted"
    answers(cluster, {"a/v2": 500, "a/": "back/api"})


def test_httproute_no_backend_refs() -> None:
    cluster = Cluster(
        WEB
        + route(
            f"matches: [{path('Exact', '/none')}]",
            f"matches: [{path('Exact', '/empty')}], backendRefs: []",
            f"matches: [{path('PathPrefix', '/')}], {V1}",
        )
    )
    answers(cluster, {"a/forward": "v1", "a/none": 500, "a/empty": 500})
    assert resolved(cluster) == "True ResolvedRefs"


def test_httproute_redirect_host_and_status() -> None:
    def redirect(more: str) -> str:
        return f"filters: [{{type: RequestRedirect, requestRedirect: {{hostname: example.org{more}}}}}]"

    cluster = Cluster(
        WEB
        + route(
            f"matches: [{path('PathPrefix', '/host')}], {redirect('')}",
            f"matches: [{path('PathPrefix', '/both')}], {redirect(', statusCode: 301')}",
        )
    )
    answers(cluster, {"a/host": 302, "a/both": 301})
    matched = cluster.route("http://a/host")
    assert matched is not None
    assert matched.filters == (Redirect(host="example.org"),)


def test_httproute_request_header_modifier() -> None:
    changes = "set: [{name: X-Set, value: a}], add: [{name: X-Add, value: b}], remove: [X-Gone]"
    cluster = Cluster(
        WEB + route(f"filters: [{{type: RequestHeaderModifier, requestHeaderModifier: {{{changes}}}}}], {V1}")
    )
    matched = cluster.route("http://a/")
    assert matched is not None
    assert matched.filters == (
        HeaderFilter(set=(Header("X-Set", "a"),), add=(Header("X-Add", "b"),), remove=("X-Gone",)),
    )


def test_httproute_weight() -> None:
    weights = ", ".join(f"{{name: v{number}, port: 8080, weight: {of}}}" for number, of in ((1, 70), (2, 30), (3, 0)))
    cluster = Cluster(WEB + route(f"backendRefs: [{weights}]"))
    matched = cluster.route("http://a/")
    assert matched is not None
    assert [(share.target, share.weight) for share in matched.shares] == [
        (ServicePort("shop", "v1", "8080"), 70),
        (ServicePort("shop", "v2", "8080"), 30),
    ]


def test_missing_backend_fails_only_its_share() -> None:
    cluster = Cluster(WEB + route("backendRefs: [{name: v1, port: 8080, weight: 9}, {name: none, port: 1}]"))
    matched = cluster.route("http://a/")
    assert matched is not None
    assert [(share.target, share.weight) for share in matched.shares] == [
        (ServicePort("shop", "v1", "8080"), 9),
        (FixedResponse(500), 1),
    ]


def test_httproute_observed_generation_bump() -> None:
    cluster = Cluster(WEB + route(V1))
    assert accepted(cluster) == "True Accepted"
    cluster.apply(route(V2))
    (parent,) = cluster.parents("route")
    assert {condition["observedGeneration"] for condition in parent["conditions"]} == {2}


def test_httproute_service_types() -> None:
    """Headless Services and those with manual EndpointSlices work like any other."""
    cluster = Cluster(WEB + route(V1))
    cluster.objects[("Service", ("shop", "v1"))]["spec"]["clusterIP"] = "None"  # type: ignore[index]
    answers(cluster, {"a/": "v1"})


def test_rule_with_unsupported_filter_fails_and_is_reported() -> None:
    unknown = "filters: [{type: ExtensionRef, extensionRef: {group: example.com, kind: Copy, name: all}}]"
    strict = f"matches: [{path('PathPrefix', '/copied')}], {unknown}, {V1}"
    cluster = Cluster(WEB + route(strict, V1))
    answers(cluster, {"a/": "v1", "a/copied": 500})
    (parent,) = cluster.parents("route")
    assert conditions_of(parent)["PartiallyInvalid"] == "True UnsupportedValue"
    cluster.apply(route(strict))
    assert accepted(cluster) == "False UnsupportedValue"
    assert cluster.listener("http")["attachedRoutes"] == 0
    cluster.apply(route(V1, name="broader"))
    answers(cluster, {"a/": "v1", "a/copied": 500})


@pytest.mark.parametrize("annotated", [("HTTPRoute", "route"), ("Service", "v1")])
def test_restriction_of_another_controller_closes_the_route(annotated: tuple[str, str]) -> None:
    cluster = Cluster(WEB + route(V1))
    metadata = cluster.objects[annotated[0], Key("shop", annotated[1])].setdefault("metadata", {})
    metadata["annotations"] = {"konghq.com/plugins": "key-auth"}
    answers(cluster, {"a/": 500})
    (parent,) = cluster.parents("route")
    assert "hanse.io/ignore-annotations=konghq.com/plugins" in str(parent["conditions"])
    metadata["annotations"]["hanse.io/ignore-annotations"] = "konghq.com/plugins"
    answers(cluster, {"a/": "v1"})


def test_service_requiring_tls_gets_no_plaintext() -> None:
    policy = """
kind: BackendTLSPolicy
metadata: {name: safe}
spec:
  targetRefs: [{group: "", kind: Service, name: v1, sectionName: SECTION}]
  validation: {hostname: v1.example.com, wellKnownCACertificates: System}
"""
    cluster = Cluster(WEB + route(V1) + "\n---" + policy.replace("SECTION", "other"))
    answers(cluster, {"a/": "v1"})
    cluster.apply(policy.replace("SECTION", "http"))
    answers(cluster, {"a/": 500})
    (parent,) = cluster.parents("route")
    assert conditions_of(parent)["ResolvedRefs"] == "False UnsupportedProtocol"


def test_requests_are_mirrored_only_to_existing_services() -> None:
    def copying(name: str) -> str:
        mirror = f"{{backendRef: {{name: {name}, port: 8080}}, percent: 20}}"
        return route(f"filters: [{{type: RequestMirror, requestMirror: {mirror}}}], {V1}")

    cluster = Cluster(WEB + copying("v2"))
    (mirrored, *_) = cluster.translated().traffic.routes
    assert mirrored.mirrors == (Mirror(ServicePort("shop", "v2", "8080"), 20, 100),)
    cluster.apply(copying("missing"))
    answers(cluster, {"a/": "v1"})
    (parent,) = cluster.parents("route")
    assert conditions_of(parent)["ResolvedRefs"] == "False BackendNotFound"


def test_route_rejected_by_haproxy_reports_it_in_status() -> None:
    (translated,) = Cluster(WEB + route(V1)).translated().routes
    (parent,) = route_status(translated, NOW, "it has a control character")["parents"]
    assert conditions_of(parent)["Accepted"] == "False UnsupportedValue"


def test_entries_of_other_controllers_stay_in_the_status() -> None:
    cluster = Cluster(WEB + route(V1))
    foreign = {"parentRef": {"name": "theirs"}, "controllerName": "example.com/other", "conditions": []}
    http_route = next(obj for (kind, _), obj in cluster.objects.items() if kind == "HTTPRoute")
    http_route["status"] = {"parents": [foreign]}
    assert cluster.parents("route")[0] == foreign
    assert len(cluster.parents("route")) == 2
