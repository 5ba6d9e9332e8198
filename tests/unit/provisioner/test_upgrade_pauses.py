"""Where an upgrade waits, how it goes on, and what becomes of another minor version of etcd."""

import pathlib

import pytest

from inventory.sources.nspawn import local_cluster
from provisioner.actions.upgrade.plan import EtcdVersions, batches, batches_until, check_etcd, plan_upgrade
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

SPEC = local_cluster("dev", 8, "10.89.0.0/24", "/key")  # three masters, five workers
APART = EtcdVersions("3.4.23", "3.5.16")


def bundle(digest: str) -> Bundle:
    return Bundle(digest, versions=ReleaseVersions("1.36.2", "3.5.16"))


@pytest.mark.parametrize(
    ("place", "last"),
    [("", 8), ("masters", 3), ("canary", 4), ("dev-1", 1), ("dev-3", 3), ("dev-5", 5), ("dev-6", 6), ("dev-8", 8)],
)
def test_nobody_behind_the_place_is_touched(place: str, last: int) -> None:
    ahead = [host.name for batch in batches_until(batches(SPEC, 50), place) for host in batch]
    assert ahead == [f"dev-{number}" for number in range(1, last + 1)]


def test_a_place_that_there_is_not_is_refused() -> None:
    with pytest.raises(InventoryError, match="cannot wait after dev-9: hosts are dev-1, dev-2"):
        plan_upgrade(SPEC, "old", "new", pause_after="dev-9")
    masters = local_cluster("dev", 3, "10.89.0.0/24", "/key", masters=3)
    with pytest.raises(InventoryError, match="there is no worker"):
        plan_upgrade(masters, "old", "new", pause_after="canary")


def test_the_plan_says_who_waits_and_ends_there() -> None:
    plan = plan_upgrade(SPEC, "old", "new", pause_after="canary")
    assert plan.actions[-1].id == "pause"
    assert plan.actions[-1].after == ("dev-4/gate",)
    assert "not yet: dev-5, dev-6, dev-7, dev-8" in plan.actions[-1].what
    assert "dev-5/upgrade" not in {action.id for action in plan}
    assert "dev-5/release" in {action.id for action in plan}, "going on needs no network but SSH"


def test_there_is_no_pause_at_the_end() -> None:
    assert "pause" not in {action.id for action in plan_upgrade(SPEC, "old", "new", pause_after="dev-8")}


def test_another_minor_version_of_etcd_comes_when_all_else_serves_one_member_after_the_other() -> None:
    plan = plan_upgrade(SPEC, "old", "new", etcd=APART)
    assert [action.id for action in plan][-3:] == ["dev-1/etcd", "dev-2/etcd", "dev-3/etcd"]
    first, second, _ = plan.actions[-3:]
    assert first.after == ("dev-8/gate",)
    assert second.after == ("dev-1/etcd",)
    assert str(first.changes[0]) == "etcd: 3.4.23 -> 3.5.16"
    paused = plan_upgrade(SPEC, "old", "new", etcd=APART, pause_after="dev-8")
    assert "not yet: etcd" in paused.actions[-1].what


def test_a_patch_of_etcd_comes_with_its_host() -> None:
    plan = plan_upgrade(SPEC, "old", "new", etcd=EtcdVersions("3.5.16", "3.5.17"))
    by_id = {action.id: action for action in plan}
    assert [str(one) for one in by_id["dev-1/upgrade"].changes] == ["release: old -> new", "etcd: 3.5.16 -> 3.5.17"]
    assert [str(one) for one in by_id["dev-4/upgrade"].changes] == ["release: old -> new"]
    assert "dev-1/etcd" not in by_id


def test_there_is_a_way_back_while_one_member_runs_the_earlier_version() -> None:
    check_etcd({"3.4.23", "3.5.16"}, "3.4.23", "")
    check_etcd({"3.4.23"}, "3.5.16", "")
    check_etcd(set(), "3.4.23", "")  # a single host of a federation has none
    with pytest.raises(InventoryError, match=r"cannot go back to etcd 3\.4\.23.*Restore it\."):
        check_etcd({"3.5.16"}, "3.4.23", "Restore it.")
    with pytest.raises(InventoryError, match=r"from etcd 3\.4\.23 to 3\.6\.1 at once"):
        check_etcd({"3.4.23"}, "3.6.1", "")


def test_what_debian_adds_to_a_version_is_left_out() -> None:
    assert versions_in({}, {"etcd-server": "3.4.23-4+b4"}).etcd == "3.4.23"
    assert versions_in({}, {}).etcd == ""
    assert str(ReleaseVersions("1.36.2", "3.5.16")) == "Kubernetes 1.36.2, etcd 3.5.16"


def test_a_pause_is_remembered_told_and_gone_on_from(tmp_path: pathlib.Path) -> None:
    home = ClusterHome(tmp_path, "dev")
    home.make()
    keep_release(home, bundle("old"))
    runs = {"dev-1": "new", "dev-2": "old"}
    assert upgrade_state(home, read_release_state(home), runs) is None

    begin_upgrade(home, bundle("new"))
    cut_off = upgrade_state(home, read_release_state(home), runs)
    assert cut_off is not None
    assert "has not come to its end. Done: dev-1; not yet: dev-2" in describe_upgrade(cut_off)
    pause_upgrade(home, "dev-1")
    paused = upgrade_state(home, read_release_state(home), runs)
    assert paused is not None
    assert "waits after dev-1" in describe_upgrade(paused)
    assert "`provision upgrade dev`, which goes on, or with --back, which goes back to old" in describe_upgrade(paused)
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


def test_commands_for_a_federations_hosts_are_told_as_they_are_typed(tmp_path: pathlib.Path) -> None:
    assert ClusterHome(tmp_path, "prod", kind=FEDERATION).command("upgrade") == "provision federation upgrade prod"
