"""Two objects claim one host in an external zone. The second does not take it over and is retried when it is free."""

from collections.abc import Iterable, Mapping
from typing import Any

import pytest

from cluster.client.rest import ApiClient
from cluster.machinery.objects import Key
from cluster.machinery.status_errors import NotFound
from federation.controllers.dns.zone_publisher import ZonePublisher
from federation.dns.ownership import Owner
from federation.dns.plan import Change, Observed
from federation.dns.recordsets import Group, RecordSet, Target

HOST = "www.example.com"
FIRST, SECOND = Key("shop", "a.ingress"), Key("shop", "b.ingress")
RECORDS = (RecordSet(HOST, "A", 5, (Target("192.0.2.1", "eu"),)),)


class Zone:
    """A provider that stores its zone in a dictionary."""

    def __init__(self) -> None:
        self.names: dict[str, Observed] = {}

    def express(self, group: Group) -> Group:
        return group

    def omitted(self, group: Group) -> str:
        return ""

    async def check(self) -> list[str]:
        return []

    async def observe(self, names: Iterable[str]) -> Mapping[str, Observed]:
        return {name: self.names[name] for name in names if name in self.names}

    async def apply(self, changes: Iterable[Change]) -> Mapping[str, str]:
        for change in changes:
            self.names.pop(change.name, None)
            if change.after:
                self.names[change.name] = Observed(change.after, Owner("uid", 1, change.obj))
        return {}

    async def run(self) -> None:
        return


class NoObjects(ApiClient):
    """A client without DNSRecordSets, so no status is written."""

    def __init__(self) -> None:
        pass

    async def get(self, *_: Any, **__: Any) -> Any:
        raise NotFound("none")


@pytest.fixture
async def shared() -> tuple[Zone, ZonePublisher]:
    zone = Zone()
    publisher = ZonePublisher(NoObjects(), zone, "uid")
    for key in (FIRST, SECOND):
        assert await publisher.publish(key, RECORDS, {HOST}, synced=True)
    return zone, publisher


async def test_deleting_the_refused_claimant_keeps_the_host(shared: tuple[Zone, ZonePublisher]) -> None:
    zone, publisher = shared
    assert "Ingress shop/b another host" in publisher.refused[SECOND][HOST]
    assert await publisher.publish(SECOND, (), {HOST}, synced=True)
    assert HOST in zone.names


async def test_host_that_routes_share_is_no_error(
    shared: tuple[Zone, ZonePublisher], caplog: pytest.LogCaptureFixture
) -> None:
    publisher = ZonePublisher(NoObjects(), shared[0], "uid")
    await publisher.publish(SECOND, RECORDS, {HOST}, synced=True, sharing={FIRST})
    assert (caplog.messages, publisher.refused_at({HOST})) == ([], [SECOND])


async def test_refused_claimant_is_found_when_the_host_becomes_free(shared: tuple[Zone, ZonePublisher]) -> None:
    zone, publisher = shared
    await publisher.publish(FIRST, (), {HOST}, synced=True)
    assert HOST not in zone.names
    assert publisher.refused_at({HOST}) == [SECOND]
    await publisher.publish(SECOND, RECORDS, {HOST}, synced=True)
    assert zone.names[HOST].owner == Owner("uid", 1, str(SECOND))
    assert publisher.refused_at({HOST}) == []
