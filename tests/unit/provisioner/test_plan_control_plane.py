"""The dependencies between actions when masters are added and removed, for every cluster size."""

import dataclasses
import itertools

import pytest

from inventory.model import ClusterSpec, HostSpec, Provider, Role
from provisioner.actions.nodes.control_plane_change import ControlPlaneChange, check_change
from provisioner.errors import InventoryError, ProvisionError
from provisioner.execution.actions import ActionPlan
from provisioner.operations.membership import Member, plan_membership
from tests.unit.provisioner.planning import plan_change

MASTER = frozenset({Role.CONTROL_PLANE, Role.ETCD, Role.NODE})
WORKER = frozenset({Role.NODE})


def host(name: str, roles: frozenset[Role] = MASTER) -> HostSpec:
    return HostSpec(name=name, address=f"192.0.2.{sum(name.encode()) % 250}", roles=roles)


def spec(*hosts: HostSpec, provider: Provider = Provider.STATIC) -> ClusterSpec:
    return ClusterSpec(name="c", hosts=(*hosts, host("worker", WORKER)), provider=provider)


def change(
    masters: int, coming: int, going: int, dead: int, provider: Provider = Provider.STATIC
) -> tuple[ControlPlaneChange, tuple[Member, ...]]:
    old = [host(f"m{number}") for number in range(masters)]
    new = [host(f"n{number}") for number in range(coming)]
    names = frozenset(master.name for master in old[:dead])
    members = tuple(Member(master.name, healthy=master.name not in names) for master in old)
    after = spec(*old[going:], *new, provider=provider)
    return ControlPlaneChange(
        "nodes replace", spec(*old, provider=provider), after, tuple(new), tuple(old[:going]), names
    ), members


def planned(requested: ControlPlaneChange, members: tuple[Member, ...]) -> ActionPlan:
    return plan_change(requested, plan_membership(members, requested.new_members, requested.old_members))


def before(plan: ActionPlan, action: str) -> set[str]:
    """Return all actions that are guaranteed to be done before this one starts."""
    needs = {step.id: step.after for step in plan}
    visited: set[str] = set()
    waiting = list(needs[action])
    while waiting:
        current = waiting.pop()
        if current not in visited:
            visited.add(current)
            waiting += needs[current]
    return visited


def test_every_change_of_one_to_seven_masters_keeps_its_order() -> None:
    plans = 0
    for masters, coming, going, dead in itertools.product(range(1, 8), range(4), range(4), range(4)):
        if dead > going or going > masters:
            continue
        requested, members = change(masters, coming, going, dead)
        try:
            check_change(requested)
            plan = planned(requested, members)
        except ProvisionError:
            continue
        plans += 1
        ids = {action.id for action in plan}
        for master in requested.coming:
            assert {f"{master.name}/files", "snapshot"} <= before(plan, f"etcd/add {master.name}")
            assert f"etcd/promote {master.name}" in before(plan, f"{master.name}/control-plane")
            assert f"{master.name}/control-plane" in before(plan, f"{master.name}/services")
        for master in requested.going:
            gone = before(plan, f"etcd/remove {master.name}")
            assert f"{master.name}/lead" in gone
            assert f"etcd/remove {master.name}" in before(plan, f"{master.name}/node")
            if master.name in requested.dead:
                assert not {f"{master.name}/drain", f"{master.name}/stop", f"{master.name}/clean"} & ids
                assert f"{master.name}/revoke" in gone
                # Their Pods are removed from Services immediately, without waiting for slow steps.
                assert before(plan, f"{master.name}/pods") == {f"{master.name}/cordon"}
                assert f"{master.name}/pods" in before(plan, f"{master.name}/node")
            else:
                assert {f"{master.name}/drain", f"{master.name}/stop"} <= gone
                # Revoked after its services have stopped, and distributed to all hosts before its keys are deleted.
                assert gone <= before(plan, f"{master.name}/revoke")
                assert "clients" in before(plan, f"{master.name}/clean")
        if requested.concerns_masters:
            assert {action for action in ids if action.startswith("etcd/")} <= before(plan, "clients")
    assert plans > 40


def test_the_only_master_serves_until_its_successor_does() -> None:
    plan = planned(*change(1, 1, 1, 0))

    assert "n0/control-plane" in before(plan, "m0/stop")


def test_dead_local_machines_are_removed_and_dead_static_hosts_are_not() -> None:
    local = planned(*change(3, 1, 1, 1, Provider.LOCAL))
    static = planned(*change(3, 1, 1, 1))

    assert "m0/clean" in {action.id for action in local}
    assert "m0/clean" not in {action.id for action in static}


def test_plan_lists_its_changes_and_is_deterministic() -> None:
    first, again = planned(*change(3, 1, 1, 1)), planned(*change(3, 1, 1, 1))

    assert first.digest == again.digest
    assert "  etcd: m0, m1, m2 -> m1, m2, n0" in first.lines()


def test_replacing_a_worker_affects_no_other_host() -> None:
    old, other = host("w1", WORKER), host("w2", WORKER)
    requested = ControlPlaneChange("nodes replace", spec(host("m0"), old), spec(host("m0"), other), (other,), (old,))

    plan = plan_change(requested, ())

    assert {action.host for action in plan} == {"w1", "w2"}


@pytest.mark.parametrize(
    ("after", "said"),
    [
        (spec(), "no master would be left"),
        (
            ClusterSpec(name="c", hosts=(dataclasses.replace(host("m0"), taints=("a:NoSchedule",)),)),
            "no schedulable node would be left",
        ),
    ],
)
def test_change_that_leaves_an_invalid_cluster_is_rejected(after: ClusterSpec, said: str) -> None:
    with pytest.raises(InventoryError, match=said):
        check_change(ControlPlaneChange("nodes remove", spec(host("m0")), after, (), (host("m0"),)))
