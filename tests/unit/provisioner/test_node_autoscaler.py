"""The node autoscaler's changes on simulated hosts, together with operators' commands and with kills."""

import asyncio
import contextlib
import itertools
import math
import sys
from unittest import mock

import pytest

from cluster.node_autoscaler.model import Decision, Policy
from inventory.errors import InvalidInventoryError
from inventory.load_pools import pool_from_options
from provisioner.actions.autoscaler import local_service
from provisioner.actions.autoscaler.handover import local_lock
from provisioner.actions.autoscaler.inputs import pool_input
from provisioner.actions.scaling.leader import Leader
from provisioner.actions.scaling.worker import apply_option
from provisioner.errors import ProvisionError
from provisioner.operation_record import unfinished_operations
from provisioner.phases.join_nodes import start_node_services
from provisioner.pools.scaling import Scaling, fingerprint
from provisioner.state import ClusterHome, LockedError
from tests.long_runs import LONG
from tests.operators.history import run_history
from tests.operators.properties import check_inventory_is_applied
from tests.operators.simulated.seams import replaced
from tests.operators.simulated.site import simulated_site
from tests.operators.site import KILLED
from tests.waiting import eventually


class Cluster:
    """One master, and the pool `web` with up to two nodes."""

    def __init__(self, site):
        self.team, self.site, self.home = run_history(site, 1, [], size=(1, 0)), site, ClusterHome(site.home(0), "sim")
        groups = {"web": {"labels": {"from": "group"}}}
        inventory = {"node_autoscaler": {"external": True}, "pools": {"web": {"max": 2}}, "groups": groups}
        self.reconcile = ["cluster", "sim", self.team.inventory_option(inventory)]
        self.team.succeed(*self.reconcile)

    @property
    def pools(self):
        return self.home.read_record().pools

    def apply(self, add=0, remove=(), cause="unneeded", kill_at=0, basis=""):
        scaling = Scaling(basis or fingerprint(self.pools), [("web", "")] * add, dict.fromkeys(remove, cause))
        result = self.team.run(["pools", "autoscale", "sim", apply_option(scaling)], kill_at)
        assert result.exit_code in (0, KILLED), result
        return result

    def machines(self):
        names = (key.removesuffix(": power") for key in self.site.fingerprint() if key.endswith(": power"))
        return set(names) - {"sim-1"}

    def settled_members(self):
        """Return the members, after checking that the machines, the Nodes and the pool's size match them."""
        members = {member.name for member in self.pools.members}
        nodes = {key.rpartition("/")[2] for key in self.site.fingerprint() if key.startswith("/api/v1/nodes/")}
        assert members == self.machines() == nodes - {"sim-1"}
        assert self.team.succeed("pools", "list", "sim").events[-1]["pools"][0]["state"] == "up-to-date"
        return members


@pytest.fixture
def cluster(tmp_path):
    with simulated_site(tmp_path / "site", makes_machines=True) as site:
        yield Cluster(site)


@pytest.mark.parametrize(
    ("keys", "error"),
    [({"min": 1}, "also set `max`"), ({"min": 3, "max": 2}, "must not exceed"), ({"nodes": 1, "max": 2}, "use `min`")],
)
def test_contradictory_sizes_are_rejected(keys, error):
    with pytest.raises(InvalidInventoryError, match=error):
        pool_from_options("web", keys)


@pytest.mark.timeout(1800)
def test_a_kill_at_any_step_of_a_replacement_leaks_no_machine(cluster):
    cluster.apply(add=1)
    for number, failpoint in enumerate(itertools.count(1, 1 if LONG else 23), start=1):
        cause = "not-ready" if number % 3 == 0 else "unneeded"
        if cause == "not-ready":
            cluster.site.power_off(f"sim-web-{number}")
        result = cluster.apply(add=1, remove=[f"sim-web-{number}"], cause=cause, kill_at=failpoint)
        assert cluster.machines() <= {member.name for member in cluster.pools.members}, result

        cluster.apply()

        assert cluster.settled_members() == {f"sim-web-{number + 1}"}, result
        if result.exit_code != KILLED:
            break
    assert failpoint > 40
    print(f"{failpoint} failpoints")


def test_the_autoscaler_and_commands_do_not_undo_each_other(cluster):
    team = cluster.team
    cluster.apply(add=5)
    team.succeed(*cluster.reconcile)
    assert cluster.settled_members() == {"sim-web-1", "sim-web-2"}
    assert "the autoscaler would change it" in str(team.run(["pools", "update", "sim", "web", "--nodes=1"]))

    cluster.apply(remove=["sim-web-1"], kill_at="recorded the decision")
    team.succeed(*cluster.reconcile)
    assert cluster.settled_members() == {"sim-web-2"}

    outdated = fingerprint(cluster.pools)
    team.succeed("pools", "update", "sim", "web", "--min=1")
    cluster.apply(remove=["sim-web-2"], basis=outdated)
    assert cluster.settled_members() == {"sim-web-2"}

    team.run(["pools", "update", "sim", "web", "--instance-type=large"], "did sim-web-3/machine")
    before = cluster.pools
    cluster.apply(remove=["sim-web-2"])
    assert cluster.pools == before

    team.succeed("pools", "update", "sim", "web")
    team.run(["upgrade", "sim", f"--to={cluster.site.other_release(0)}"], 30)
    cluster.apply(add=1)
    assert cluster.settled_members() == {"sim-web-3"}

    team.succeed("upgrade", "sim", f"--to={cluster.site.other_release(0)}")
    cluster.apply(add=1)
    team.succeed("pools", "update", "sim", "web", "--no-autoscaling")
    assert cluster.settled_members() == {"sim-web-3", "sim-web-4"}
    check_inventory_is_applied(team)


def test_a_machine_that_does_not_join_is_deleted_and_a_blocked_drain_is_undone(cluster):
    start = "provisioner.phases.join_nodes:start_node_services"

    async def fail_on_second(run):
        if run.spec.hosts[0].name == "sim-web-2":
            raise ProvisionError("cannot start the kubelet", why="it crashes", next_step="")
        await start_node_services(run)

    async def has_pods(*_):
        metadata = {"name": "guarded", "namespace": "default", "uid": "1", "deletionTimestamp": "now"}
        return [{"metadata": metadata, "spec": {}}]

    with replaced(start, fail_on_second):
        [(pool, _, why)] = cluster.apply(add=2).events[-1]["not_joined"]
    assert (pool, "it crashes" in why, cluster.settled_members()) == ("web", True, {"sim-web-1"})

    with replaced("cluster.maintenance.drain:pods_to_evict", has_pods):
        assert "default/guarded" in cluster.apply(remove=["sim-web-1"]).events[-1]["not_removed"]["sim-web-1"]
    assert cluster.settled_members() == {"sim-web-1"}
    assert not cluster.site.fingerprint()["/api/v1/nodes/sim-web-1"]["spec"].get("unschedulable")

    described = pool_input(
        cluster.home, cluster.home.read_record(), cluster.pools.pool("web"), {}, lost=(), interrupted=()
    )
    assert described.labels.items() >= {"from": "group", "hanse.io/pool": "web"}.items()


def test_a_command_waits_for_the_autoscaler_but_not_for_another_command(tmp_path):
    home = ClusterHome(tmp_path, "dev")
    with contextlib.ExitStack() as holder:
        holder.enter_context(home.lock())
        progress = mock.Mock(line=mock.Mock(side_effect=lambda _: holder.close()))
        with pytest.raises(LockedError), local_lock(home, progress):
            pass

        (home.path / "lock").write_text("1 (provision pools autoscale)")
        with local_lock(home, progress):
            progress.line.assert_called_once_with("waiting until the node autoscaler has finished its change")


def test_the_local_unit_is_enabled_and_removed(tmp_path, monkeypatch):
    home, commands = ClusterHome(tmp_path / "100% mine", "dev"), []
    monkeypatch.setenv("HANSE_HOME", str(tmp_path / "100% mine"))
    monkeypatch.setattr(local_service, "UNITS", tmp_path)
    monkeypatch.setattr(local_service, "has_systemd", lambda: True)
    monkeypatch.setattr(local_service, "run_program", lambda argv: commands.append(argv[1]))

    local_service.start_service(home, print)
    [unit] = tmp_path.glob("*.service")
    assert f'Environment="HANSE_HOME={tmp_path}/100%% mine"\n' in unit.read_text()
    local_service.stop_service(home)

    assert (unit.exists(), commands) == (False, ["daemon-reload", "enable", "restart", "disable", "daemon-reload"])


def test_the_background_process_is_restarted_only_after_an_update_of_hanse(tmp_path, monkeypatch):
    home = ClusterHome(tmp_path, "dev")
    home.make()
    script = f"""
import pathlib, signal
from provisioner.actions.autoscaler.local_service import ClusterHome, only_instance
with only_instance(ClusterHome(pathlib.Path({str(tmp_path)!r}), "dev")):
    signal.pause()
"""
    monkeypatch.setattr(local_service, "has_systemd", lambda: False)
    monkeypatch.setattr(local_service, "service_command", lambda _: [sys.executable, "-c", script])

    def start(program):
        monkeypatch.setattr(local_service, "program_digest", lambda: program)
        local_service.start_service(home, print)
        return eventually(lambda: local_service.running_process(home), "the autoscaler runs")

    try:
        assert start("old") == start("old") != start("new")
    finally:
        local_service.stop_service(home)


def test_status_reports_a_service_that_is_not_running(cluster):
    inventory = {**cluster.team.inventory(), "node_autoscaler": {"external": False}}
    with mock.patch.object(local_service, "start_service"):
        cluster.team.succeed("cluster", "sim", cluster.team.inventory_option(inventory))

    [advice] = cluster.team.succeed("status", "sim").events[-1]["advice"]

    assert (advice["command"], "autoscaler is not running" in advice["reason"]) == ("provision cluster sim", True)


def test_the_leader_explains_failed_removals_and_paused_pools(cluster):
    def explanations():
        leader = Leader(cluster.home, mock.Mock(), mock.Mock(), asyncio.Lock())
        leader._advisor.decide = mock.AsyncMock(return_value=Decision())
        leader._next_search, leader._not_removed = math.inf, {"sim-web-1": "a budget blocks it"}
        return asyncio.run(leader._decide(cluster.home.read_record(), Policy())).explanations

    cluster.apply(add=1)
    assert explanations() == {"web": ["The last attempt to remove sim-web-1 failed: a budget blocks it."]}
    cluster.team.run(["pools", "update", "sim", "web", "--min=2"], "did sim-web-2/machine")
    assert explanations() == {"web": ["Paused until `provision pools update sim web` has finished."]}


def test_nodes_join_and_leave_while_a_ca_rotation_waits_for_its_last_stage(cluster):
    cluster.apply(add=1)
    cluster.team.succeed("certs", "rotate-ca", "sim")

    cluster.apply(add=1, remove=["sim-web-1"])

    assert cluster.settled_members() == {"sim-web-2"}
    cluster.team.succeed("certs", "rotate-ca", "sim")
    assert not unfinished_operations(cluster.home)
