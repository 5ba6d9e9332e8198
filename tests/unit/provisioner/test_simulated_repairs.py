"""Replacing an etcd member, and rolling back a failed upgrade, on simulated hosts."""

import pytest

from provisioner.actions.upgrade import steps
from provisioner.errors import ProvisionError
from tests.operators.commands import take_snapshot
from tests.operators.history import run_history
from tests.operators.properties import check_nothing_lost, follow_advice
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


@pytest.mark.parametrize("size", [(1, 0), (3, 0)])
def test_no_command_takes_an_unmounted_disk_for_lost_data(size, tmp_path):
    with simulated_site(tmp_path / "site", makes_machines=False) as site:
        team = run_history(site, 1, [], size=size)
        take_snapshot(team)
        site.unmount_etcd("host-1")

        [advice] = team.run(["status", "sim"]).events[-1]["advice"]
        assert "systemctl start /var/lib/etcd" in advice["manual_step"]
        for command in ("cluster sim", "etcd repair sim --replace=host-1", f"etcd restore sim {team.snapshot.path}"):
            assert "etcd's disk is not mounted" in str(team.run(command.split()))

        follow_advice(team)
        check_nothing_lost(team)


def test_a_member_that_cannot_start_leads_to_its_replacement(site, team):
    host = site._world.named("sim-3")
    site._world.broken.add((host.name, "etcd", host.processes["etcd"].version))
    host.stop("etcd")

    assert "etcd repair sim --replace sim-3" in str(team.run(["cluster", "sim"]))


def test_little_free_space_does_not_keep_a_service_from_being_started(site, team):
    host = site._world.named("sim-2")
    host.free = {"/opt/hanse/releases": 800 << 20, "/var/lib": 1 << 30}
    host.stop("kubelet")

    team.succeed("cluster", "sim")

    assert host.is_active("kubelet")
    assert "A disk is nearly full" in team.run(["status", "sim"]).events[-1]["advice"][0]["reason"]
    host.remove("/opt/hanse/releases")
    assert "has 800 MB free" in str(team.run(["cluster", "sim"]))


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
