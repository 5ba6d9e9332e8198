"""Upstream's TLSRoute and TCPRoute cases that need no connection."""

import pytest

from cluster.ingress.routes import Host, Labels, Protocol, ServicePort, Share
from tests.unit.ingress.gateway.cluster import SHOP, Cluster, conditions_of

GATEWAY = """
kind: Gateway
metadata: {name: web}
spec:
  gatewayClassName: hanse
  listeners:
  - {name: tls, port: 443, protocol: TLS, hostname: '*.example.com', tls: {mode: Passthrough}}
  - {name: tcp, port: 5432, protocol: TCP}
---
"""


def route(kind: str, parent: str = "{name: web}", hosts: str = "", to: str = "{name: v1, port: 8080}") -> str:
    names = f"hostnames: [{hosts}], " if hosts else ""
    spec = f"{{parentRefs: [{parent}], {names}rules: [{{backendRefs: [{to}]}}]}}"
    return f"kind: {kind}\nmetadata: {{name: route}}\nspec: {spec}\n"


def conditions(cluster: Cluster) -> dict[str, str]:
    (parent,) = cluster.parents("route")
    return conditions_of(parent)


def test_a_tls_route_serves_the_names_that_it_shares_with_the_listener() -> None:
    cluster = Cluster(GATEWAY + route("TLSRoute", hosts="a.b.example.com, example.org"))
    (stream,) = cluster.translated().traffic.routes
    assert (stream.table, stream.host) == ("shop/web/tls", Host("a.b.example.com"))
    assert stream.shares == (Share(ServicePort(SHOP, "v1", "8080")),)
    assert conditions(cluster) == {"Accepted": "True Accepted", "ResolvedRefs": "True ResolvedRefs"}
    assert [listener.protocol for listener in cluster.translated().traffic.listeners] == [Protocol.TLS, Protocol.TCP]


def test_tcp_route_attaches_only_to_tcp_listeners() -> None:
    cluster = Cluster(GATEWAY + route("TCPRoute"))
    (stream,) = cluster.translated().traffic.routes
    assert (stream.table, stream.host) == ("shop/web/tcp", Host("", Labels.MANY))
    assert [listener["attachedRoutes"] for listener in cluster.gateway()["listeners"]] == [0, 1]


@pytest.mark.parametrize(
    ("kind", "more", "reason"),
    [
        ("TLSRoute", {"hosts": "example.org"}, "NoMatchingListenerHostname"),
        ("TLSRoute", {"hosts": "a.example.com", "parent": "{name: web, sectionName: none}"}, "NoMatchingParent"),
        ("TLSRoute", {"hosts": "a.example.com", "parent": "{name: web, sectionName: tcp}"}, "NotAllowedByListeners"),
        ("TCPRoute", {"parent": "{name: web, sectionName: tls}"}, "NotAllowedByListeners"),
    ],
)
def test_unattached_routes_report_the_reason(kind: str, more: dict[str, str], reason: str) -> None:
    assert conditions(Cluster(GATEWAY + route(kind, **more)))["Accepted"] == f"False {reason}"


@pytest.mark.parametrize(
    ("to", "reason"),
    [
        ("{name: none, port: 1}", "BackendNotFound"),
        ("{name: v1, namespace: other, port: 8080}", "RefNotPermitted"),
        ("{kind: Odd, name: v1, port: 8080}", "InvalidKind"),
    ],
)
def test_unresolvable_services_are_reported(to: str, reason: str) -> None:
    actual = conditions(Cluster(GATEWAY + route("TCPRoute", to=to)))
    assert actual == {"Accepted": "True Accepted", "ResolvedRefs": f"False {reason}"}


def test_tls_listener_in_terminate_mode_is_rejected() -> None:
    ended = GATEWAY.replace("{mode: Passthrough}", "{mode: Terminate, certificateRefs: [{name: cert}]}")
    assert conditions_of(Cluster(ended).listener("tls"))["Accepted"] == "False UnsupportedValue"
    assert Cluster(ended).listener("tls")["supportedKinds"] == []
