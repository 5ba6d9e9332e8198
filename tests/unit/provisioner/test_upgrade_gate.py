"""An upgrade is judged only by the checks that a host passed before it."""

import pytest

from provisioner.actions.upgrade import steps
from provisioner.bundle.model import Bundle
from provisioner.errors import ProvisionError
from provisioner.facts.host_facts import HostFacts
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
