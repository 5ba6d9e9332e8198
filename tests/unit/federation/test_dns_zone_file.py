"""The name server saves its zone, and serves it after a restart with a serial that never decreases."""

import pytest

from cluster.dns.wire import Type
from cluster.machinery.objects import Key
from federation.api.resources import DNS_RECORD_SETS
from federation.dns.recordsets import RecordSet, Target, to_spec
from federation.dns_server.zone import FederationZone
from federation.dns_server.zone_file import ZoneFile
from federation.host.supervisor import Backoff
from tests.federations.simulated.stack import background
from tests.waiting import until

SERVERS = {"ns1.example.com": ["192.0.2.53"]}
WEB = Key("shop", "web")


class RecordSets:
    """The part of an informer that the zone file reads."""

    def __init__(self, zone):
        self.zone, self.objects, self.handlers = zone, [], []

    def list(self):
        return self.objects

    def add_handler(self, on_add, *_):
        self.handlers.append(on_add)

    def publish(self, address, version):
        metadata = WEB._asdict()
        self.objects = [{"kind": DNS_RECORD_SETS.kind, "metadata": metadata, "spec": to_spec(records(address))}]
        self.zone.put(WEB, records(address), version)
        for handler in self.handlers:
            handler(self.objects[0])


def records(address):
    return [RecordSet("web.example.com", "A", 5, (Target(address),))]


def restarted(folder, servers=SERVERS):
    zone = FederationZone("example.com", servers)
    ZoneFile(folder, zone, servers).load()
    return zone


@pytest.fixture
async def served(tmp_path):
    """A zone whose server was stopped right after a change."""
    zone = FederationZone("example.com", SERVERS, epoch=1000)
    zone.complete(1)
    record_sets = RecordSets(zone)
    record_sets.publish("192.0.2.1", 2)
    async with background(ZoneFile(tmp_path, zone, SERVERS).keep_current(record_sets)):
        await until((tmp_path / "example.com.json").exists, "the first save")
        record_sets.publish("192.0.2.2", 7)
    return zone


async def test_restarted_server_has_the_last_records_and_serial(served, tmp_path):
    zone = restarted(tmp_path)
    assert (zone.synced, zone.serial, zone.records()) == (True, 1007, served.records())


@pytest.mark.usefixtures("served")
@pytest.mark.parametrize(
    ("stored", "version", "serial"),
    [({WEB: records("192.0.2.2")}, 3, 1007), ({WEB: records("192.0.2.3")}, 3, 1008), ({}, 3, 1008), ({}, 50, 1050)],
)
async def test_serial_increases_with_changes_even_if_the_store_is_older(tmp_path, stored, version, serial):
    zone = restarted(tmp_path)
    zone.epoch = 1000
    zone.replace(stored, version)
    assert zone.serial == serial
    assert sum(record.type == Type.A for record in zone.records()) == len(SERVERS) + len(stored)


@pytest.mark.usefixtures("served")
async def test_new_name_server_increases_the_serial(tmp_path):
    assert restarted(tmp_path, {**SERVERS, "ns2.example.com": ["192.0.2.54"]}).serial == 1008


@pytest.mark.parametrize("content", ["", "[]", "{}", '{"serial": 1, "servers": [], "recordSets": [["a", "b", 3]]}'])
def test_damaged_file_is_not_served(tmp_path, content, caplog):
    (tmp_path / "example.com.json").write_text(content)
    assert not restarted(tmp_path).synced
    assert "ignoring the saved zone" in caplog.text


def test_restarts_slow_down_while_a_service_keeps_failing():
    backoff, starts = Backoff(), []
    for now in (*range(100), 500, 501):
        if backoff.is_due(now):
            backoff.record_start(now)
            starts.append(now)
    assert starts == [0, 1, 3, 7, 15, 31, 61, 91, 500, 501]
