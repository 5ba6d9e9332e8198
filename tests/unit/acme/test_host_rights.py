"""For which names in the federation's zone a namespace gets certificates."""

import pytest

from cluster.machinery.objects import Object
from federation.controllers.certificates.host_rights import HostRights
from federation.dns.host_claims import SINCE, updated_record


def policy(namespace: str, year: int, *hosts: str) -> Object:
    obj = {"kind": "DNSPolicy" if namespace else "ClusterDNSPolicy", "spec": {"hosts": list(hosts)}}
    annotations = {SINCE: updated_record(obj, None, f"{year}-01-01T00:00:00Z")}
    return {**obj, "metadata": {"namespace": namespace, "name": "hosts", "annotations": annotations}}


CLAIMS = [policy("shop", 2020, "www.shop", "*.apps"), policy("team", 2021, "late.apps"), policy("", 2022, "login.corp")]


@pytest.mark.parametrize(
    ("host", "allowed"),
    [
        ("free", {"shop", "team"}),
        ("www.shop", {"shop"}),
        ("*.shop", {"shop"}),
        ("*.apps", {"shop"}),
        ("new.apps", {"shop"}),
        ("late.apps", set()),
        ("web.team.world.svc", {"team"}),
        ("*.team.world.svc", {"team"}),
        ("login.corp", set()),
        ("*.corp", set()),
        ("ns1", set()),
    ],
)
def test_namespace_gets_only_its_own_hosts(host: str, allowed: set[str]) -> None:
    rights = HostRights("world", "zone.test", None, CLAIMS)
    assert {name for name in ("shop", "team") if not rights.refusal(f"{host}.zone.test", name)} == allowed


def test_challenge_must_be_in_the_zone_and_hide_no_wildcard() -> None:
    rights = HostRights("world", "zone.test", None, CLAIMS)
    assert "not in the federation's DNS zone" in rights.obstacle("otherzone.test")
    assert "would hide it" in rights.obstacle("new.apps.zone.test")
    assert "too long" in rights.obstacle(f"{'a' * 64}.zone.test")
    assert not any(map(rights.obstacle, ("zone.test", "*.apps.zone.test", "late.apps.zone.test")))


def test_first_tenant_gets_no_certificate_for_the_whole_zone() -> None:
    assert "future hosts" in HostRights("world", "zone.test", None, []).refusal("*.zone.test", "shop")
