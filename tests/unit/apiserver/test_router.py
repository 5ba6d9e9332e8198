import pytest

from cluster.apiserver.requests import ANONYMOUS
from cluster.apiserver.router import request_attributes, route, segments_are_safe


@pytest.mark.parametrize(
    ("method", "path", "query", "expected"),
    [
        ("GET", "/api/v1/pods", "", ("list", "", "pods", "", "", "")),
        ("GET", "/api/v1/namespaces/n/pods", "watch=1", ("watch", "", "pods", "n", "", "")),
        ("GET", "/api/v1/namespaces/n/pods/p", "", ("get", "", "pods", "n", "p", "")),
        ("DELETE", "/api/v1/namespaces/n/pods", "", ("deletecollection", "", "pods", "n", "", "")),
        (
            "PATCH",
            "/apis/apps/v1/namespaces/n/deployments/d/scale",
            "",
            ("patch", "apps", "deployments", "n", "d", "scale"),
        ),
        ("GET", "/api/v1/namespaces/n", "", ("get", "", "namespaces", "n", "n", "")),
        ("PUT", "/api/v1/namespaces/n/finalize", "", ("update", "", "namespaces", "n", "n", "finalize")),
        ("GET", "/healthz", "", ("get", "", "", "", "", "")),
    ],
)
def test_method_and_url_are_parsed_into_a_route(method: str, path: str, query: str, expected: tuple[str, ...]) -> None:
    target = route(method, path, query)
    assert (target.verb, target.group, target.resource, target.namespace, target.name, target.subresource) == expected


@pytest.mark.parametrize("name", ["..", ".", "%2e%2e", "a%2fb", "a%252fb"])
def test_names_that_could_escape_their_key_prefix_are_unsafe(name: str) -> None:
    assert not segments_are_safe(route("GET", f"/api/v1/namespaces/n/configmaps/{name}", ""))


@pytest.mark.parametrize(("method", "path"), [("GET", "pods/p"), ("PATCH", "pods/p"), ("GET", "watch/pods")])
def test_authorizers_see_selectors_only_where_upstream_passes_them(method: str, path: str) -> None:
    routed = route(method, f"/api/v1/{path}", "fieldSelector=spec.nodeName=n&labelSelector=a")
    attributes = request_attributes(routed, ANONYMOUS, routed.name)
    assert (attributes.field_selector, attributes.label_selector) == ("", "")


def test_proxy_path_keeps_its_slashes() -> None:
    assert route("GET", "/api/v1/nodes/n/proxy/stats/summary", "").tail == "/stats/summary"
