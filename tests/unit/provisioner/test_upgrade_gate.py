"""An upgrade is judged only by the checks that a host passed before it."""

import itertools
from unittest import mock

import pytest

from provisioner.actions.upgrade import steps
from provisioner.bundle.model import Bundle
from provisioner.errors import ProvisionError
from provisioner.facts.host_facts import HostFacts, UnitFacts
from provisioner.phases import health_gate
from provisioner.phases.health_gate import Check
from tests.unit.provisioner.counted_work import run_of


@pytest.fixture
def upgrade_host(tmp_path, monkeypatch):
    async def upgrade_host(release, failing_before, failing_after):
        async def failing_checks(*_):
            return failing_before

        async def wait_passing(_run, _client, _host, check):
            if check in failing_after:
                raise ProvisionError(f"{check} fails", why="", next_step="")

        async def install(*_):
            """There is no host to change."""

        monkeypatch.setattr(steps, "failing_checks", failing_checks)
        monkeypatch.setattr(steps, "wait_passing", wait_passing)
        monkeypatch.setattr(steps.UpgradeSteps, "upgrade", install)
        run = run_of(tmp_path, 1)
        run.facts["dev-1"] = HostFacts(release=release)
        work = steps.UpgradeSteps(run, Bundle("new"), None, etcd_apart=False)
        await work.upgrade_with_hook(run.spec.hosts[0])
        await work.gate(run.spec.hosts[0])

    return upgrade_host


async def test_check_that_failed_before_only_causes_a_warning(upgrade_host, capsys):
    await upgrade_host("old", {Check.NODE, Check.POD}, {Check.NODE, Check.POD})

    assert "unhealthy before the upgrade, so not checked after it: the Node, a test Pod" in capsys.readouterr().out


async def test_other_checks_still_apply(upgrade_host):
    with pytest.raises(ProvisionError, match="the API server fails"):
        await upgrade_host("old", {Check.NODE}, {Check.API, Check.NODE})


async def test_resumed_upgrade_does_not_excuse_a_fault_of_the_new_release(upgrade_host):
    with pytest.raises(ProvisionError, match="the Node fails"):
        await upgrade_host("new", {Check.NODE}, {Check.NODE})


@pytest.fixture
def restart_master(tmp_path, monkeypatch):
    """Upgrade a master whose scheduler is running, or not, each time that its facts are read."""

    async def restart_master(scheduler_states):
        async def gather_facts(run, hosts):
            units = {unit: UnitFacts(active=True) for unit in steps.CONTROL_PLANE_UNITS}
            run.facts["dev-1"] = HostFacts(units=units | {"kube-scheduler": UnitFacts(active=next(scheduler_states))})

        monkeypatch.setattr(health_gate, "gather_facts", gather_facts)
        monkeypatch.setattr(steps.BatchedFiles, "install", mock.AsyncMock())
        for name in (
            "restart_member",
            "start_control_plane",
            "start_runtime",
            "start_node_services",
            "start_monitoring",
        ):
            monkeypatch.setattr(steps, name, mock.AsyncMock())
        run = run_of(tmp_path, 1)
        await steps.UpgradeSteps(run, Bundle("new"), None, etcd_apart=False).upgrade(run.spec.hosts[0])
        return run.facts["dev-1"]

    return restart_master


async def test_upgrade_waits_for_a_scheduler_that_lost_its_lease(restart_master):
    facts = await restart_master(iter([False, True]))

    assert facts.unit("kube-scheduler").active


async def test_scheduler_that_does_not_return_is_named(restart_master, monkeypatch):
    monkeypatch.setattr(health_gate, "READY_TIMEOUT", 0.1)

    with pytest.raises(ProvisionError, match=r"dev-1: services are not running.*journalctl -u kube-scheduler"):
        await restart_master(itertools.repeat(False))
