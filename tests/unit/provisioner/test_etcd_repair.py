"""Repairing an etcd that is out of space, and replacing a corrupt member."""

import dataclasses
from collections.abc import Mapping

import pytest

from inventory.model import ClusterSpec, HostSpec, Role
from inventory.sources.nspawn import local_cluster
from provisioner.actions.etcd.repair import Repair
from provisioner.actions.etcd.replace import Replacement
from provisioner.actions.etcd.space import MemberSpace, require_free_space
from provisioner.actions.etcd.status import MemberStatus, as_json, lines
from provisioner.errors import ProvisionError
from provisioner.operations import etcd
from provisioner.operations.membership import Member
from provisioner.transports.base import CommandResult
from tests.fakes.fake_transport import FakeTransport
from tests.unit.provisioner.planning import planning_run

MB = 1 << 20
HEALTHY = tuple(
    MemberSpace(f"h{n}", answers=True, leads=n == 1, db_bytes=15 * MB, db_in_use=MB, disk_free=900 * MB, quota=100 * MB)
    for n in (1, 2, 3)
)


def changed(**of: Mapping[str, object]) -> list[MemberSpace]:
    return [dataclasses.replace(member, **of.get(member.host, {})) for member in HEALTHY]  # type: ignore[arg-type]


def plan_repair(cluster, spaces):
    hosts = tuple(HostSpec(name=space.host, address="", roles=frozenset({Role.ETCD})) for space in spaces)
    return Repair(planning_run(ClusterSpec(name=cluster, hosts=hosts)), spaces).plan().plan


def ids(*spaces: MemberSpace) -> list[str]:
    return [action.id for action in plan_repair("dev", spaces)]


def test_plan_is_empty_if_there_is_enough_space() -> None:
    assert ids(*HEALTHY) == []


def test_alarm_is_disarmed_after_defragmenting_with_the_leader_last() -> None:
    plan = plan_repair("dev", changed(h2={"alarms": ("NOSPACE",)}))
    assert [action.id for action in plan] == [
        "etcd/compact", "h2/defragment", "h3/defragment", "h1/defragment", "etcd/disarm",
    ]  # fmt: skip
    assert all(earlier.id in later.after for earlier, later in zip(plan, list(plan)[1:], strict=False))


def test_database_near_its_quota_is_compacted_before_the_alarm() -> None:
    full = dataclasses.replace(HEALTHY[0], db_bytes=95 * MB)
    assert ids(full) == ["etcd/compact", "h1/defragment"]


def test_restore_leftovers_are_removed_first_if_disk_space_is_low() -> None:
    action_ids = ids(
        *changed(h3={"disk_free": 5 * MB, "left_over": 40 * MB, "alarms": ("NOSPACE",)}, h2={"left_over": 9})
    )
    assert action_ids[:2] == ["h3/clear", "etcd/compact"]
    assert "h2/clear" not in action_ids


def test_unresponsive_member_is_skipped() -> None:
    action_ids = ids(*changed(h1={"answers": False}, h2={"alarms": ("NOSPACE",)}))
    assert action_ids == ["etcd/compact", "h2/defragment", "h3/defragment", "etcd/disarm"]


def test_lost_quorum_error_lists_full_disks_and_the_recovery_command() -> None:
    away = {"answers": False}
    with pytest.raises(ProvisionError, match=r"h1, h2 does not respond; h2 has 0 MB of disk.*--from-data-dir HOST"):
        plan_repair("dev", changed(h1=away, h2={**away, "disk_free": 0}))


def test_corruption_is_not_treated_as_lack_of_space() -> None:
    with pytest.raises(ProvisionError, match=r"the data of h3 differs.*provision etcd repair dev --replace h3"):
        plan_repair("dev", changed(h3={"alarms": ("CORRUPT",)}))


def test_alarm_stays_if_live_data_fills_the_quota() -> None:
    require_free_space("dev", HEALTHY)
    with pytest.raises(ProvisionError, match=r"h2 99\.6 of 104\.9 MB.*quota_bytes"):
        require_free_space("dev", changed(h2={"db_bytes": 95 * MB}))


async def test_alarms_are_filtered_by_member() -> None:
    transport = FakeTransport()
    reported = "memberID:13803658152347727308 alarm:NOSPACE \nmemberID:17 alarm:CORRUPT \n"
    transport.answers["/opt/hanse/current/bin/etcdctl"] = lambda argv, stdin: CommandResult(0, reported, "")
    assert await etcd.alarms(transport) == ("CORRUPT", "NOSPACE")
    assert await etcd.alarms(transport, 17) == ("CORRUPT",)
    assert await etcd.alarms(transport, 18) == ()


def test_status_shows_the_leader_and_each_members_lag() -> None:
    def state(applied: int, *, leads: bool) -> etcd.EtcdState:
        return etcd.EtcdState("3.5.16", 20 * MB, 10 * MB, leads, 3, applied, 900, ("NOSPACE",))

    statuses = [
        MemberStatus("h1", state(1000, leads=True), True),
        MemberStatus("h2", state(990, leads=False), False),
        MemberStatus("h3", None, False, "the etcd member does not respond"),
    ]
    assert [(member["leader"], member["behind"], member["quota_bytes"]) for member in as_json(statuses, 7)] == [
        (True, 0, 7), (False, 10, 7), (False, None, 7),
    ]  # fmt: skip
    message = lines(statuses, 100 * MB)
    assert "leader, healthy" in message[0]
    assert "10 behind, alarm NOSPACE" in message[1]
    assert message[2].endswith("does not respond")


SPEC = local_cluster("dev", 5, "10.89.0.0/24", "/key")


def members(*, healthy: str = "123", voters: str = "123", there: str = "123") -> tuple[Member, ...]:
    return tuple(Member(f"dev-{n}", healthy=n in healthy, voter=n in voters) for n in there)


def replacement(current: tuple[Member, ...]) -> list[str]:
    run = planning_run(SPEC)
    run.transports["dev-3"] = FakeTransport()
    return [action.id for action in Replacement(run, SPEC.hosts[2], "id").plan(current).plan]


def test_corrupt_member_is_removed_before_it_rejoins() -> None:
    assert replacement(members(healthy="12")) == [
        "snapshot", "dev-3/stop", "etcd/remove dev-3", "dev-3/wipe", "etcd/add dev-3",
        "dev-3/files", "dev-3/etcd", "etcd/promote dev-3", "dev-3/services",
    ]  # fmt: skip


def test_steps_completed_by_an_earlier_run_are_omitted() -> None:
    left, learning = replacement(members(there="12")), replacement(members(voters="12"))
    joining = ["dev-3/files", "dev-3/etcd", "etcd/promote dev-3", "dev-3/services"]
    assert left == ["snapshot", "dev-3/wipe", "etcd/add dev-3", *joining]
    assert learning == ["snapshot", *joining]


def test_member_needed_for_quorum_is_not_replaced() -> None:
    with pytest.raises(ProvisionError, match=r"cannot remove etcd member dev-3: 1 of 2 members"):
        replacement(members(healthy="13"))
    with pytest.raises(ProvisionError, match=r"only member"):
        replacement(members(there="3"))
