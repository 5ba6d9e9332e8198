"""A few generated histories on simulated hosts, and for each property a removed safeguard that it must detect."""

import asyncio
from unittest import mock

import pytest

from tests.operators.commands import COMMANDS
from tests.operators.history import Fault, Step, run_history, run_simulated
from tests.operators.properties import BadAdviceError, LostError, RejectedChangeError, follow_advice
from tests.operators.simulated import shell
from tests.operators.simulated.seams import replaced
from tests.operators.simulated.site import simulated_site
from tests.operators.simulated.world import NotSimulatedError, World


@pytest.mark.parametrize("seed", [1, 3, 4])
def test_nothing_is_lost_rejections_change_nothing_and_the_advice_heals(seed, tmp_path):
    run_simulated(seed, tmp_path / "site")


def test_replacing_the_only_master_resumes_after_its_member_was_removed(tmp_path):
    with simulated_site(tmp_path / "site", makes_machines=True) as site:
        team = run_history(site, 1, [Step("replace_host", Fault.KILL, "after etcd/remove sim-1")], size=(1, 0))

    assert any("killed after etcd/remove sim-1" in line for line in team.log)
    assert team.hosts() == ["sim-2"]


def test_a_wrong_clock_rejects_a_pool_before_it_is_stored(tmp_path):
    with simulated_site(tmp_path / "site", makes_machines=True) as site:
        team = run_history(site, 1, [Step("change_pool", Fault.OPERATOR_CLOCK)], size=(1, 0))

    assert any("pools add" in line and "the clocks do not match" in line for line in team.log)


def test_the_only_master_with_a_wrong_clock_is_not_replaced_halfway(tmp_path):
    with simulated_site(tmp_path / "site", makes_machines=False) as site:
        team = run_history(site, 1, [Step("replace_host", Fault.HOST_CLOCK)], size=(1, 0))

    assert team.hosts() == ["host-1"]


def test_a_colleague_without_the_release_is_advised_to_roll_an_upgrade_back(tmp_path):
    with simulated_site(tmp_path / "site", makes_machines=False) as site:
        team = run_history(site, 1, [Step("share_state")], size=(1, 0))
        team.run(COMMANDS["upgrade"].prepare(team), "begun snapshot")
        team.hand_over()
        follow_advice(team)

    assert any(line.endswith("provision upgrade sim --back: exit 0") for line in team.log)


def test_the_removal_of_an_unreachable_worker_is_resumed_once_it_is_back(tmp_path):
    with simulated_site(tmp_path / "site", makes_machines=False) as site:
        team = run_history(site, 1, [], size=(1, 1))
        site.power_off("host-2")
        assert team.run(["nodes", "remove", "sim", "host-2"]).exit_code == 4
        follow_advice(team)

    assert team.hosts() == ["host-1"]


SAFEGUARDS = {
    "a replaced encryption key is kept": (
        [Step("rotate_secret_key")],
        lambda: replaced("provisioner.phases.encryption_keys:retire", lambda pki, keys: None),
        LostError,
        "no longer has a key",
    ),
    "a restore installs the keys of its snapshot": (
        [Step("rotate_secret_key"), Step("restore")],
        lambda: replaced("provisioner.phases.encryption_keys:retired_names", lambda pki: []),
        LostError,
        "Secrets cannot be read",
    ),
    "the clocks are compared before a change is recorded": (
        [Step("add_masters", Fault.OPERATOR_CLOCK)],
        lambda: mock.patch.multiple(
            "provisioner.actions.nodes.begin_change",
            require_matching_clocks=mock.AsyncMock(),
            check_existing_hosts=mock.AsyncMock(),
        ),
        RejectedChangeError,
        "changing.json",
    ),
    "status reports an interrupted upgrade": (
        [Step("upgrade", Fault.KILL, "did host-1/upgrade")],
        lambda: replaced("provisioner.actions.status.unfinished:unfinished_work", lambda home, **_: []),
        BadAdviceError,
        "different releases",
    ),
    "status tells lost data from a stopped member": (
        [Step("lose_etcd_data")],
        lambda: mock.patch("provisioner.actions.status.advice._lost_members", return_value=()),
        BadAdviceError,
        "the advised command fails",
    ),
}


@pytest.mark.parametrize("safeguard", SAFEGUARDS)
def test_a_history_passes_with_a_safeguard_and_fails_without_it(safeguard, tmp_path):
    steps, removed, error, message = SAFEGUARDS[safeguard]

    def run(name):
        with simulated_site(tmp_path / name, makes_machines=False) as site:
            run_history(site, 1, steps, size=(1, 1))

    run("with")
    with removed(), pytest.raises(error, match=message):
        run("without")


@pytest.mark.parametrize("argv", [["reboot"], ["sh", "-c", "echo new"], ["systemctl", "mask", "etcd.service"]])
def test_an_unknown_host_command_is_an_error(argv):
    world = World()

    with pytest.raises(NotSimulatedError):
        asyncio.run(shell.run(world, world.add_host("host", "127.0.0.1"), argv, b""))
