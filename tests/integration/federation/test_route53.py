"""The Route 53 provider against moto: routing by cluster, one owner per name, and no changes to foreign records."""

from collections.abc import Iterator
from pathlib import Path
from typing import Any

import boto3
import pytest

from federation.dns.endpoints import FederatedService, MemberFacts, decide
from federation.dns.ownership import owner_name
from federation.dns.plan import Change, Desired, plan_changes
from federation.dns.policies import read_policy
from federation.dns.providers import route53_records
from federation.dns.providers.choose import ProviderOptions
from federation.dns.providers.provider import ProviderError
from federation.dns.providers.route53 import Route53Provider, Route53Settings
from federation.dns.recordsets import Group, RecordSet, Target, by_name
from tests.integration.federation.delegations import check_delegation
from tests.long_runs import long_run
from tests.moto_server import moto_server

ZONE = "example.com"
WEB = f"web.shop.fed.svc.{ZONE}"
MEMBERS = [
    MemberFacts(name, region=region, addresses=addresses, ready=1)
    for name, region, addresses in (("a", "eu", ("192.0.2.1", "2001:db8::1")), ("b", "us", ("192.0.2.2",)))
]


@pytest.fixture(scope="module")
def aws(tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    with moto_server(tmp_path_factory.mktemp("moto") / "log") as url:
        yield url


@pytest.fixture(autouse=True)
def credentials(aws: str, monkeypatch: pytest.MonkeyPatch) -> None:
    for key, value in (
        ("AWS_ENDPOINT_URL", aws),
        ("AWS_ACCESS_KEY_ID", "x"),
        ("AWS_SECRET_ACCESS_KEY", "y"),
        ("AWS_EC2_METADATA_DISABLED", "true"),
    ):
        monkeypatch.setenv(key, value)


@pytest.fixture
def client(credentials: None) -> Any:
    return boto3.client("route53", region_name="us-east-1")


@pytest.fixture
def zone_id(client: Any) -> Iterator[str]:
    made = client.create_hosted_zone(Name=ZONE, CallerReference="1")["HostedZone"]["Id"]
    put(client, made, f"hand.{ZONE}", "192.0.2.99")
    yield made.removeprefix("/hostedzone/")
    for one in sets(client, made):
        if one["Type"] not in ("NS", "SOA"):
            batch = {"Changes": [{"Action": "DELETE", "ResourceRecordSet": one}]}
            client.change_resource_record_sets(HostedZoneId=made, ChangeBatch=batch)
    client.delete_hosted_zone(Id=made)
    for check in client.list_health_checks()["HealthChecks"]:
        client.delete_health_check(HealthCheckId=check["Id"])


def put(client: Any, zone: str, name: str, address: str, action: str = "CREATE") -> None:
    one = {"Name": name, "Type": "A", "TTL": 5, "ResourceRecords": [{"Value": address}]}
    batch = {"Changes": [{"Action": action, "ResourceRecordSet": one}]}
    client.change_resource_record_sets(HostedZoneId=zone, ChangeBatch=batch)


def sets(client: Any, zone: str, name: str = "") -> list[dict[str, Any]]:
    pages = client.get_paginator("list_resource_record_sets").paginate(HostedZoneId=zone)
    found = [one for page in pages for one in page["ResourceRecordSets"]]
    return [one for one in found if not name or one["Name"] == f"{name}."]


def health_checks(client: Any) -> list[dict[str, Any]]:
    found: list[dict[str, Any]] = client.list_health_checks()["HealthChecks"]
    return found


def provider(zone_id: str = "", uid: str = "u1", epoch: int = 1, **more: Any) -> Route53Provider:
    return Route53Provider(Route53Settings(ZONE, uid, epoch, zone_id, pace=0.0, **more))


async def bring(
    at: Route53Provider, groups: dict[str, Group], uid: str = "u1", obj: str = "shop/web"
) -> dict[str, str]:
    """Observe, plan and apply as the controller does."""
    desired = {name: Desired(at.express(group), obj) for name, group in groups.items()}
    plan = plan_changes(desired, await at.observe(groups), uid, synced=True)
    return {**plan.refused, **await at.apply(plan.changes)}


def answers(policy: dict[str, Any], members: list[MemberFacts] = MEMBERS) -> dict[str, Group]:
    service = FederatedService("shop", "web", "fed", ZONE)
    return by_name(decide(service, members, read_policy(policy), now=0.0).records)


def plain(name: str, *values: str) -> Group:
    return {"A": RecordSet(name, "A", 5, tuple(map(Target, values)))}


POLICIES: dict[str, dict[str, Any]] = {
    "round robin": {"strategy": "RoundRobin"},
    "weighted": {"strategy": "Weighted", "weights": [{"cluster": "a", "weight": 3}], "healthCheck": {"port": 80}},
    "failover": {
        "strategy": "Failover",
        "order": ["b", "a"],
        "healthCheck": {"port": 443, "protocol": "HTTPS", "path": "/healthz", "intervalSeconds": 10},
    },
    "failover without a check": {"strategy": "Failover", "order": ["b", "a"]},
    "geo": {
        "strategy": "Geo",
        "geo": [{"cluster": "a", "countries": ["DE", "FR"]}, {"cluster": "b", "continents": ["NA"]}],
    },
    "locality": {},
}


@pytest.mark.parametrize("policy", POLICIES.values(), ids=POLICIES)
async def test_policy_records_round_trip(policy: dict[str, Any], zone_id: str) -> None:
    groups = answers(policy)
    assert await bring(provider(zone_id), groups) == {}
    fresh = provider(zone_id)
    desired = {name: Desired(fresh.express(group), "shop/web") for name, group in groups.items()}
    plan = plan_changes(desired, await fresh.observe(groups), "u1", synced=True)
    assert (plan.changes, dict(plan.refused)) == ((), {})


async def test_each_cluster_has_a_weighted_set_and_unused_checks_are_deleted(client: Any, zone_id: str) -> None:
    at = provider(zone_id)
    await bring(at, answers(POLICIES["weighted"]))
    found = {one["SetIdentifier"]: one for one in sets(client, zone_id, WEB) if one["Type"] == "A"}
    assert {name: one["Weight"] for name, one in found.items()} == {"a": 3, "b": 1}
    checks = {one["Id"]: one["HealthCheckConfig"] for one in health_checks(client)}
    assert checks[found["a"]["HealthCheckId"]]["IPAddress"] == "192.0.2.1"
    await bring(at, answers(POLICIES["failover"]))
    found = {one["Failover"]: one for one in sets(client, zone_id, WEB) if one["Type"] == "A"}
    assert {side: one["SetIdentifier"] for side, one in found.items()} == {"PRIMARY": "b", "SECONDARY": "a"}
    used = {one["HealthCheckId"] for one in found.values()}
    assert {one["Id"] for one in health_checks(client)} == used
    await bring(at, {name: {} for name in answers({})})
    assert health_checks(client) == []
    assert [one["Name"] for one in sets(client, zone_id) if one["Type"] not in ("NS", "SOA")] == [f"hand.{ZONE}."]


async def test_deleted_name_is_recreated_with_its_checks(client: Any, zone_id: str) -> None:
    """Without leader election, each new name starts at the same generation."""
    groups = answers(POLICIES["weighted"])
    for _ in range(3):
        at = provider(zone_id, epoch=None)  # a restarted provider has no earlier state
        assert await bring(at, groups) == {}
        assert len(health_checks(client)) == 2
        assert await bring(at, {name: {} for name in groups}) == {}
        assert health_checks(client) == []


async def test_rejected_change_leaks_no_health_check(client: Any, zone_id: str) -> None:
    at, groups = provider(zone_id), answers(POLICIES["weighted"])
    await at.observe([WEB])
    put(client, zone_id, WEB, "192.0.2.98")
    rejected = await at.apply([Change(WEB, at.express(groups[WEB]), "shop/web")])
    assert "has another owner or was changed concurrently" in rejected[WEB]
    assert health_checks(client) == []


async def test_externally_deleted_check_is_recreated(client: Any, zone_id: str) -> None:
    groups = answers(POLICIES["failover"])
    await bring(provider(zone_id), groups)
    used = {one["SetIdentifier"]: one.get("HealthCheckId") for one in sets(client, zone_id, WEB) if one["Type"] == "A"}
    client.delete_health_check(HealthCheckId=used["a"])
    assert await bring(provider(zone_id), groups) == {}
    now = {one["SetIdentifier"]: one.get("HealthCheckId") for one in sets(client, zone_id, WEB) if one["Type"] == "A"}
    existing = {one["Id"] for one in health_checks(client)}
    assert now["b"] == used["b"]
    assert now["a"] != used["a"]
    assert set(now.values()) <= existing


async def test_failover_without_a_check_publishes_only_the_chosen_cluster(client: Any, zone_id: str) -> None:
    assert await bring(provider(zone_id), answers(POLICIES["failover without a check"])) == {}
    [only] = [one for one in sets(client, zone_id, WEB) if one["Type"] == "A"]
    assert only["ResourceRecords"] == [{"Value": "192.0.2.2"}]
    assert "Failover" not in only


@pytest.mark.parametrize("private", ["10.0.0.1", "100.64.0.1", "fd00::1"])
async def test_private_addresses_are_published_without_a_check(private: str, client: Any, zone_id: str) -> None:
    public = "2001:db8::1" if ":" in private else "192.0.2.1"
    rtype = "AAAA" if ":" in private else "A"
    inside, outside = (MemberFacts(name, addresses=(one,), ready=1) for name, one in (("b", private), ("a", public)))
    at = provider(zone_id)
    for policy, members, checked in (
        ("weighted", [inside, outside], [public]),
        ("weighted", [inside], []),
        ("failover", [inside, outside], []),  # the first is private, and a PRIMARY requires a check
        ("failover", [outside], []),
    ):
        groups = answers(POLICIES[policy], members)
        assert await bring(at, groups) == {}
        fresh = provider(zone_id)
        desired = {name: Desired(fresh.express(group), "shop/web") for name, group in groups.items()}
        assert plan_changes(desired, await fresh.observe(groups), "u1", synced=True).changes == ()
        checks = {one["Id"]: one["HealthCheckConfig"]["IPAddress"] for one in health_checks(client)}
        found = [one for one in sets(client, zone_id, WEB) if one["Type"] == rtype]
        assert [checks[one["HealthCheckId"]] for one in found if one.get("HealthCheckId")] == checked
        assert (private in at.omitted(groups[WEB])) is (inside in members)


async def test_http_check_uses_the_record_name_as_host(client: Any, zone_id: str) -> None:
    await bring(provider(zone_id), answers(POLICIES["failover"]))
    hosts = {one["HealthCheckConfig"]["FullyQualifiedDomainName"] for one in health_checks(client)}
    assert WEB in hosts


async def test_foreign_names_are_not_claimed_or_changed(client: Any, zone_id: str) -> None:
    own, foreign, name = provider(zone_id), provider(zone_id, "u2"), f"web.{ZONE}"
    assert await bring(foreign, {name: plain(name, "192.0.2.1")}, "u2") == {}
    hand = f"hand.{ZONE}"
    assert set(await bring(own, {name: plain(name, "192.0.2.7"), hand: plain(hand, "192.0.2.7")})) == {name, hand}
    # The batch itself protects it even if the plan is wrong.
    late = f"late.{ZONE}"
    await own.observe([late])
    put(client, zone_id, late, "192.0.2.98")
    good = f"good.{ZONE}"
    changes = [Change(one, plain(one, "192.0.2.7"), "shop/web") for one in (late, good)]
    assert set(await own.apply(changes)) == {late}
    assert sets(client, zone_id, late)[0]["ResourceRecords"] == [{"Value": "192.0.2.98"}]
    assert sets(client, zone_id, good)[0]["ResourceRecords"] == [{"Value": "192.0.2.7"}]


async def test_manually_changed_name_is_detected_and_repaired(client: Any, zone_id: str) -> None:
    at, name = provider(zone_id), f"web.{ZONE}"
    await bring(at, {name: plain(name, "192.0.2.1")})
    put(client, zone_id, name, "192.0.2.66", "UPSERT")
    rejected = await bring(at, {name: plain(name, "192.0.2.2")})
    assert "changed concurrently" in rejected[name]
    assert await bring(at, {name: plain(name, "192.0.2.2")}) == {}
    assert sets(client, zone_id, name)[0]["ResourceRecords"] == [{"Value": "192.0.2.2"}]


async def test_previous_leader_is_fenced(client: Any, zone_id: str) -> None:
    old, new, name = provider(zone_id, epoch=1), provider(zone_id, epoch=2), f"web.{ZONE}"
    await bring(old, {name: plain(name, "192.0.2.1")})
    seen = (await old.observe([name]))[name]
    await bring(new, {name: plain(name, "192.0.2.2")})
    stale = await old.apply([Change(name, plain(name, "192.0.2.3"), "shop/web", seen)])
    assert "changed concurrently" in stale[name]
    assert "later leader" in (await bring(old, {name: plain(name, "192.0.2.3")}))[name]
    [owner] = sets(client, zone_id, owner_name(name))
    assert "owner=u1" in owner["ResourceRecords"][0]["Value"]
    assert sets(client, zone_id, name)[0]["ResourceRecords"] == [{"Value": "192.0.2.2"}]


async def test_many_names_are_batched_and_listed_with_pagination(client: Any, zone_id: str) -> None:
    groups = {name: plain(name, "192.0.2.1") for name in (f"n{index}.{ZONE}" for index in range(520))}
    at = provider(zone_id)
    assert await bring(at, groups) == {}
    assert len(sets(client, zone_id)) == 2 + 1 + 2 * 520
    fresh = provider(zone_id)
    seen = await fresh.observe(groups)
    assert len(seen) == 520
    assert all(one.owner for one in seen.values())
    assert await bring(fresh, {name: {} for name in groups}) == {}
    assert len(sets(client, zone_id)) > 1000  # removing most of the zone is blocked
    assert await fresh.apply([Change(name, {}, "shop/web", seen[name]) for name in groups]) == {}
    assert len(sets(client, zone_id)) == 2 + 1


async def test_the_zone_is_found_by_its_name_and_visibility(client: Any, zone_id: str) -> None:
    vpc = {"VPCRegion": "us-east-1", "VPCId": "vpc-1"}
    config = {"PrivateZone": True, "Comment": ""}
    inner = client.create_hosted_zone(Name=ZONE, CallerReference="2", VPC=vpc, HostedZoneConfig=config)["HostedZone"][
        "Id"
    ]
    name = f"web.{ZONE}"
    assert await bring(provider(), {name: plain(name, "192.0.2.1")}) == {}
    assert await bring(provider(private=True), {name: plain(name, "10.0.0.1")}) == {}
    assert sets(client, zone_id, name)[0]["ResourceRecords"] == [{"Value": "192.0.2.1"}]
    assert sets(client, inner, name)[0]["ResourceRecords"] == [{"Value": "10.0.0.1"}]
    other = Route53Provider(Route53Settings("other.example", "u1", 1, pace=0.0))
    with pytest.raises(ProviderError, match=r"these public zones other\.example: none"):
        await other.observe([name])
    assert await provider(zone_id).check() == ()


async def test_credentials_are_read_from_a_file(zone_id: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    for name in ("AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"):
        monkeypatch.delenv(name)
    monkeypatch.setenv("HOME", str(tmp_path))
    monkeypatch.setattr(boto3, "DEFAULT_SESSION", None)  # boto3 caches earlier credentials
    with pytest.raises(ProviderError, match="Unable to locate credentials"):
        await provider(zone_id).check()
    file = tmp_path / "credentials"
    file.write_text("[default]\naws_access_key_id = a\naws_secret_access_key = b\n")
    at = provider(zone_id, credentials_file=file)
    assert await at.check() == ()
    file.write_text("[default]\naws_access_key_id = a\n")  # a running provider reloads the file
    with pytest.raises(ProviderError, match="has no profile"):
        await at.check()


def test_names_with_unusual_characters_are_read() -> None:
    assert route53_records.name_of({"Name": "\\052.Example.com."}) == "*.example.com"


async def test_apex_and_wildcard_are_published_and_removed(client: Any, zone_id: str) -> None:
    names, before = (ZONE, f"*.apps.{ZONE}"), sets(client, zone_id)
    for address in ("192.0.2.1", "192.0.2.2"):
        groups = by_name(RecordSet(name, "A", 5, (Target(address),)) for name in names)
        assert await bring(provider(zone_id), groups) == {}
        assert {name: seen.group for name, seen in (await provider(zone_id).observe(names)).items()} == groups
    assert await bring(provider(zone_id), {name: {} for name in names}) == {}
    assert sets(client, zone_id) == before


async def test_challenges_keep_their_case(client: Any, zone_id: str) -> None:
    name = f"_acme-challenge.www.{ZONE}"
    for texts in (["Ab", "ab"], ["ab"]):
        group = {"TXT": RecordSet(name, "TXT", 5, tuple(map(Target, texts)))}
        assert await bring(provider(zone_id), {name: group}) == {}
        assert sets(client, zone_id, name)[0]["ResourceRecords"] == [{"Value": f'"{text}"'} for text in texts]
        assert (await provider(zone_id).observe([name]))[name].group == group
    assert await bring(provider(zone_id), {name: {}}) == {}
    assert sets(client, zone_id, name) == []


@long_run
@pytest.mark.timeout(300)
async def test_delegation(zone_id: str, monkeypatch: pytest.MonkeyPatch) -> None:
    await check_delegation(ProviderOptions("route53", ZONE, zone_id=zone_id), monkeypatch)
