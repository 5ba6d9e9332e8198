"""Signed dynamic updates against real BIND and Knot: one owner per name, no foreign changes, no empty records."""

import asyncio
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import dns.asyncquery
import dns.asyncresolver
import dns.message
import dns.name
import dns.rcode
import dns.tsig
import dns.update
import pytest

from federation.controllers.dns.hostnames import Hostnames
from federation.dns.key_files import TsigSecret
from federation.dns.ownership import Owner, owner_name
from federation.dns.plan import Change, Desired, plan_changes
from federation.dns.providers.choose import ProviderOptions
from federation.dns.providers.followers import Followers, Server
from federation.dns.providers.provider import ProviderError
from federation.dns.providers.rfc2136 import Rfc2136Provider, Rfc2136Settings, update_message
from federation.dns.recordsets import Group, RecordSet, Target
from tests.integration.federation.delegations import check_delegation
from tests.integration.federation.interleaved_zone import interleaved
from tests.integration.federation.name_servers import SECRET, ZONE, key_file, missing, name_server
from tests.long_runs import long_run
from tests.waiting import TIMEOUT


def server(name: str, *marks: pytest.MarkDecorator) -> Any:
    return pytest.param(
        name, marks=[pytest.mark.skipif(bool(missing(name)), reason=missing(name) or "installed"), *marks]
    )


always_with_knot = pytest.mark.parametrize("port", [server("bind"), server("knot")], indirect=True)


@pytest.fixture(params=[server("bind"), server("knot", long_run)])
async def port(request: pytest.FixtureRequest, tmp_path: Path) -> AsyncIterator[int]:
    async with name_server(request.param, tmp_path) as port:
        yield port


def federation(port: int, uid: str = "a", *, epoch: int = 1, secret: bytes = SECRET) -> Rfc2136Provider:
    key = TsigSecret(f"fed-{uid}", "hmac-sha256", secret)
    return Rfc2136Provider(Rfc2136Settings((Server("127.0.0.1", port),), ZONE, lambda: key, uid, epoch))


def group(name: str, *values: str, rtype: str = "A") -> Group:
    return {rtype: RecordSet(name, rtype, 5, tuple(map(Target, values)))}


async def put(provider: Rfc2136Provider, uid: str, wanted: dict[str, Group]) -> dict[str, str]:
    """Observe, plan and apply as the controller does. Empty content deletes. Return the rejected names."""
    desired = {name: Desired(content, f"shop/{name.split('.')[0]}") for name, content in wanted.items()}
    plan = plan_changes(desired, await provider.observe(wanted), uid, synced=True)
    return {**plan.refused, **await provider.apply(plan.changes)}


async def values(port: int, name: str, rtype: str = "A") -> list[str]:
    answer = await dns.asyncquery.udp(dns.message.make_query(name, rtype), "127.0.0.1", port=port, timeout=5)
    return sorted(rdata.to_text() for rrset in answer.answer for rdata in rrset)


@always_with_knot
async def test_names_are_created_updated_and_deleted_with_their_owner_records(port: int) -> None:
    provider, name = federation(port), f"web.{ZONE}"
    assert await put(provider, "a", {name: group(name, "192.0.2.1", "192.0.2.2")}) == {}
    assert await values(port, name) == ["192.0.2.1", "192.0.2.2"]
    assert "owner=a" in (await values(port, owner_name(name), "TXT"))[0]
    for content in (group(name, f"ns1.{ZONE}", rtype="CNAME"), group(name, "192.0.2.3")):
        assert await put(provider, "a", {name: content}) == {}
    assert await values(port, name) == ["192.0.2.3"]
    assert await put(provider, "a", {name: {}}) == {}
    assert await provider.observe([name]) == {}
    assert await values(port, owner_name(name), "TXT") == []


@always_with_knot
async def test_foreign_names_are_never_touched(port: int) -> None:
    own, foreign, name = federation(port), federation(port, "b"), f"web.{ZONE}"
    assert await put(foreign, "b", {name: group(name, "192.0.2.1")}) == {}
    hand = f"foreign.{ZONE}"
    refused = await put(own, "a", {name: group(name, "192.0.2.7"), hand: group(hand, "192.0.2.7")})
    assert set(refused) == {name, hand}
    # The server's prerequisites protect it even if the plan is wrong.
    lost = await own.apply([Change(taken, group(taken, "192.0.2.7"), "shop/web") for taken in (name, hand)])
    assert set(lost) == {name, hand}
    assert await values(port, name) == ["192.0.2.1"]
    assert await values(port, hand) == ["192.0.2.99"]


@pytest.mark.parametrize(("where", "rest"), [("wild", ["192.0.2.98"]), ("alias", [f"foreign.{ZONE}.", "192.0.2.99"])])
async def test_wildcard_does_not_block_creating_a_name(port: int, where: str, rest: list[str]) -> None:
    provider, name = federation(port), f"shop.{where}.{ZONE}"
    for _ in range(2):
        assert await put(provider, "a", {name: group(name, "192.0.2.1")}) == {}
        assert await values(port, name) == ["192.0.2.1"]
        assert await put(provider, "a", {name: {}}) == {}
        assert await values(port, name) == sorted(rest)
    taken = f"taken.wild.{ZONE}"  # has the same value as the wildcard, but is a real record
    assert "has another owner" in (await put(provider, "a", {taken: group(taken, "192.0.2.1")}))[taken]


async def test_wildcard_response_from_a_secondary_counts_as_deleted(
    port: int, caplog: pytest.LogCaptureFixture
) -> None:
    secondary, name = Server("127.0.0.1", port), f"shop.wild.{ZONE}"
    followers = Followers([secondary])
    followers.expect(name, {})
    await followers._wait_for_change(secondary, name)
    assert "does not show the change" not in caplog.text


async def test_only_one_of_two_concurrent_creators_wins(port: int) -> None:
    names = [f"n{index}.{ZONE}" for index in range(20)]
    first, second = await asyncio.gather(
        *(
            federation(port, uid).apply([Change(name, group(name, address), "shop/x") for name in names])
            for uid, address in (("a", "192.0.2.1"), ("b", "192.0.2.2"))
        )
    )
    assert sorted([*first, *second]) == sorted(names)
    for name in names:
        assert await values(port, name) == (["192.0.2.2"] if name in first else ["192.0.2.1"])


async def test_previous_leader_is_fenced(port: int) -> None:
    name = f"web.{ZONE}"
    old, new = federation(port, epoch=1), federation(port, epoch=2)
    assert await put(old, "a", {name: group(name, "192.0.2.1")}) == {}
    seen_by_old = await old.observe([name])
    assert await put(new, "a", {name: group(name, "192.0.2.2")}) == {}
    # With the state from before the takeover.
    assert name in await old.apply([Change(name, group(name, "192.0.2.3"), "shop/web", seen_by_old[name])])
    # With the current state.
    assert "later leader" in (await put(old, "a", {name: group(name, "192.0.2.3")}))[name]
    assert await values(port, name) == ["192.0.2.2"]


async def test_a_replayed_update_does_nothing(port: int) -> None:
    name, zone = f"web.{ZONE}", dns.name.from_text(ZONE)
    provider = federation(port)
    assert await put(provider, "a", {name: group(name, "192.0.2.1")}) == {}
    seen = (await provider.observe([name]))[name]
    assert seen.owner is not None
    key = dns.tsig.Key(dns.name.from_text("fed-a"), SECRET, dns.tsig.HMAC_SHA256)
    change = Change(name, group(name, "192.0.2.2"), "shop/web", seen)
    message = update_message(zone, change, seen.owner, Owner("a", seen.owner.generation + 1, "shop/web"), key)
    captured = message.to_wire()
    rcodes = []
    for _ in range(2):
        reader, writer = await asyncio.open_connection("127.0.0.1", port)
        writer.write(len(captured).to_bytes(2, "big") + captured)
        size = int.from_bytes(await reader.readexactly(2), "big")
        rcodes.append((await reader.readexactly(size))[3] & 0x0F)
        writer.close()
        await writer.wait_closed()
    assert rcodes == [dns.rcode.NOERROR, dns.rcode.NXRRSET]


async def test_swap_between_address_and_cname_is_never_seen_empty(port: int) -> None:
    provider, name = federation(port), f"web.{ZONE}"
    await put(provider, "a", {name: group(name, "192.0.2.1")})
    answers, done = [], False

    async def query() -> None:
        while not done:
            answers.append(await values(port, name))
            await asyncio.sleep(0)

    asking = asyncio.create_task(query())
    for turn in range(10):
        content = group(name, "192.0.2.1") if turn % 2 else group(name, f"ns1.{ZONE}", rtype="CNAME")
        assert await put(provider, "a", {name: content}) == {}
    done = True
    await asking
    assert answers
    assert all(answers)


async def test_unknown_key_raises_and_changes_nothing(port: int) -> None:
    stranger, name = federation(port, secret=b"x" * 32), f"web.{ZONE}"
    with pytest.raises(ProviderError):
        await stranger.observe([name])
    with pytest.raises(ProviderError):
        await stranger.apply([Change(name, group(name, "192.0.2.1"), "shop/web")])
    assert await values(port, name) == []


async def test_two_federations_share_a_zone_without_touching_each_others_names(port: int) -> None:
    counted = await interleaved(port, 60, seed=7)
    assert counted.faults == []
    assert counted.crashes
    assert counted.looks


async def test_load_balancer_hostnames_are_resolved_and_refreshed_after_their_ttl(port: int) -> None:
    resolver = dns.asyncresolver.Resolver(configure=False)
    resolver.nameservers, resolver.port = ["127.0.0.1"], port
    reported, now = asyncio.Event(), 0.0
    hostnames = Hostnames(reported.set, lambda: now, resolver)
    name, provider = f"lb.{ZONE}", federation(port)
    assert await put(provider, "a", {name: group(name, "192.0.2.1")}) == {}
    task = asyncio.create_task(hostnames.run())
    try:
        for address in ("192.0.2.1", "192.0.2.2"):
            assert await put(provider, "a", {name: group(name, address)}) == {}
            now += 5.0  # only now, so that no lookup precedes the update
            hostnames.addresses(name)
            async with asyncio.timeout(TIMEOUT):
                await reported.wait()
            reported.clear()
            assert hostnames.addresses(name) == (address,)
    finally:
        task.cancel()


@always_with_knot
async def test_apex_and_wildcards_are_published_and_removed(port: int) -> None:
    provider, names = federation(port), (ZONE, f"*.apps.{ZONE}", f"*.inner.wild.{ZONE}")
    for address in ("192.0.2.1", "192.0.2.2"):
        assert await put(provider, "a", {name: group(name, address) for name in names}) == {}
        assert [await values(port, name.replace("*", "a")) for name in names] == [[address]] * 3
    taken = f"*.wild.{ZONE}"
    assert "no owner record" in (await put(provider, "a", {taken: group(taken, "192.0.2.1")}))[taken]
    assert await put(provider, "a", {name: {} for name in names}) == {}
    assert (await provider.observe(names), await values(port, ZONE, "NS")) == ({}, [f"ns1.{ZONE}."])


async def test_challenges_keep_their_case_also_below_wildcards(port: int) -> None:
    provider, names = federation(port), [f"_acme-challenge.{host}.{ZONE}" for host in ("web", "wild", "alias")]
    for texts in (["Ab-_", "ab-_"], ["Ab-_"], ["ab-_"]):
        assert await put(provider, "a", {name: group(name, *texts, rtype="TXT") for name in names}) == {}
        assert [await values(port, name, "TXT") for name in names] == [[f'"{text}"' for text in texts]] * 3
    assert await put(provider, "a", {name: {} for name in names}) == {}
    assert await provider.observe(names) == {}
    assert await values(port, names[1], "TXT") == ['"v=spf1 -all"']


@always_with_knot
async def test_delegation(port: int, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    parent = ProviderOptions("rfc2136", ZONE, (f"127.0.0.1:{port}",), key_file(tmp_path / "key", "fed-a"))
    await check_delegation(parent, monkeypatch)
