"""A change of settings is undone only for a fault that it caused. Three etcd members and two workers are simulated."""

import contextlib
import dataclasses
import json

import pytest

from provisioner.actions.settings import roll_out
from provisioner.errors import ProvisionError
from provisioner.facts.host_facts import ALL_UNITS, HostFacts, UnitFacts
from provisioner.phases.health_gate import Check
from provisioner.transports.base import CommandResult
from tests.fakes.fake_transport import FakeTransport
from tests.unit.provisioner.counted_work import run_of

QUOTA = 4 << 30
DONE = CommandResult(0, "", "")


class Cluster:
    def __init__(self, folder, monkeypatch):
        self.run = run_of(folder, 5)
        self.installed = dict.fromkeys(self.run.facts, self.run.spec)
        self.is_full = False
        self.broken = set()
        """(host, check) pairs that fail with any settings."""
        self.broken_by_change = set()
        for name in self.installed:
            self.run.facts[name] = HostFacts(files_hash="files", units=dict.fromkeys(ALL_UNITS, UnitFacts(active=True)))
            self.run.transports[name] = transport = FakeTransport(name)
            transport.answers |= dict.fromkeys(("sh", "systemctl"), lambda *_: DONE)
            transport.answers["/opt/hanse/current/bin/etcdctl"] = self._etcdctl
        for function in (self.write_files, self.wait_passing, self.failing_checks):
            monkeypatch.setattr(roll_out, function.__name__, function)
        monkeypatch.setattr(roll_out, "are_written", lambda run, hosts: self.installed[hosts[0].name] == run.spec)
        monkeypatch.setattr(roll_out, "admin_client", lambda _: contextlib.nullcontext())
        for name in ("api_is_ready", "gather_facts"):
            monkeypatch.setattr(roll_out, name, self._succeed)

    async def _succeed(self, *_):
        return True

    def _etcdctl(self, argv, _):
        if "disarm" in argv:
            self.is_full = any(self.installed[host.name].etcd.quota_bytes <= QUOTA for host in self.run.spec.masters)
        if "list" in argv and self.is_full:
            return CommandResult(0, "memberID:1 alarm:NOSPACE\n", "")
        status = {"header": {"member_id": 1}, "version": "3.5.30", "dbSize": QUOTA}
        return CommandResult(int("health" in argv and self.is_full), json.dumps([{"Status": status}]), "")

    async def write_files(self, run, hosts):
        self.installed |= {host.name: run.spec for host in hosts}

    def _fails(self, host, check):
        is_changed = self.installed[host.name] != self.run.spec
        return (host.name, check) in self.broken | (self.broken_by_change if is_changed else set())

    async def failing_checks(self, _run, _client, host):
        return {check for check in Check if self._fails(host, check)}

    async def wait_passing(self, _run, _client, host, check):
        if self._fails(host, check) or (check is Check.POD and self.is_full):
            raise ProvisionError(f"{check} fails", why="simulated", next_step="", host=host.name)

    def with_quota(self, quota):
        return dataclasses.replace(self.run.spec, etcd=dataclasses.replace(self.run.spec.etcd, quota_bytes=quota))

    async def set_quota(self, quota):
        await roll_out.roll_out_settings(dataclasses.replace(self.run, spec=self.with_quota(quota)), self.run.spec)

    @property
    def quotas(self):
        return {self.installed[host.name].etcd.quota_bytes for host in self.run.spec.masters}


@pytest.fixture
def cluster(tmp_path, monkeypatch):
    return Cluster(tmp_path, monkeypatch)


async def test_alarm_is_disarmed_when_every_member_has_the_higher_quota(cluster):
    cluster.is_full = True

    await cluster.set_quota(2 * QUOTA)

    assert (cluster.quotas, cluster.is_full) == ({2 * QUOTA}, False)


async def test_change_that_leaves_etcd_full_is_rejected_before_it_begins(cluster):
    cluster.is_full = True

    with pytest.raises(ProvisionError, match=r"out of space.*etcd repair dev.*above 4772185885"):
        await cluster.set_quota(QUOTA + 1)

    assert cluster.quotas == {QUOTA}


async def test_change_of_etcd_is_rejected_while_a_machine_of_a_member_is_stopped(cluster):
    del cluster.run.transports["dev-2"], cluster.run.facts["dev-2"]

    with pytest.raises(ProvisionError, match=r"a member is down: the machine of dev-2 is not running"):
        await cluster.set_quota(2 * QUOTA)

    assert cluster.quotas == {QUOTA}


async def test_check_that_failed_before_does_not_undo_the_change(cluster):
    cluster.broken = {("dev-2", Check.NODE)}

    await cluster.set_quota(2 * QUOTA)

    assert cluster.quotas == {2 * QUOTA}


async def test_new_fault_on_an_unhealthy_host_undoes_the_change(cluster):
    cluster.broken, cluster.broken_by_change = {("dev-2", Check.NODE)}, {("dev-2", Check.API)}

    with pytest.raises(ProvisionError, match="dev-2: the new settings failed and were rolled back: the API server"):
        await cluster.set_quota(2 * QUOTA)

    assert cluster.quotas == {QUOTA}


async def test_fault_from_an_interrupted_change_is_not_excused(cluster):
    cluster.broken_by_change = {("dev-1", Check.API)}
    cluster.installed["dev-1"] = cluster.with_quota(2 * QUOTA)

    with pytest.raises(ProvisionError, match="rolled back"):
        await cluster.set_quota(2 * QUOTA)

    assert cluster.quotas == {QUOTA}
