"""Wildcards, the apex and the name servers' names in the claims of namespaces on hosts."""

import json

import pytest

from federation.dns.endpoints import FederatedService, MemberFacts, decide
from federation.dns.host_claims import SINCE, HostClaims, updated_record

ZONE = "example.com"
WILDCARD, HOST = f"*.apps.{ZONE}", f"a.b.apps.{ZONE}"


def listing(host, day):
    obj = {"metadata": {}, "spec": {"hosts": [host]}}
    return {**obj, "metadata": {"annotations": {SINCE: updated_record(obj, None, f"2026-01-{day:02}T00:00:00Z")}}}


def claimed(*listings):
    """Each (namespace, host) is listed a day after the previous one."""
    claims = HostClaims("prod", ZONE)
    for day, (namespace, host) in enumerate(listings, 1):
        claims.put("DNSPolicy", namespace, str(day), listing(host, day))
    return claims


@pytest.mark.parametrize(("first", "second"), [(WILDCARD, HOST), (HOST, WILDCARD), (f"*.{ZONE}", WILDCARD)])
def test_later_overlapping_claim_of_another_namespace_is_refused_until_the_first_ends(first, second):
    claims = claimed(("a", first), ("b", second))
    assert claims.refused([first], "a") == {}
    assert f"overlaps {first}, which belongs to namespace a" in claims.refused([second], "b")[second]
    assert claims.put("DNSPolicy", "a", "1", None)
    assert claims.refused([second], "b") == {}


@pytest.mark.parametrize(
    "earlier",
    [[("b", WILDCARD)], [("", WILDCARD)], [("a", f"*.other.{ZONE}")], [("c", f"c.apps.{ZONE}"), ("a", WILDCARD)]],
)
def test_own_administrators_unrelated_and_refused_wildcards_take_nothing(earlier):
    assert claimed(*earlier, ("b", HOST)).refused([HOST], "b") == {}


def test_wildcard_that_was_stored_without_a_claim_does_not_take_a_published_host():
    claims = claimed(("b", HOST))
    annotations = {SINCE: json.dumps({WILDCARD: "2025-01-01T00:00:00Z"})}
    stored = {"metadata": {"annotations": annotations}, "spec": {"rules": [{"host": WILDCARD}]}}
    claims.put("Ingress", "a", "old", stored)
    assert (claims.refused([HOST], "b"), list(claims.refused([WILDCARD], "a"))) == ({}, [WILDCARD])


@pytest.mark.parametrize(("servers", "reserved"), [(None, ["ns1", "ns2"]), ([f"ns1.{ZONE}"], ["ns1"]), ((), [])])
def test_names_of_name_servers_are_refused(servers, reserved):
    names = [f"{label}.{ZONE}" for label in ("ns1", "ns2", "ns1.apps", "nsa")]
    assert list(HostClaims("prod", ZONE, servers).refused(names, "a")) == [f"{label}.{ZONE}" for label in reserved]


def test_apex_gets_the_addresses_of_a_load_balancer_instead_of_a_cname():
    member = MemberFacts("east", hostnames=("lb.example.net",), ready=1, resolved=("192.0.2.1",))
    records = decide(FederatedService("shop", "web", "prod", ZONE, (ZONE, WILDCARD)), [member], now=0).records
    assert {(record.name, record.type) for record in records} == {(ZONE, "A"), (WILDCARD, "CNAME")}


def test_tls_hosts_are_claims_but_those_of_an_earlier_release_take_nothing():
    old = {"metadata": {"creationTimestamp": "2020-01-01T00:00:00Z"}, "spec": {"tls": [{"hosts": [HOST]}, None]}}
    claims = claimed(("b", HOST))
    claims.put("Ingress", "a", "web", old)
    assert claims.refused([HOST], "b") == {}
    record = updated_record(old, None, "2025-01-01T00:00:00Z")
    claims.put("Ingress", "a", "web", {**old, "metadata": {"annotations": {SINCE: record}}})
    assert claims.refused([HOST], "b") == {HOST: f"the name {HOST} belongs to namespace a"}
