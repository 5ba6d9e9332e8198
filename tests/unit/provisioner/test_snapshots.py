"""Snapshot encryption keys and restore plans."""

import pathlib

import pytest

from cluster.snapshots.seal import SnapshotLabel, public_key, sealed
from inventory.model import FederationSettings
from inventory.sources.nspawn import local_cluster
from provisioner.actions import describe
from provisioner.actions.etcd.restore import BUMP, bump, without_hosts
from provisioner.actions.etcd.restore_on_new_hosts import has_begun, kept_workers, planned_move
from provisioner.errors import InventoryError
from provisioner.operation_record import record_operation
from provisioner.snapshots.check import check_snapshot
from provisioner.snapshots.keys import PRIVATE_FILE, PUBLIC_FILE, ensure_keys, keys_pending, private_key
from provisioner.state import ClusterHome, ClusterRecord
from tests.unit.provisioner.planning import plan_restore

KEY = bytes(range(32))


def test_snapshot_of_another_cluster_is_rejected_by_its_label(tmp_path: pathlib.Path) -> None:
    for name in ("dev", "prod"):
        home = ClusterHome(tmp_path, name)
        home.pki.mkdir(parents=True)
        (home.pki / PRIVATE_FILE).write_bytes(KEY)
    label = SnapshotLabel("dev", 100, 7, "2026-03-01T12:00:00+00:00")
    (tmp_path / "a").write_bytes(b"".join(sealed([b"content"], public_key(KEY), label)))
    check_snapshot(ClusterHome(tmp_path, "dev"), tmp_path / "a")
    with pytest.raises(InventoryError, match=r"a belongs to another cluster: it was taken from dev, not prod"):
        check_snapshot(ClusterHome(tmp_path, "prod"), tmp_path / "a")


def test_keys_are_created_once_and_readable_only_by_the_owner(tmp_path: pathlib.Path) -> None:
    assert keys_pending(tmp_path)
    public = ensure_keys(tmp_path)

    assert (len(public), ensure_keys(tmp_path)) == (32, public)
    assert public_key(private_key(tmp_path)) == public
    assert {(tmp_path / name).stat().st_mode & 0o777 for name in (PRIVATE_FILE, PUBLIC_FILE)} == {0o600}
    (tmp_path / PUBLIC_FILE).unlink()
    assert keys_pending(tmp_path)
    assert ensure_keys(tmp_path) == public, "existing snapshots need the same key"
    assert not keys_pending(tmp_path)


def test_nothing_is_stopped_before_every_member_has_the_snapshot() -> None:
    spec = local_cluster("dev", 5, "10.89.0.0/24", "/key")
    plan = plan_restore(spec, "dev.snapshot")
    ids = [action.id for action in plan]
    stop = next(action for action in plan if action.id == "control-plane/stop")
    assert set(stop.after) == {"dev-1/send", "dev-2/send", "dev-3/send"}
    assert ids.index("control-plane/stop") < ids.index("etcd/stop") < ids.index("dev-1/restore")
    assert next(action for action in plan if action.id == "etcd/start").after == (
        "dev-1/restore",
        "dev-2/restore",
        "dev-3/restore",
    )
    assert plan.digest != plan_restore(spec, "other.snapshot").digest


def test_federation_services_are_stopped_and_started_like_masters() -> None:
    spec = local_cluster("fed", 3, "10.89.0.0/24", "/key", federation=FederationSettings(zone="fed.example.com"))
    plan = plan_restore(without_hosts(spec, []), "fed.snapshot")
    stop = next(action for action in plan if action.id == "control-plane/stop")
    assert (stop.what, len(stop.after)) == ("stop the control plane on 3 masters", 3)


def test_release_is_switched_while_all_services_are_stopped() -> None:
    spec = local_cluster("dev", 5, "10.89.0.0/24", "/key")
    plan = {action.id: action for action in plan_restore(spec, "a", dropped_keys=["key1"], release="older")}
    restored = ("dev-1/restore", "dev-2/restore", "dev-3/restore")
    assert "release/push" in plan["control-plane/stop"].after, "nothing is away while an archive travels"
    assert plan["release/files"].after == restored
    assert "release/files" in plan["etcd/start"].after
    assert "release/files" in plan["control-plane/keys"].after, "files are never installed concurrently"
    assert plan["release/services"].after == ("control-plane/start",)


def test_revisions_never_go_back_however_often_the_same_snapshot_is_restored() -> None:
    first = 500 + bump(500, floor=700)
    assert first > 700
    second = 500 + bump(500, floor=first + 40)
    assert second > first + 40
    assert bump(900, floor=0) == BUMP


def test_excluded_hosts_are_not_restored() -> None:
    spec = local_cluster("dev", 3, "10.89.0.0/24", "/key")
    left = without_hosts(spec, ["dev-2", "dev-3"])
    assert {action.host for action in plan_restore(left, "a.snapshot")} == {"", "dev-1"}
    with pytest.raises(InventoryError, match=r"dev-9 is not a host"):
        without_hosts(spec, ["dev-9"])
    with pytest.raises(InventoryError, match="--on-new-hosts"):
        without_hosts(spec, ["dev-1", "dev-2", "dev-3"])


def test_new_machines_stay_out_of_the_networks_that_the_cluster_keeps(
    tmp_path: pathlib.Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    avoided: list[str] = []
    monkeypatch.setattr(describe, "choose_subnet", lambda taken: avoided.extend(taken) or "10.89.200.0/24")
    pods, services, subnet = "10.89.0.0/17", "10.97.0.0/16", "10.89.128.0/24"
    record = ClusterRecord(
        provider="local", nodes=1, subnet=subnet, edits={"network": {"pod_cidr": pods, "service_cidr": services}}
    )
    planned_move(ClusterHome(tmp_path, "dev"), record, None, tmp_path / "one.snapshot")
    assert {pods, services, subnet} <= {*avoided}


def test_workers_are_kept_only_on_the_same_machine(tmp_path: pathlib.Path) -> None:
    def inventory(**numbers: int) -> str:
        roles = {"m": "control_plane, etcd", "w": "node"}
        hosts = (f"{{name: {name}, address: 192.0.2.{n}, roles: [{roles[name[0]]}]}}" for name, n in numbers.items())
        return f"hosts: [{', '.join(hosts)}]"

    home, snapshot = ClusterHome(tmp_path, "dev"), tmp_path / "one.snapshot"
    record = ClusterRecord(provider="static", inventory=inventory(m1=1, w1=2, w2=3, w3=4), inventory_name="old.yaml")
    (tmp_path / "new.yaml").write_text(inventory(m2=5, w1=2, w2=6))
    local = ClusterRecord(provider="local", nodes=2, masters=1, subnet="10.89.0.0/24")

    moves = (
        planned_move(home, record, tmp_path / "new.yaml", snapshot),
        planned_move(home, local, None, snapshot, keeps_workers=True),
    )

    assert [[host.name for host in kept_workers(home, move)] for move in moves] == [["w1"], ["dev-2"]]


def test_move_is_stable_until_it_is_finished(tmp_path: pathlib.Path) -> None:
    home = ClusterHome(tmp_path, "dev")
    record = ClusterRecord(provider="static", inventory="old", roles={"a": ("node",)}, quorum_formed=True)
    (tmp_path / "new.yaml").write_text("hosts: []")
    move = planned_move(home, record, tmp_path / "new.yaml", tmp_path / "one.snapshot")
    assert (move.before, has_begun(home, move)) == (record, False)
    assert (move.after.inventory, move.after.roles, move.after.quorum_formed) == ("hosts: []", {}, False)

    record_operation(home, move)
    again = planned_move(home, move.after, tmp_path / "new.yaml", tmp_path / "one.snapshot")
    assert (again.before, again.after, has_begun(home, again)) == (move.before, move.after, True)
    other = planned_move(home, move.after, tmp_path / "new.yaml", tmp_path / "two.snapshot")
    assert not has_begun(home, other)
    with pytest.raises(InventoryError, match=r"--inventory FILE"):
        planned_move(home, record, None, tmp_path / "one.snapshot")
