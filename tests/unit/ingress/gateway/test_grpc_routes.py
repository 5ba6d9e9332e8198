"""GRPCRoutes: the cases of upstream's profile GATEWAY-GRPC."""

from cluster.ingress.routes import Match, PathKind
from tests.unit.ingress.gateway.cluster import Cluster

GATEWAY = """
kind: Gateway
metadata: {name: web}
spec: {gatewayClassName: hanse, listeners: [{name: http, port: 80, protocol: HTTP}]}
---
"""


def route(*rules: tuple[str, str]) -> str:
    lines = "".join(
        f"\n  - {{matches: [{{{match}}}], backendRefs: [{{name: {to}, port: 8080}}]}}" for match, to in rules
    )
    return f"kind: GRPCRoute\nmetadata: {{name: calls}}\nspec:\n  parentRefs: [{{name: web}}]\n  rules:{lines}"


def test_grpcroute_exact_method_matching() -> None:
    cluster = Cluster(
        GATEWAY
        + route(
            ("method: {service: shop.Cart, method: Add}", "v1"),
            ("method: {service: shop.Cart}", "v2"),
            ("method: {method: Ping}", "v3"),
        )
    )
    assert cluster.get("http://a/shop.Cart/Add", method="POST") == "v1"
    assert cluster.get("http://a/shop.Cart/Remove", method="POST") == "v2"
    assert cluster.get("http://a/shop.Stock/Ping", method="POST") == "v3"
    assert cluster.get("http://a/shop.Stock/Add", method="POST") == 404
    matched = cluster.route("http://a/shop.Cart/Add")
    assert matched is not None
    assert matched.match == Match("/shop.Cart/Add", PathKind.EXACT)
    assert matched.options.server_protocol == "GRPC"


def test_grpcroute_header_matching() -> None:
    cluster = Cluster(GATEWAY + route(("headers: [{name: version, value: two}]", "v2"), ("", "v1")))
    assert cluster.get("http://a/x/Y", Version="two") == "v2"
    assert cluster.get("http://a/x/Y") == "v1"
