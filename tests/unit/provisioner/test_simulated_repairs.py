"""Replacing an etcd member, and rolling back a failed upgrade, on simulated hosts."""

import pytest

from provisioner.actions.upgrade import steps
from provisioner.errors import ProvisionError
from tests.operators.history import run_history
from tests.operators.properties import follow_advice
from tests.operators.simulated.site import simulated_site
from tests.operators.site import KILLED


@pytest.fixture
def site(tmp_path):
    with simulated_site(tmp_path / "site", makes_machines=True) as simulated:
        yield simulated


@pytest.fixture
def team(site):
    return run_history(site, 1, [], size=(3, 0))


@pytest.mark.parametrize("failpoint", ["did sim-3/wipe", "did sim-3/files"])
def test_interrupted_replacement_ends_with_a_new_voting_member(site, team, failpoint):
    world = site._world
    old = world.member_on(world.named("sim-3")).id

    assert team.run(["etcd", "repair", "sim", "--replace=sim-3"], failpoint).exit_code == KILLED
    follow_advice(team, 0)

    member = world.member_on(world.named("sim-3"))
    assert member.id != old
    assert [other.is_learner for other in member.etcd.members] == [False] * 3


def test_failed_health_check_returns_every_host_to_its_release(site, team, monkeypatch):
    old, new = team.status["hosts"][0]["release"], site.other_release(team.operator)
    checked = []

    async def wait_passing(run, _client, host, _check):
        checked.append((host.name, run.facts_of(host).release))
        if checked[-1] == ("sim-2", new):
            raise ProvisionError("the API server fails", why="", next_step="")

    monkeypatch.setattr(steps, "wait_passing", wait_passing)

    assert "all hosts were rolled back" in str(team.run(["upgrade", "sim", f"--to={new}"]))
    assert list(dict.fromkeys(checked)) == [("sim-1", new), ("sim-2", new), ("sim-2", old), ("sim-1", old)]
    team.succeed("status", "sim")
