"""Building blocks of member sync: the queue, the rate budget, deletion order, backoff and patches."""

import asyncio

import pytest

from cluster.api.resources import DEPLOYMENTS
from federation.api.refs import Ref
from federation.controllers.member_sync.deletion_brake import DeletionGuard
from federation.controllers.member_sync.deletion_order import DeletionOrder
from federation.controllers.member_sync.drift_backoff import IMMEDIATE_CORRECTIONS, after_correction
from federation.controllers.member_sync.reports import MemberStatus
from federation.controllers.member_sync.status_reporter import status_with
from federation.controllers.member_sync.three_way_patch import three_way_patch
from federation.controllers.priority_queue import PriorityQueue
from federation.controllers.status.controller import changes
from federation.member_copies.tracking import release_patch
from federation.member_copies.write_budget import Budget
from federation.placement.assignments import APPLIED, GONE, PENDING


async def test_user_changes_have_priority_over_resyncs() -> None:
    lanes: PriorityQueue[str] = PriorityQueue(base_backoff=0.1, max_backoff=1.0)
    for key in ("a", "b", "c"):
        lanes.add_slow(key)
    lanes.add("c")
    lanes.add("d")
    assert len(lanes) == 4
    assert [await lanes.get() for _ in range(4)] == ["c", "d", "a", "b"]
    lanes.add_slow("a")
    lanes.done("a")
    assert await lanes.get() == "a"


async def test_a_burst_in_one_namespace_does_not_delay_another() -> None:
    lanes: PriorityQueue[Ref] = PriorityQueue(base_backoff=0.1, max_backoff=1.0)
    burst = [Ref("", "ConfigMap", "busy", f"n{number}") for number in range(5000)]
    urgent, slow = Ref("", "Secret", "quiet", "password"), Ref("", "Secret", "other", "password")
    for ref in burst[:2500]:
        lanes.add(ref)
    for ref in burst[2500:]:
        lanes.add_slow(ref)
    lanes.add(urgent)
    lanes.add_slow(slow)
    order = [await lanes.get() for _ in range(len(lanes))]
    assert (order.index(urgent), order.index(slow)) == (1, 3)
    assert [ref for ref in order if ref.namespace == "busy"] == burst


async def test_a_resync_waits_while_the_queue_is_long() -> None:
    lanes: PriorityQueue[int] = PriorityQueue(base_backoff=0.1, max_backoff=1.0)
    for key in range(3):
        lanes.add_slow(key)
    waiting = asyncio.ensure_future(lanes.until_shorter(3))
    await asyncio.sleep(0)
    assert not waiting.done()
    await lanes.get()
    await waiting


def test_throttling_halves_the_budget_and_it_recovers_over_time() -> None:
    now = 0.0
    budget = Budget(lambda: now, rate=100.0)
    budget.refused(2)
    budget.refused(2)  # a request that was already in flight
    assert budget.rate == 50.0
    assert [budget.next_in() for _ in range(10)] == [2.0] * 10
    assert budget.rate == 50.0  # writers that wait for the pause do not lower it
    now = 2.5
    assert budget.next_in() == 0.0
    now = 12.0
    budget.next_in()
    assert budget.rate == 100.0


WEB, SETTINGS = Ref("apps", "Deployment", "team", "web"), Ref("", "ConfigMap", "team", "settings")
TEAM, WIDGETS = (
    Ref("", "Namespace", "", "team"),
    Ref("apiextensions.k8s.io", "CustomResourceDefinition", "", "widgets.x.test"),
)
WIDGET = Ref("x.test", "Widget", "team", "one")


def test_deletions_come_in_the_reverse_order() -> None:
    endings = DeletionOrder()
    for ref in (TEAM, WIDGETS, SETTINGS, WEB, WIDGET):
        endings.open(ref)
    assert [one for one in (TEAM, WIDGETS, SETTINGS, WEB, WIDGET) if not endings.must_wait(one)] == [WIDGET]
    assert endings.close(WIDGET)
    assert [one for one in (TEAM, WIDGETS, SETTINGS, WEB) if not endings.must_wait(one)] == [WIDGETS, WEB]
    endings.close(WEB)
    endings.close(SETTINGS)
    assert not endings.must_wait(TEAM)
    assert not endings.close(WEB)


def test_brake_counts_recent_deletions() -> None:
    now = 0.0
    brake = DeletionGuard("east", lambda: now)
    refs = [Ref("", "ConfigMap", "default", f"c{number}") for number in range(30)]
    done = 0
    for ref in refs:  # one at a time, as the placement controller finds them
        brake.expect(ref)
        if not brake.holds(ref, 100 - done):
            brake.settle(ref, sent=True)
            done += 1
    assert done == 20
    assert "of the 100 objects" in brake.why
    assert not brake.confirmation_consumed()
    brake.confirmed = True
    assert brake.why == ""
    for ref in refs:
        assert not brake.holds(ref, 80)
        brake.settle(ref, sent=True)
    assert brake.confirmation_consumed()
    assert not brake.confirmation_consumed()


def test_repeated_changes_to_a_field_are_corrected_with_increasing_backoff() -> None:
    fight, now = None, 0.0
    pauses = []
    for _ in range(IMMEDIATE_CORRECTIONS + 2):
        fight = after_correction(fight, "spec.replicas", now)
        pauses.append(fight.until - now)
        now = fight.until
    assert pauses == [0.0] * (IMMEDIATE_CORRECTIONS - 1) + [2.0, 4.0, 8.0]
    assert after_correction(fight, "spec.paused", now).corrections == 1
    assert after_correction(fight, "spec.replicas", now + 1000).corrections == 1


def test_three_way_patch_preserves_member_owned_fields() -> None:
    def spec(*containers: object, **fields: object) -> dict[str, object]:
        return {"spec": {"template": {"spec": {"containers": list(containers)}}, **fields}}

    def web(**fields: object) -> dict[str, object]:
        return {"name": "web", **fields}

    last = spec(web(image="web:1", command=["a"]), replicas=2, paused=True)
    wanted = spec(web(image="web:2"), replicas=2)
    foreign = {"name": "proxy", "image": "proxy:1"}
    live = spec(
        web(image="web:1", command=["a"], tty=True), foreign, replicas=2, paused=True, progressDeadlineSeconds=600
    )
    patch = three_way_patch(DEPLOYMENTS.shape, last, wanted, live)
    assert patch == spec({"name": "web", "image": "web:2", "command": None}, paused=None)
    assert (
        three_way_patch(DEPLOYMENTS.shape, wanted, wanted, spec(web(image="web:2", tty=True), foreign, replicas=2))
        == {}
    )
    without_shape = three_way_patch(None, last, wanted, live)
    assert without_shape["spec"]["template"]["spec"]["containers"] == [{"name": "web", "image": "web:2"}]


@pytest.mark.parametrize("others", [True, False])
def test_orphaned_object_keeps_no_federation_metadata(others: bool) -> None:
    foreign = [{"manager": "kubectl", "operation": "Update"}] if others else []
    metadata = {
        "uid": "c1",
        "resourceVersion": "7",
        "labels": {"federation.hanse.io/managed": "true", "app": "web"},
        "managedFields": [{"manager": "federation", "operation": "Apply"}, *foreign],
    }
    assert release_patch({"metadata": metadata}) == {
        "metadata": {
            "uid": "c1",
            "resourceVersion": "7",
            "labels": {"federation.hanse.io/managed": None},
            "managedFields": foreign or [{}],
        }
    }


def test_a_placements_status_is_written_for_the_clusters_that_it_names() -> None:
    spec = {
        "template": {"uid": "u1", "generation": 2},
        "clusters": [{"name": "east"}, {"name": "west"}],
        "tombstones": [{"cluster": "north", "uid": "u0"}],
    }
    gone = {"name": "south", "state": GONE}
    placement = {"metadata": {"generation": 5}, "spec": spec, "status": {"clusters": [gone]}}
    found = {
        "east": MemberStatus(APPLIED, "u1", "h", 1, 2, status={"replicas": 1}),
        "west": MemberStatus(PENDING, "u1", message="its namespace is not there yet"),
        "north": MemberStatus(GONE, "u0"),
    }
    status = status_with(placement, found, "t1")
    assert [(one["name"], one["state"]) for one in status["clusters"]] == [
        ("east", APPLIED),
        ("north", GONE),
        ("west", PENDING),
    ]
    condition = status["conditions"][0]
    assert (condition["status"], condition["message"]) == ("False", "in 1 of 2 clusters; not in west")
    assert status["observedGeneration"] == 5
    nowhere = status_with({**placement, "spec": {**placement["spec"], "clusters": []}}, {}, "t1")["conditions"][0]
    assert (nowhere["status"], nowhere["reason"]) == ("False", "NoCluster")
    again = {**placement, "status": status}
    assert status_with(again, found, "t2") == status
    status = status_with(again, {"west": MemberStatus(APPLIED, "u1", "h", 1, 2)}, "t3")
    assert status["conditions"][0] | {"message": ""} == {
        "type": "Applied",
        "status": "True",
        "reason": "Everywhere",
        "message": "",
        "lastTransitionTime": "t3",
    }


def test_a_status_is_patched_where_it_differs() -> None:
    before = {"replicas": 3, "readyReplicas": 1, "loadBalancer": {"ingress": [1]}, "same": {"a": 1}}
    after = {"replicas": 4, "loadBalancer": {}, "same": {"a": 1}}
    assert changes(before, after) == {"replicas": 4, "readyReplicas": None, "loadBalancer": {"ingress": None}}
    assert changes(after, after) == {}
