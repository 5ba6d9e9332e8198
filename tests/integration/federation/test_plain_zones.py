"""The providers cloudflare, hetzner and webhook against simulations of their APIs."""

import asyncio
import dataclasses
import itertools
import math
import random

import pytest
from aiohttp import web
from aiohttp.test_utils import RawTestServer

from cluster.api import resources
from cluster.machinery.objects import Key
from federation.api.kinds import SYSTEM_NAMESPACE
from federation.api.resources import DNS_RECORD_SETS
from federation.controllers.dns.record_sets import RecordSets
from federation.dns.edits import plain_record
from federation.dns.plan import Desired, plan_changes
from federation.dns.providers.choose import ProviderOptions, provider_of
from federation.dns.providers.provider import ProviderError
from federation.dns.recordsets import by_name, canonical_value, longest_ttl
from tests.fakes.dns_providers import SIMULATIONS, TOKEN, ZONE
from tests.federations.names import Names, address, fake_members, make_application
from tests.federations.world import world
from tests.integration.federation.command import federate
from tests.integration.federation.delegations import check_delegation
from tests.long_runs import long_run
from tests.ports import free_port
from tests.waiting import until, until_equal

WEB, CHALLENGE = f"web.{ZONE}", f"_acme-challenge.web.{ZONE}"
A, B, C = map(address, range(3))


def only(*kinds):
    return pytest.mark.parametrize("zone", kinds, indirect=True)


@pytest.fixture(params=SIMULATIONS)
async def zone(request, tmp_path, monkeypatch):
    async with SIMULATIONS[request.param]().serving() as zone:
        for variable in ("CLOUDFLARE_BASE_URL", "HCLOUD_ENDPOINT"):
            monkeypatch.setenv(variable, zone.url)
        if request.param == "hetzner":
            monkeypatch.setattr("federation.dns.providers.hetzner_api.time", zone)
        (tmp_path / "token").write_text(f"{TOKEN}\r\n", encoding="utf-8-sig")
        access = {"credentials_file": tmp_path / "token"} if zone.needs_token else {"servers": (zone.url,)}
        zone.options = ProviderOptions(request.param, ZONE, **access)
        yield zone


def provider(zone, epoch=1, uid="uid", name=ZONE):
    return provider_of(dataclasses.replace(zone.options, zone=name), uid, epoch)


def provider_flags(zone):
    token = zone.options.credentials_file
    access = f"--dns-credentials-file={token}" if token else f"--dns-server={zone.url}"
    return f"--dns-zone={ZONE}", f"--dns-provider={zone.options.kind}", access


def records(name, ttl=5, **values):
    return by_name(plain_record(name, rtype, ttl, texts) for rtype, texts in values.items()) or {name: {}}


async def planned(at, groups, uid="uid"):
    desired = {name: Desired(at.express(group), "shop/web") for name, group in groups.items()}
    return plan_changes(desired, await at.observe(groups), uid, synced=True, confirmed=True)


async def publish(at, groups, uid="uid"):
    plan = await planned(at, groups, uid)
    return {**plan.refused, **await at.apply(plan.changes)}


@pytest.mark.parametrize("rounds", [4, pytest.param(40, marks=long_run)])
async def test_generated_changes_arrive_and_a_second_pass_changes_nothing(zone, rounds):
    zone.put(ZONE, "TXT", 300, '"v=spf1 -all"')
    chance, at, others = random.Random(1), provider(zone), dict(zone.records)
    contents = [{}, {"A": [A]}, {"A": [C, B]}, {"A": [A, B], "AAAA": ["2001:DB8::1"]}, {"CNAME": ["LB.example.net"]}]
    assert await at.check() == ()
    for _ in range(rounds):
        groups = records(CHALLENGE, TXT=chance.sample(["Ab", "ab", "-_"], 2))
        for name, choices in ((WEB, contents), (f"*.apps.{ZONE}", contents), (ZONE, contents[:-1])):
            groups |= records(name, chance.choice([0, 5, 900]), **chance.choice(choices))
        assert await publish(at, groups) == {}
        stored = [record for key, record in zone.records.items() if record.name in groups and key not in others]
        assert {(*record[:2], canonical_value(record.type, record.value)) for record in stored} == {
            (*record[:2], target.value)
            for group in groups.values()
            for record in group.values()
            for target in record.targets
        }
        zone.requests.clear()
        assert (await publish(at, groups), zone.requests) == ({}, [])
        assert (await planned(provider(zone, epoch=2), groups)).changes == ()
    assert await publish(at, {name: {} for name in groups}) == {}
    assert zone.records == others


async def test_name_in_a_subdomain_is_never_empty_while_its_addresses_change(zone):
    at = provider(zone, name=WEB)
    await publish(at, records(WEB, A=[A]))
    zone.states.clear()
    for values in ([B], [A, C], [B]):
        assert await publish(at, records(WEB, A=values)) == {}
        assert zone.values(WEB) == values
    assert all(WEB in names for names in zone.states)


async def test_names_of_others_and_of_later_leaders_are_not_changed(zone):
    at, manual = provider(zone), f"manual.{ZONE}"
    await at.observe(())
    zone.put(manual, "A", 300, C)
    assert "another owner" in (await publish(at, records(manual, A=[A])))[manual]
    await publish(at, records(WEB, A=[A]))
    await publish(provider(zone, epoch=2), records(WEB, A=[B]))
    before = dict(zone.records)
    assert "later leader" in (await publish(provider(zone), records(WEB, A=[C])))[WEB]
    assert "belongs to federation uid" in (await publish(provider(zone, uid="b"), records(WEB, A=[C]), "b"))[WEB]
    assert (zone.records, zone.values(manual)) == (before, [C])


async def test_rejected_name_blocks_no_other_and_is_not_sent_again_immediately(zone):
    at, groups = provider(zone), records(f"a b.{ZONE}", A=[A]) | records(WEB, A=[A])
    errors = await publish(at, groups)
    assert (list(errors), zone.values(WEB)) == ([f"a b.{ZONE}"], [A])
    zone.requests.clear()
    assert (await publish(at, groups), zone.requests) == (errors, [])


async def test_change_succeeds_although_the_cached_record_was_deleted(zone):
    at = provider(zone)
    await publish(at, records(WEB, A=[A]))
    zone.replace(WEB, "A")
    assert (await publish(at, records(WEB, A=[B])), zone.values(WEB)) == ({}, [B])


@only("hetzner")
async def test_interrupted_changes_are_completed_and_leave_no_orphan(zone):
    for writes, values in itertools.product((1, 2), ({"A": [A], "AAAA": ["2001:db8::1"]}, {})):
        zone.writes_left = writes
        with pytest.raises(ProviderError, match="try again later"):
            await publish(provider(zone), records(WEB, **values))
        zone.writes_left = math.inf
        assert await publish(provider(zone), records(WEB, **values)) == {}
        assert len(zone.records) == (3 if values else 0)


@only("cloudflare")
async def test_concurrent_changes_share_batches_and_throttling_stops_requests(zone):
    zone.max_records = 1000
    at, names = provider(zone), [f"n{number}.{ZONE}" for number in range(110)]
    assert not any(await asyncio.gather(*(publish(at, records(name, A=[A])) for name in names)))
    assert (len(zone.records), zone.requests.count("POST")) == (220, 2)
    assert len(await provider(zone).observe(names)) == 110
    zone.writes_left, zone.outage_status, zone.requests = 0, 429, []
    for name in names:
        with pytest.raises(ProviderError, match="limit of 1,200 requests"):
            await publish(at, records(name, A=[B]))
    assert zone.requests.count("POST") == 1


def names_of_service(name):
    """Those of a Service in two regions of three zones, beginning with the global one."""
    places = ["", *(f"{place}{region}." for region in ("r1", "r2") for place in ("", "z1.", "z2.", "z3."))]
    return [f"{name}.shop.fed.svc.{place}{ZONE}" for place in places]


async def publish_names(at, names, *addresses):
    return await publish(at, {name: records(name, A=addresses)[name] for name in names})


@only("hetzner")
async def test_new_leader_fails_ten_services_over_together_and_before_new_names(zone):
    services, at = [names_of_service(f"s{number}")[:5] for number in range(10)], provider(zone)
    assert not any(await asyncio.gather(*(publish_names(at, names, A) for names in services)))
    owner, name = (f"_fedowner.{services[0][0]}", "TXT"), (services[0][0], "A")
    assert zone.finished[owner] < zone.finished[name]
    at, started = provider(zone, epoch=2), zone.seconds
    zone.requests.clear()
    creation = publish_names(at, names_of_service("new"), B)
    assert not any(await asyncio.gather(creation, *(publish_names(at, names, B) for names in services)))
    assert all(zone.values(name) == [B] for names in services for name in names)
    # These are the simulation's seconds. One action after another would take 520.
    assert max(zone.finished[name, "A"] for names in services for name in names) - started <= 17
    assert len(zone.requests) < 200


@only("cloudflare")
async def test_full_zone_keeps_room_for_failovers_and_challenges(zone):
    at, services = provider(zone), [names_of_service(f"s{number}") for number in range(11)]
    errors = [await publish_names(at, names, A) for names in services]
    assert not any(errors[:10])
    assert "among the 200 records of the Cloudflare zone; set localNames" in errors[10][services[10][0]]
    assert await publish(at, records(CHALLENGE, TXT=["Ab"]) | records(services[0][0], A=[B, C])) == {}
    [warning] = await provider(zone).check()
    assert "has 183 of 200 records" in warning


@only("webhook")
async def test_rejected_ttl_is_named(zone):
    zone.lowest_ttl = 600
    assert "a TTL of 5 s is too low" in (await publish(provider(zone), records(WEB, A=[A])))[WEB]
    assert await publish(provider(zone), records(WEB, 600, A=[A])) == {}


@only("webhook")
async def test_record_that_a_webhook_skips_is_reported(zone):
    [error] = (await publish(provider(zone), records(f"skipped.{ZONE}", A=[A]))).values()
    assert "accepted but does not show" in error


async def test_wrong_zone_and_wrong_token_are_reported(zone):
    with pytest.raises(ProviderError, match=r"(contains|not include) fed\.example\.org"):
        await provider(zone, name="fed.example.org").check()
    if zone.needs_token:
        at = provider(zone)
        zone.options.credentials_file.write_text("revoked")
        with pytest.raises(ProviderError, match="rejects the API token"):
            await at.check()


async def test_delegation(zone, monkeypatch):
    zone.put(f"www.fed.{ZONE}", "A", 300, C)
    await check_delegation(zone.options, monkeypatch, hidden=f"www.fed.{ZONE}")
    assert [record.name for record in zone.records.values()] == [f"www.fed.{ZONE}"]


@long_run
@pytest.mark.timeout(300)
async def test_controller_manager_fails_over_without_cnames_and_publishes_challenges(zone, tmp_path):
    flags = ("--federation-name=fed", *provider_flags(zone))
    async with world(tmp_path, behaves=fake_members(2, {}), flags=flags) as federation:
        names, regional = Names(federation, 0), f"web.shop.fed.svc.eu.{ZONE}"
        if zone.options.kind == "hetzner":
            zone.seconds_per_poll = 10
        await federation.wait_phase(*federation.members)
        await names.place("m0", "eu")
        await make_application(federation, 2)
        await until_equal(lambda: (zone.values(regional), zone.values(f"web.shop.fed.svc.{ZONE}")), ([A], [A, B]))
        record_sets = (await federation.api.list(DNS_RECORD_SETS))["items"]
        assert longest_ttl(record_sets) == (5 if zone.options.kind == "webhook" else 60)
        zone.states.clear()
        names.endpoints("m0", ready=False)
        await until_equal(lambda: zone.values(regional), [B])
        assert all(regional in state for state in zone.states)
        challenge = (plain_record(CHALLENGE, "TXT", 5, ["Ab"]),)
        await RecordSets(federation.api, in_zone=True).store(Key(SYSTEM_NAMESPACE, "a.acme"), challenge, None)
        await until_equal(lambda: zone.values(CHALLENGE, "TXT"), ['"Ab"'])
        await federation.api.delete(DNS_RECORD_SETS, "a.acme", namespace=SYSTEM_NAMESPACE)
        await federation.api.delete(resources.SERVICES, "web", namespace="shop")
        await until(lambda: not zone.records, "an empty zone")


@long_run
@pytest.mark.timeout(300)
@only("hetzner", "webhook")
async def test_init_checks_and_stores_the_provider(zone, tmp_path):
    async def run(*arguments):
        return await asyncio.to_thread(federate, tmp_path / "home", *arguments)

    try:
        created = await run("init", "far", *provider_flags(zone), f"--secure-port={free_port()}", "--no-start-at-boot")
        assert (created["started"], created["warnings"]) == (["apiserver", "controller-manager"], [])
        assert zone.requests
        (tmp_path / "token").unlink()
        assert (await run("dns", "status", "--pending"), (await run("init", "far"))["started"]) == ({"steps": []}, [])
    finally:
        await run("destroy", "far")


@only("cloudflare")
async def test_error_without_details_is_reported(zone, monkeypatch):
    async def respond(_):
        return web.json_response({"title": "Bad gateway"}, status=502)

    async with RawTestServer(respond) as server:
        monkeypatch.setenv("CLOUDFLARE_BASE_URL", str(server.make_url("/")))
        with pytest.raises(ProviderError, match="HTTP 502"):
            await provider(zone).check()
