"""Hosts of federated Ingresses and routes: which are published in the zone, and which members serve them."""

from typing import Any

import pytest

from cluster.machinery.objects import Key
from federation.dns.addresses import ServiceFacts
from federation.dns.endpoints import FederatedService, MemberFacts, decide
from federation.dns.routes import display_name, hosts_in, ingress_facts, record_key, route_facts, route_of


def ingress(*hosts: str, ip: str = "192.0.2.1", services: tuple[str, ...] = ("web",)) -> dict[str, Any]:
    paths = [{"backend": {"service": {"name": name, "port": {"number": 80}}}} for name in services]
    return {
        "metadata": {"name": "shop", "namespace": "team"},
        "spec": {"rules": [{"host": host, "http": {"paths": paths}} for host in hosts]},
        "status": {"loadBalancer": {"ingress": [{"ip": ip}] if ip else []}},
    }


def test_ingress_and_service_with_the_same_name_have_separate_records() -> None:
    key = record_key("Ingress", Key("team", "shop"))
    assert (route_of(key), route_of(Key("team", "shop"))) == (("Ingress", Key("team", "shop")), None)
    assert (display_name(str(key)), display_name("team/shop")) == ("Ingress team/shop", "Service team/shop")


def test_only_hosts_in_the_zone_are_published() -> None:
    found = ingress("WWW.example.com", "www.example.com", "*.example.com", "www.example.org", "badexample.com")
    assert hosts_in(found, "example.com") == ("www.example.com", "*.example.com")
    assert hosts_in(ingress("example.com", "com"), "example.com") == ("example.com",)


@pytest.mark.parametrize(
    ("known", "ready"),
    [({"web": 2, "api": 1}, 3), ({"web": 0, "api": 0}, 0), ({"web": 0}, 1), ({}, 1)],
)
def test_member_serves_while_its_ingress_has_ready_backends(known: dict[str, int], ready: int) -> None:
    found = ingress_facts(ingress("a.example.com", services=("web", "api")), lambda service: known.get(service.name))
    assert found == ServiceFacts(("192.0.2.1",), (), ready)


def test_route_resolves_to_the_gateways_that_accepted_it() -> None:
    def parent(name: str, status: str) -> dict[str, Any]:
        return {"parentRef": {"name": name}, "conditions": [{"type": "Accepted", "status": status}]}

    route = {
        "metadata": {"name": "shop", "namespace": "team"},
        "spec": {"hostnames": ["www.example.com"], "rules": [{"backendRefs": [{"name": "web"}]}]},
        "status": {"parents": [parent("a", "True"), parent("b", "False"), parent("gone", "True")]},
    }
    gateways = {
        Key("team", name): {"status": {"addresses": [{"type": "IPAddress", "value": ip}]}}
        for name, ip in (("a", "192.0.2.1"), ("b", "192.0.2.2"))
    }
    assert hosts_in(route, "example.com") == ("www.example.com",)
    assert route_facts(route, gateways.get, {Key("team", "web"): 2}.get) == ServiceFacts(("192.0.2.1",), (), 2)


def test_hosts_resolve_to_every_serving_member_and_have_no_regional_names() -> None:
    service = FederatedService("team", "shop", "fed", "example.com", ("www.example.com", "shop.example.com"))
    members = [
        MemberFacts("a", "north", ("z",), addresses=("192.0.2.1",), ready=1),
        MemberFacts("b", "south", ("z",), addresses=("192.0.2.2",), ready=1),
        MemberFacts("c", "south", ("z",), addresses=("192.0.2.3",), ready=0),
    ]
    records = decide(service, members, now=0.0).records
    assert {record.name: [target.value for target in record.targets] for record in records} == {
        "www.example.com": ["192.0.2.1", "192.0.2.2"],
        "shop.example.com": ["192.0.2.1", "192.0.2.2"],
    }
