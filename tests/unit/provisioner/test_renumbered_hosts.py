"""Simulated hosts get new addresses and new disks. tests/machines/test_8_renumbering.py does so with real ones."""

import contextlib
import copy
import re
import shlex
import subprocess

import pytest

from cluster.pki.revoked_nodes import NAME as REVOKED
from tests.operators.commands import COMMANDS, with_addresses
from tests.operators.history import Fault, Step, run_history
from tests.operators.properties import REJECTED, BadAdviceError, check_nothing_lost, follow_advice, run_checked
from tests.operators.simulated.seams import replaced
from tests.operators.simulated.site import simulated_site
from tests.operators.site import KILLED


@contextlib.contextmanager
def cluster(tmp_path, size=(3, 0)):
    with simulated_site(tmp_path / "site", makes_machines=False) as site:
        yield site, run_history(site, 1, [], size=size)


def rejection(team, *arguments):
    result = run_checked(team, arguments)
    assert result.exit_code in REJECTED, result
    return str(result)


def advised(team):
    return [advice["command"] for advice in team.run(["status", "sim"]).events[-1]["advice"]]


@pytest.mark.parametrize(
    "step",
    [
        Step("renumber_all_hosts", Fault.KILL, "etcd runs with relays"),
        Step("swap_addresses", Fault.KILL, "before record"),
        Step("reinstall_host", Fault.KILL, "after snapshot"),
    ],
    ids=lambda step: step.command,
)
def test_an_interrupted_change_resumes(step, tmp_path):
    with simulated_site(tmp_path / "site", makes_machines=False) as site:
        team = run_history(site, 1, [step], size=(3, 0))

    assert any(f"killed {step.at}" in line for line in team.log)


def test_a_resumed_run_still_waits_for_the_api_to_have_the_new_addresses(tmp_path):
    with cluster(tmp_path, (1, 1)) as (site, team):
        renumbering = ["cluster", "sim", with_addresses(team, team.inventory(), site.renumber({"host-2": ""}))]
        assert team.run(renumbering, "after record").exit_code == KILLED
        site._world.reported_addresses["host-2"] = "127.8.0.2"

        for _ in range(2):  # the second run has nothing else to do
            assert "Node host-2 has 127.8.0.2" in str(team.run(renumbering))

        site._world.reported_addresses.clear()
        site._world.changed()
        team.succeed(*renumbering)


@pytest.mark.parametrize(("size", "is_lost"), [((1, 1), True), ((3, 0), False)])
def test_all_hosts_move_although_one_is_down(size, is_lost, tmp_path):
    with cluster(tmp_path, size) as (site, team):
        down, renumbering = team.hosts()[-1], COMMANDS["renumber_all_hosts"].prepare(team)
        site.power_off(down)
        assert f"add --without {down}" in str(team.run(renumbering))
        assert "most of etcd's members" in rejection(team, *renumbering, f"--without={down}", "--without=host-1")

        team.succeed(*renumbering, f"--without={down}")

        assert team.run(["status", "sim"]).events[-1]["hosts"][0]["node"] == "Ready"
        assert team.succeed("cluster", "sim", f"--without={down}").events[-1]["changes"] == 0
        slower = team.inventory_option({**team.inventory(), "kubelet": {"maxPods": 7}})
        assert "settings cannot change" in rejection(team, "cluster", "sim", slower, f"--without={down}")
        if is_lost:
            team.succeed("nodes", "remove", "sim", down, "--dead")
        team.remedy = ()
        follow_advice(team)
        check_nothing_lost(team)


def test_a_master_that_keeps_its_old_peer_address_is_detected(tmp_path):
    with cluster(tmp_path) as (site, team):
        site.set_peer_address("host-3", "127.8.1.3")
        with (
            replaced("provisioner.operations.member_hosts:compare_members", lambda *_: []),
            pytest.raises(BadAdviceError, match=r"etcd knows host-3 as https://127\.8\.1\.3"),
        ):
            follow_advice(team)


def test_an_upgrade_warns_of_an_old_peer_address(tmp_path):
    with cluster(tmp_path) as (site, team):
        dry_run = [*COMMANDS["upgrade"].prepare(team), "--dry-run"]
        assert "etcd knows" not in str(team.run(dry_run).events)

        site.set_peer_address("host-3", "127.8.1.3")

        assert re.search(r"warning: etcd knows host-3 .*provision etcd repair sim", str(team.run(dry_run).events))


def test_old_peer_addresses_are_reported_and_each_command_corrects_them(tmp_path):
    with cluster(tmp_path) as (site, team):
        for arguments in (["cluster", "sim"], ["etcd", "repair", "sim", "--replace=host-1"], []):
            site.set_peer_address("host-2", "127.8.1.2")
            site.set_peer_address("host-3", "127.8.1.3")
            assert advised(team) == ["provision etcd repair sim"]

            team.succeed(*arguments or COMMANDS["replace_host"].prepare(team))

            assert team.run(["status", "sim"]).events[-1]["healthy"]


def test_two_masters_with_old_peer_addresses_get_their_quorum_back_without_the_third(tmp_path):
    with cluster(tmp_path) as (site, team):
        site.set_peer_address("host-2", "127.8.1.2")
        site.set_peer_address("host-3", "127.8.1.3")
        site.power_off("host-1")
        assert "provision etcd repair sim" in advised(team)

        team.succeed("etcd", "repair", "sim")

        assert site._world.has_quorum(site._world.named("host-2"))


def test_a_member_without_a_host_and_a_host_without_a_member_are_repaired(tmp_path):
    with cluster(tmp_path) as (site, team):
        etcd = site._store()
        etcd.members.remove(site._world.member_on(site._world.named("host-3")))
        site._world.add_member(etcd, "127.8.1.9", is_learner=True)
        site._world.changed()
        assert {each["kind"] for each in team.run(["status", "sim"]).events[-1]["member_mismatches"]} == {
            "no-host",
            "missing",
        }

        follow_advice(team)

        check_nothing_lost(team)


def test_what_is_not_a_new_address_of_the_same_machine_is_rejected(tmp_path):
    with cluster(tmp_path) as (site, team):
        inventory, world = team.inventory(), site._world
        pins = (site.state(0) / "known_hosts").read_text()
        swapped = with_addresses(team, inventory, {"host-1": "127.8.0.2", "host-2": "127.8.0.1"})
        assert "is host-2, not host-1" in rejection(team, "cluster", "sim", swapped)

        world.hosts["127.8.1.3"] = clone = copy.deepcopy(world.named("host-3"))
        clone.address, clone.boots = "127.8.1.3", 7
        moved = with_addresses(team, inventory, {"host-3": clone.address})
        assert "still runs at its old address" in rejection(team, "cluster", "sim", moved)

        del world.hosts["127.8.0.3"]
        world.changed()
        slower = with_addresses(team, {**inventory, "kubelet": {"maxPods": 7}}, {"host-3": clone.address})
        assert "addresses and settings" in rejection(team, "cluster", "sim", slower)
        larger = {**inventory, "hosts": [*inventory["hosts"], {**site.new_host(), "roles": ["node"]}]}
        adding = with_addresses(team, larger, {"host-3": clone.address})
        assert "changes the addresses of existing hosts" in rejection(team, "nodes", "add", "sim", adding)
        assert (site.state(0) / "known_hosts").read_text() == pins


def test_the_advice_for_a_reinstalled_master_leads_to_its_replacement(tmp_path):
    with cluster(tmp_path) as (site, team):
        assert "was not reinstalled" in rejection(team, "nodes", "replace", "sim", "host-3", "--dead")
        site.reinstall("host-3", keeps_address=True)
        assert "nodes accept-key sim host-3" in str(team.run(["nodes", "replace", "sim", "host-3", "--dead"]))
        team.succeed("nodes", "accept-key", "sim", "host-3", f"--fingerprint={site._world.named('host-3').key}")
        for other_way in (["cluster", "sim"], ["etcd", "repair", "sim", "--replace=host-3"]):
            assert "nodes replace sim host-3" in rejection(team, *other_way)

        follow_advice(team)

        check_nothing_lost(team)
        assert team.hosts() == ["host-1", "host-2", "host-3"]


def test_a_reinstalled_machine_may_also_return_under_another_name(tmp_path):
    with cluster(tmp_path) as (site, team):
        inventory = team.inventory()
        site.reinstall("host-3", keeps_address=True)
        site._world.named("host-3").name = inventory["hosts"][2]["name"] = "other"
        replace = ("nodes", "replace", "sim", "host-3", team.inventory_option(inventory), "--accept-new-host-keys")
        assert "add --dead" in rejection(team, *replace)

        team.succeed(*replace, "--dead")

        follow_advice(team)
        assert team.hosts() == ["host-1", "host-2", "other"]


@pytest.mark.parametrize(("size", "lost"), [((1, 1), ["host-1"]), ((3, 0), ["host-2", "host-3"])])
def test_reinstalled_hosts_that_took_the_quorum_with_them_return_after_a_restore(size, lost, tmp_path):
    with cluster(tmp_path, size) as (site, team):
        option = team.inventory_option(team.inventory())
        for host in lost:
            site.reinstall(host, keeps_address=True)
        if size == (1, 1):
            assert "--on-new-hosts" in rejection(team, "nodes", "replace", "sim", "host-1", "--accept-new-host-keys")
            team.may_lose_writes = True
            team.succeed("etcd", "restore", "sim", "--on-new-hosts", option)

        follow_advice(team)

        check_nothing_lost(team)


@pytest.mark.parametrize(("size", "reinstalled"), [((1, 1), ["host-1"]), ((3, 0), ["host-2", "host-3"])])
def test_etcd_continues_with_the_data_that_has_survived_a_reinstallation(size, reinstalled, tmp_path):
    with cluster(tmp_path, size) as (site, team):
        site.write_secret(team.operator, "after-the-snapshot", "kept")
        for host in reinstalled:
            site.reinstall_around_etcd(host)
        replacing = team.run(["nodes", "replace", "sim", *reinstalled, "--accept-new-host-keys"])
        assert "etcd needs the data" in str(replacing)
        assert advised(team)[0] == "provision cluster sim"

        follow_advice(team)

        assert site.read_secrets(team.operator)["after-the-snapshot"] == "kept"


def test_all_new_keys_are_pinned_before_the_surviving_data_is_used(tmp_path):
    with simulated_site(tmp_path / "site", makes_machines=False) as site:
        run_history(site, 1, [Step("reinstall_masters_around_etcd")], size=(3, 0))


def test_the_data_of_another_etcd_on_a_reinstalled_host_is_not_started(tmp_path):
    with cluster(tmp_path, (1, 0)) as (site, team):
        site.reinstall_around_etcd("host-1")
        host = site._world.named("host-1")
        host.earlier_ca = "that of another cluster"
        team.succeed("nodes", "accept-key", "sim", "host-1", f"--fingerprint={host.key}")

        assert "another etcd" in rejection(team, "cluster", "sim")


def test_a_worker_that_was_removed_as_dead_returns_with_another_disk(tmp_path):
    with cluster(tmp_path, (1, 1)) as (site, team):
        add = ["nodes", "add", "sim", team.inventory_option(team.inventory()), "--accept-new-host-keys"]
        site.power_off("host-2")
        team.succeed("nodes", "remove", "sim", "host-2", "--dead")
        site.reinstall("host-2", keeps_address=True)

        forget = re.search(r"`(ssh-keygen -R [^`]+)`", team.run(add).events[-1]["next_step"])[1]
        subprocess.run(shlex.split(forget), check=True, capture_output=True)
        team.succeed(*add)

        assert "host-2" in site._store().objects[f"/api/v1/namespaces/kube-system/configmaps/{REVOKED}"]["data"]


def test_a_copy_of_a_master_is_not_added(tmp_path):
    with cluster(tmp_path, (1, 1)) as (site, team):
        inventory, new = team.inventory(), site.new_host()
        site._world.named(new["name"]).files = dict(site._world.named("host-1").files)
        inventory["hosts"].append(new | {"roles": ["node"]})

        assert "is host-1, or a copy of it" in rejection(team, "nodes", "add", "sim", team.inventory_option(inventory))


def test_the_claims_of_a_reinstalled_worker_are_kept_and_named(tmp_path):
    with simulated_site(tmp_path / "site", makes_machines=False) as site:
        team = run_history(site, 1, [Step("add_database")], size=(1, 1))
        site.reinstall("host-2", keeps_address=True)

        result = team.succeed("nodes", "replace", "sim", "host-2", "--accept-new-host-keys")

        assert site.databases() == team.claims
        assert "backup restore-lost sim --lost-disk host-2" in result.stdout
