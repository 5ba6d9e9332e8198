"""Pausing and resuming an upgrade, and upgrading etcd to another minor version."""

import pathlib

import pytest

from inventory.sources.nspawn import local_cluster
from provisioner.actions.upgrade.plan import EtcdVersions, batches, batches_until, check_etcd
from provisioner.actions.upgrade.state import describe_upgrade, upgrade_state
from provisioner.bundle.model import Bundle
from provisioner.bundle.versions import ReleaseVersions, versions_in
from provisioner.errors import InventoryError, ProvisionError
from provisioner.releases import (
    begin_upgrade,
    earlier_release,
    end_upgrade,
    keep_release,
    pause_upgrade,
    read_release_state,
    recorded_bundle,
)
from provisioner.state import FEDERATION, ClusterHome
from tests.unit.provisioner.planning import plan_upgrade

SPEC = local_cluster("dev", 8, "10.89.0.0/24", "/key")  # three masters, five workers
APART = EtcdVersions("3.4.23", "3.5.16")


def bundle(digest: str) -> Bundle:
    return Bundle(digest, versions=ReleaseVersions("1.36.2", "3.5.16"))


@pytest.mark.parametrize(
    ("place", "last"),
    [("", 8), ("masters", 3), ("canary", 4), ("dev-1", 1), ("dev-3", 3), ("dev-5", 5), ("dev-6", 6), ("dev-8", 8)],
)
def test_hosts_after_the_pause_point_are_not_changed(place: str, last: int) -> None:
    ahead = [host.name for batch in batches_until(batches(SPEC, 50), place) for host in batch]
    assert ahead == [f"dev-{number}" for number in range(1, last + 1)]


def test_unknown_pause_point_is_rejected() -> None:
    with pytest.raises(InventoryError, match="cannot pause after dev-9: hosts are dev-1, dev-2"):
        plan_upgrade(SPEC, "old", "new", pause_after="dev-9")
    masters = local_cluster("dev", 3, "10.89.0.0/24", "/key", masters=3)
    with pytest.raises(InventoryError, match="there is no worker"):
        plan_upgrade(masters, "old", "new", pause_after="canary")


def test_plan_ends_at_the_pause_and_lists_remaining_hosts() -> None:
    plan = plan_upgrade(SPEC, "old", "new", pause_after="canary")
    assert plan.actions[-1].id == "pause"
    assert plan.actions[-1].after == ("dev-4/gate",)
    assert "remaining: dev-5, dev-6, dev-7, dev-8" in plan.actions[-1].what
    assert "dev-5/upgrade" not in {action.id for action in plan}
    assert "dev-5/release" in {action.id for action in plan}, "going on needs no network but SSH"


def test_there_is_no_pause_at_the_end() -> None:
    assert "pause" not in {action.id for action in plan_upgrade(SPEC, "old", "new", pause_after="dev-8")}


def test_new_minor_version_of_etcd_is_installed_last_one_member_at_a_time() -> None:
    plan = plan_upgrade(SPEC, "old", "new", etcd=APART)
    assert [action.id for action in plan][-3:] == ["dev-1/etcd", "dev-2/etcd", "dev-3/etcd"]
    first, second, _ = plan.actions[-3:]
    assert first.after == ("dev-8/gate",)
    assert second.after == ("dev-1/etcd",)
    assert str(first.changes[0]) == "etcd: 3.4.23 -> 3.5.16"
    paused = plan_upgrade(SPEC, "old", "new", etcd=APART, pause_after="dev-8")
    assert "remaining: etcd" in paused.actions[-1].what


def test_patch_version_of_etcd_is_installed_with_its_host() -> None:
    plan = plan_upgrade(SPEC, "old", "new", etcd=EtcdVersions("3.5.16", "3.5.17"))
    by_id = {action.id: action for action in plan}
    assert [str(change) for change in by_id["dev-1/upgrade"].changes] == [
        "release: old -> new",
        "etcd: 3.5.16 -> 3.5.17",
    ]
    assert [str(change) for change in by_id["dev-4/upgrade"].changes] == ["release: old -> new"]
    assert "dev-1/etcd" not in by_id


def test_rollback_is_allowed_while_one_member_runs_the_older_version() -> None:
    check_etcd({"3.4.23", "3.5.16"}, "3.4.23", "")
    check_etcd({"3.4.23"}, "3.5.16", "")
    check_etcd(set(), "3.4.23", "")  # a single host of a federation has none
    with pytest.raises(InventoryError, match=r"cannot be downgraded to etcd 3\.4\.23.*Restore it\."):
        check_etcd({"3.5.16"}, "3.4.23", "Restore it.")
    with pytest.raises(InventoryError, match=r"from etcd 3\.4\.23 to 3\.6\.1 in one step"):
        check_etcd({"3.4.23"}, "3.6.1", "")


@pytest.mark.parametrize(("old", "required", "wanted"), [("3.5.9", "3.5.32", "3.6.4"), ("3.6.10", "3.6.11", "3.7.0")])
def test_minor_upgrade_of_etcd_needs_a_recent_patch_version_on_every_member(old, required, wanted) -> None:
    check_etcd({old}, required, "")
    check_etcd({required, wanted}, wanted, "")
    with pytest.raises(InventoryError, match=f"from etcd {old} to {wanted}.*every member runs {required} or later"):
        check_etcd({required, old}, wanted, "")


def test_debian_revision_is_removed_from_versions() -> None:
    assert versions_in({}, {"etcd-server": "3.4.23-4+b4"}).etcd == "3.4.23"
    assert versions_in({}, {}).etcd == ""
    assert str(ReleaseVersions("1.36.2", "3.5.16")) == "Kubernetes 1.36.2, etcd 3.5.16"


def test_pause_is_recorded_reported_and_resumed(tmp_path: pathlib.Path) -> None:
    home = ClusterHome(tmp_path, "dev")
    home.make()
    keep_release(home, bundle("old"))
    runs = {"dev-1": "new", "dev-2": "old"}
    assert upgrade_state(home, read_release_state(home), runs) is None

    begin_upgrade(home, bundle("new"))
    cut_off = upgrade_state(home, read_release_state(home), runs)
    assert cut_off is not None
    assert "did not finish. Done: dev-1; remaining: dev-2" in describe_upgrade(cut_off)
    pause_upgrade(home, "dev-1")
    paused = upgrade_state(home, read_release_state(home), runs)
    assert paused is not None
    assert "is paused after dev-1" in describe_upgrade(paused)
    assert "`provision upgrade dev` to resume, or with --back to roll back to old" in describe_upgrade(paused)
    with pytest.raises(ProvisionError, match="the upgrade to new is paused after dev-1"):
        recorded_bundle(home)
    assert earlier_release(home) == "old"

    begin_upgrade(home, bundle("new"))
    going_on = read_release_state(home)
    assert going_on is not None
    assert (going_on.paused, going_on.paused_after) == (False, "dev-1"), "the same command does not wait there again"
    begin_upgrade(home, bundle("newer"))
    other = read_release_state(home)
    assert other is not None
    assert other.paused_after == ""
    end_upgrade(home)
    assert upgrade_state(home, read_release_state(home), runs) is None


def test_messages_for_a_federation_name_its_commands(tmp_path: pathlib.Path) -> None:
    assert ClusterHome(tmp_path, "prod", kind=FEDERATION).command("upgrade") == "provision upgrade --federation prod"
