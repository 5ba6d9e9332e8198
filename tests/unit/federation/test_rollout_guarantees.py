"""Stages, approvals and budgets hold when failover, pruning, moves and policy changes happen during a rollout."""

import asyncio

import pytest

from cluster.api.resources import NAMESPACES
from cluster.machinery.objects import Key
from cluster.machinery.patches import merge_patch
from federation.api.resources import CLUSTERS, PLACEMENTS
from federation.caches.effective_policy import REBALANCE
from federation.caches.fleet import RECOVERY_DISTRUST
from federation.controllers.status.events import event_entries
from federation.placement.rollout.budgets import ROLLING, Workload, grants_for
from federation.placement.rollout.copies import Copy, Pods
from federation.placement.rollout.phases import FAILED_PHASES, TRANSITIONS, Phase, Trigger, next_phase
from federation.placement.rollout.requests import APPROVE, FAST_ROLLBACK, RETRY
from federation.placement.rollout.state import Budget, ClusterRollout, Version
from federation.placement.status.holds import holds_of
from federation.placement.tenancy import allowed_clusters
from tests.unit.federation.rollout_simulation import (
    APPROVED,
    CANARY,
    NAMES,
    ONE_AT_A_TIME,
    SET,
    Simulation,
    approve,
    deploy,
    set_stages,
    simulate,
)

POLICY = "PropagationPolicy"
MAINTENANCE = [{"key": "maintenance", "effect": "NoExecute"}]
WIDE = {"rollingUpdate": {"maxUnavailable": 3, "maxSurge": 3}}
"""A budget that would not stop a bad revision."""


def reasons(world: Simulation, kind: str = "Deployment") -> set[str]:
    return {entry.reason for entry in event_entries(world.placement(kind))}


def configs(world: Simulation) -> list[str]:
    return [member.config for member in world.members.values()]


def override(world: Simulation, path: str, value: object) -> None:
    change = {"op": "add", "path": path, "value": value}
    selectors, rules = [{"apiVersion": "apps/v1", "kind": "Deployment"}], [{"overriders": {"plaintext": [change]}}]
    world.put("OverridePolicy", spec={"resourceSelectors": selectors, "overrideRules": rules})


def place_in(world: Simulation, *clusters: str, kind: str = SET) -> None:
    selectors, placement = [{"apiVersion": "apps/v1", "kind": kind}], {"clusterAffinity": {"clusterNames": clusters}}
    world.put(POLICY, spec={"resourceSelectors": selectors, "placement": placement})


def test_only_a_new_start_ends_a_failure() -> None:
    assert set(TRANSITIONS) == set(Trigger)
    for phase in FAILED_PHASES:
        assert next_phase(phase, Trigger.START) == Phase.PROGRESSING
        for trigger in set(Trigger) - {Trigger.START}:
            with pytest.raises(ValueError, match=f"is {phase} cannot"):
                next_phase(phase, trigger)


@pytest.mark.parametrize("outcome", ["returns", "is skipped"])
def test_a_stage_waits_for_a_cluster_that_lost_its_replicas_by_failover(outcome: str) -> None:
    async def story(world: Simulation) -> None:
        set_stages(world, CANARY)
        await deploy(world)
        world.set_phase("west", "Unreachable")
        await world.settle(50)
        world.set_image("v2")
        await world.settle(15)
        assert (world.images(), len(world.pods())) == (["v1", "v1"], 3)
        assert next(holds_of(world.placement()))["message"].startswith("stage canary waits for west")
        world.set_phase("west", "Ready") if outcome == "returns" else approve(world)
        await world.settle(50)
        assert (set(world.images()), world.rollout()["phase"]) == ({"v2"}, "Complete")
        assert ("StageSkipped" in reasons(world)) == (outcome == "is skipped")

    simulate(story)


def test_a_cluster_that_updates_alone_shares_the_budget_when_another_returns() -> None:
    async def story(world: Simulation) -> None:
        place_in(world, "north", "west", kind="Deployment")
        await deploy(world, 4, strategy=ONE_AT_A_TIME)
        world.set_phase("west", "Unreachable")
        await world.settle(45)
        world.set_image("v2")
        await world.settle(1)
        world.set_phase("west", "Ready")
        await world.settle(1)
        assert "grant" in world.rollout()["clusters"][0]
        await world.settle(int(RECOVERY_DISTRUST.total_seconds()) + 30)
        assert (world.images(), world.fewest_available()) == (["", "v2", "v2"], 3)

    simulate(story)


@pytest.mark.parametrize("step", [0, 1], ids=["unconfirmed", "confirmed"])
def test_a_withdrawn_grant_does_not_return_while_the_member_takes_note(step: int) -> None:
    copies = [Copy(cluster=name, target=Version(), pods=Pods(2, 3, 2, 1), step=step) for name in NAMES]
    entries = {name: ClusterRollout(name, grant=Budget(0, 1)) for name in NAMES}
    grants = grants_for(Workload(ROLLING, 6, Budget(1, 3), divided=True), copies, entries, (), ())
    assert grants == dict.fromkeys(NAMES, Budget(0, 1))


def test_a_lost_stage_still_needs_its_approval() -> None:
    async def story(world: Simulation) -> None:
        set_stages(world, {**CANARY, "clusters": {"exclude": ["east"]}}, APPROVED)
        await deploy(world)
        world.set_phase("east", "Unreachable")
        await world.settle(50)
        world.set_image("v2")
        await world.settle(30)
        world.set_phase("east", "Ready")
        await world.settle(30)
        assert (world.images(), world.rollout()["phase"]) == (["v1", "v2", "v2"], "AwaitingApproval")

    simulate(story)


@pytest.mark.parametrize("form", ["token", "number"])
def test_an_approval_counts_for_no_other_revision_after_the_number_was_lost(form: str) -> None:
    async def story(world: Simulation) -> None:
        set_stages(world, CANARY, APPROVED)
        await deploy(world)
        world.set_image("v2")
        await world.settle(15)
        approve(world) if form == "token" else world.annotate(APPROVE, f"production/{world.rollout()['number']}")
        await world.settle(20)
        assert world.images() == ["v2"] * 3
        placement = world.placement()
        world.api.put(
            PLACEMENTS, {**placement, "spec": {**placement["spec"], "rollout": {**world.rollout(), "number": 0}}}
        )
        await world.settle(1)
        world.set_image("v3")
        await world.settle(30)
        assert (world.images(), world.rollout()["phase"]) == (["v2", "v2", "v3"], "AwaitingApproval")

    simulate(story)


@pytest.mark.parametrize("change", ["deleted", "without stages", "other stages", "override"])
def test_a_failed_revision_stays_failed_when_its_policies_change(change: str) -> None:
    async def story(world: Simulation) -> None:
        set_stages(world, CANARY, progressDeadlineSeconds=10, onFailure="Rollback")
        world.put("ConfigMap", data={"value": "1"})
        await deploy(world, strategy=WIDE)
        world.set_image("bad")
        world.put("ConfigMap", data={"value": "2"}, metadata={"labels": {"version": "2"}})
        await world.settle(35)
        match change:
            case "deleted":
                world.delete(POLICY)
            case "without stages":
                world.put(POLICY, spec={"rollout": None})
            case "other stages":
                set_stages(world, {"name": "all"})
            case _:
                override(world, "/spec/minReadySeconds", 1)
        await world.settle(20)
        assert (world.rollout()["phase"], world.images()) == ("RolledBack", ["v1"] * 3)
        assert "bad" not in {pod.image for pods in world.history for _, pod in pods}
        assert configs(world)[:2] == ["1", "1"]
        world.set_image("v2")
        await world.settle(40)
        assert (world.rollout()["phase"], world.images()) == ("Complete", ["v2"] * 3)

    simulate(story)


def test_deleting_a_policy_does_not_approve_its_rollout() -> None:
    async def story(world: Simulation) -> None:
        set_stages(world, CANARY, APPROVED)
        await deploy(world)
        world.set_image("v2")
        await world.settle(15)
        world.delete(POLICY)
        await world.settle(20)
        assert (world.images(), world.rollout()["phase"]) == (["v1", "v1", "v2"], "Paused")
        assert RETRY in world.rollout()["message"]
        approve(world)
        await world.settle(20)
        assert (world.images(), world.rollout()["phase"]) == (["v2"] * 3, "Complete")

    simulate(story)


@pytest.mark.parametrize("change", ["override", "Recreate"])
def test_a_cluster_that_gets_its_first_replicas_waits_for_its_stage(change: str) -> None:
    async def story(world: Simulation) -> None:
        set_stages(world, CANARY, APPROVED)
        place_in(world, "east", "west", kind="Deployment")
        await deploy(world, 4, strategy={"type": "Recreate"} if change == "Recreate" else WIDE)
        override(world, "/spec/template/spec/containers/0/image", "v2") if change == "override" else world.set_image(
            "v2"
        )
        await world.settle(15)
        place_in(world, "north", "west", kind="Deployment")
        await world.settle(20)
        assert world.images() == ["", "v1", "v2"]

    simulate(story)


def test_a_pruned_config_map_stays_while_a_cluster_runs_a_revision_that_needs_it() -> None:
    async def story(world: Simulation) -> None:
        set_stages(world, CANARY, APPROVED)
        world.put("ConfigMap", data={"value": "1"})
        await deploy(world)
        world.delete("ConfigMap")  # its event may overtake that of the Deployment
        world.put(
            "Deployment", spec={"template": {"spec": {"volumes": None, "containers": [{"name": "web", "image": "v2"}]}}}
        )
        await world.settle(30)
        assert (world.images(), configs(world)) == (["v1", "v1", "v2"], ["1"] * 3)
        assert "DeletionHeld" in reasons(world, "ConfigMap")
        assert "Deployment web" in next(holds_of(world.placement("ConfigMap")))["message"]
        approve(world)
        await world.settle(35)
        assert (world.images(), configs(world), world.placement("ConfigMap")) == (["v2"] * 3, [""] * 3, {})

    simulate(story)


def test_an_undo_keeps_the_pruned_config_map_that_it_returns_to() -> None:
    async def story(world: Simulation) -> None:
        set_stages(world, CANARY, APPROVED)
        world.put("ConfigMap", data={"value": "1"})
        await deploy(world)
        world.put("Deployment", spec={"template": {"spec": {"volumes": None}}})
        world.delete("ConfigMap")
        await world.settle(5)
        await deploy(world)
        assert configs(world) == ["1"] * 3

    simulate(story)


@pytest.mark.parametrize(
    ("spec", "phase"),
    [
        ({"suspended": True}, "Suspended"),
        ({"suspendedIn": ["east"]}, "Suspended"),
        ({"fault": "the policy is invalid"}, "PlacementFault"),
        ({"unplaced": 2}, "Unplaced"),
        ({"evicting": [{"name": "east", "reason": "NotSelected"}]}, "Moving"),
        ({"clusters": [{"name": "east", "surge": 1}]}, "Moving"),
    ],
)
def test_the_status_lists_whatever_holds_a_change(spec: dict, phase: str) -> None:
    assert [hold["phase"] for hold in holds_of({"spec": {"template": {}, **spec}})] == [phase]


def test_a_workload_without_stages_does_not_wait_for_the_approval_of_another() -> None:
    async def story(world: Simulation) -> None:
        set_stages(world, CANARY, APPROVED)
        world.put("ConfigMap", data={"value": "1"})
        await deploy(world)
        await deploy(world, 3, SET)
        world.put("ConfigMap", data={"value": "2"}, metadata={"labels": {"version": "2"}})
        await world.settle(15)
        world.set_image("v2", SET)
        await world.settle(30)
        assert (world.rollout(SET)["phase"], world.images(SET)) == ("Complete", ["v2"] * 3)
        assert configs(world) == ["1", "1", "2"]
        assert [hold["phase"] for hold in holds_of(world.placement("ConfigMap"))] == ["AwaitingApproval"]

    simulate(story)


def test_a_fast_rollback_returns_only_to_the_previous_complete_rollout() -> None:
    async def story(world: Simulation) -> None:
        set_stages(world, CANARY, APPROVED)
        await deploy(world)
        world.annotate(FAST_ROLLBACK, "true")
        for _ in range(2):  # the revision that was undone needs its approval again
            world.set_image("v2")
            await world.settle(15)
            assert world.images() == ["v1", "v1", "v2"]
            approve(world)
            await world.settle(20)
            assert world.images() == ["v2"] * 3
            world.set_image("v1")
            await world.settle(25)
            assert (world.images(), world.rollout()["phase"]) == (["v1"] * 3, "Complete")

    simulate(story)


@pytest.mark.parametrize(
    ("before", "after"), [(NAMES, NAMES[1:]), (NAMES, NAMES[::2]), (NAMES, NAMES[:1]), (NAMES[:1], NAMES[1:])], ids=str
)
def test_a_planned_move_stops_one_pod_of_a_stateful_set_at_a_time(before: tuple, after: tuple) -> None:
    async def story(world: Simulation) -> None:
        place_in(world, *before)
        await deploy(world, 5, SET)
        place_in(world, *after)
        await world.settle(55)
        assert world.fewest_available() == 4
        assert all(len({pod.ordinal for _, pod in pods}) == len(pods) for pods in world.history)
        assert ({name for name, _ in world.pods()}, len(world.pods())) == (set(after), 5)
        assert not list(holds_of(world.placement(SET)))

    simulate(story)


def test_a_move_waits_while_a_pod_is_unavailable() -> None:
    async def story(world: Simulation) -> None:
        await deploy(world, 6, SET)
        world.members["east"].pods[0].config = "bad"
        await world.settle(2)
        place_in(world, "east", "north")
        await world.settle(20)
        assert world.fewest_available() == 5
        assert next(holds_of(world.placement(SET)))["message"].endswith("waits until all Pods in east are available")
        world.members["east"].pods[0].config = ""
        await world.settle(25)
        assert (world.fewest_available(), world.images(SET)) == (5, ["v1", "v1", ""])

    simulate(story)


@pytest.mark.parametrize("trouble", [{"taints": MAINTENANCE}, {"nodes": 0}], ids=["taint", "no nodes"])
def test_a_stage_waits_until_the_replicas_are_back_in_its_cluster(trouble: dict) -> None:
    async def story(world: Simulation) -> None:
        set_stages(world, CANARY)
        world.put("ConfigMap", data={"value": "1"})
        await deploy(world)
        world.set_phase("west", "Ready", **trouble)
        await world.settle(40)
        world.set_phase("west", "Ready")
        world.put("ConfigMap", data={"value": "2"}, metadata={"labels": {"version": "2"}})
        await world.settle(15)
        world.set_image("v2")
        await world.settle(15)
        assert (world.images(), configs(world)[:2]) == (["v1", "v1", ""], ["1", "1"])
        assert "federate rebalance" in world.rollout()["message"]
        world.annotate(REBALANCE, "1")
        await world.settle(45)
        assert (world.images(), configs(world)) == (["v2"] * 3, ["2"] * 3)

    simulate(story)


@pytest.mark.parametrize("moment", ["before", "during"])
def test_a_stage_without_pods_does_not_pass_silently(moment: str) -> None:
    async def story(world: Simulation) -> None:
        set_stages(world, CANARY)
        await deploy(world, strategy=ONE_AT_A_TIME)
        if moment == "during":
            world.set_image("bad")
        await world.settle(5)
        weights = [{"clusters": {"clusterNames": [name]}, "weight": int(name != "west")} for name in NAMES]
        world.put(POLICY, spec={"placement": {"replicaScheduling": {"weights": weights, "rebalance": True}}})
        await world.settle(15)
        if moment == "during":
            assert world.images() == ["v1", "v1", ""]
            return
        world.set_image("v2")
        await world.settle(20)
        assert (world.images(), "StageSkipped" in reasons(world)) == (["v2", "v2", ""], True)

    simulate(story)


def test_removing_a_lost_cluster_does_not_pass_its_stage() -> None:
    async def story(world: Simulation) -> None:
        set_stages(world, CANARY)
        await deploy(world, strategy=WIDE)
        world.set_image("bad")
        await world.settle(5)
        world.set_phase("west", "Unreachable")
        await world.settle(45)
        world.api.of(CLUSTERS).remove(Key("", "west"))
        await world.settle(10)
        assert (world.images(), world.rollout()["phase"]) == (["v1", "v1"], "Halted")

    simulate(story)


@pytest.mark.parametrize("cluster", ["misspelled", "west"])
def test_an_approval_is_still_needed_after_the_object_was_placed_elsewhere(cluster: str) -> None:
    async def story(world: Simulation) -> None:
        set_stages(world, CANARY, APPROVED)
        await deploy(world)
        world.set_image("v2")
        await world.settle(10)
        place_in(world, cluster, kind="Deployment")
        await world.settle(10)
        place_in(world, *NAMES, kind="Deployment")
        await world.settle(1)
        world.annotate(REBALANCE, "1")
        await world.settle(15)
        assert (world.images(), world.rollout()["phase"]) == (["v1", "v1", "v2"], "AwaitingApproval")

    simulate(story)


def test_an_object_that_was_never_placed_starts_at_its_latest_revision() -> None:
    async def story(world: Simulation) -> None:
        set_stages(world, CANARY, APPROVED)
        place_in(world, "misspelled", kind="Deployment")
        await world.settle(1)
        await deploy(world)
        world.set_image("v2")
        await world.settle(2)
        place_in(world, *NAMES, kind="Deployment")
        await world.settle(5)
        assert world.images() == ["v2"] * 3

    simulate(story)


def test_an_override_that_fits_only_the_new_revision_does_not_release_it() -> None:
    async def story(world: Simulation) -> None:
        set_stages(world, CANARY, APPROVED)
        place_in(world, "east", "west", kind="Deployment")
        await deploy(world, 4)
        world.set_image("v2")
        world.put("Deployment", spec={"template": {"spec": {"nodeSelector": {"disk": "ssd"}}}})
        override(world, "/spec/template/spec/nodeSelector/zone", "a")
        await world.settle(15)
        place_in(world, "north", "west", kind="Deployment")
        await world.settle(15)
        assert world.images() == ["", "v1", "v2"]

    simulate(story)


def test_no_replicas_go_to_a_cluster_that_lacks_a_pruned_config_map() -> None:
    async def story(world: Simulation) -> None:
        set_stages(world, CANARY, APPROVED)
        world.put(POLICY, spec={"placement": {"replicaScheduling": {"rebalance": True}}})
        world.set_phase("north", "Ready", unschedulable=True)
        await world.settle(1)
        world.put("ConfigMap", data={"value": "1"})
        await deploy(world)
        world.set_image("v2")
        world.put("Deployment", spec={"template": {"spec": {"volumes": None}}})
        world.delete("ConfigMap")
        await world.settle(5)
        world.set_phase("north", "Ready")
        await world.settle(10)
        assert world.images() == ["v1", "", "v2"]
        assert "ConfigMap web" in world.placement()["spec"]["passedOver"][0]["why"]
        approve(world)
        await world.settle(30)
        assert world.images() == ["v2"] * 3

    simulate(story)


@pytest.mark.parametrize("is_recovered", [True, False])
def test_a_recovered_revision_goes_to_no_new_cluster_without_its_config_map(is_recovered: bool) -> None:
    """Without a recovery, an object that the federation does not have is one that each member provides itself."""

    async def story(world: Simulation) -> None:
        set_stages(world, CANARY, APPROVED)
        world.put(POLICY, spec={"placement": {"replicaScheduling": {"rebalance": True}}})
        world.set_phase("north", "Ready", unschedulable=True)
        await world.settle(1)
        await deploy(world)
        world.set_image("v2")
        world.put("Deployment", spec={"template": {"spec": {"volumes": None}}})
        await world.settle(15)
        if is_recovered:
            world.api.put(PLACEMENTS, merge_patch.apply(world.placement(), {"spec": {"rollout": {"proven": ["v0"]}}}))
        await world.settle(5)
        world.set_phase("north", "Ready")
        await world.settle(10)
        assert world.images() == ["v1", "" if is_recovered else "v1", "v2"]
        approve(world)
        await world.settle(30)
        assert world.images() == ["v2"] * 3

    simulate(story)


@pytest.mark.parametrize("event", ["the policy is recreated", "a rebalance cannot use it"])
def test_a_stage_keeps_waiting_for_its_emptied_cluster(event: str) -> None:
    async def story(world: Simulation) -> None:
        set_stages(world, CANARY)
        world.put("ConfigMap", data={"value": "1"})
        await deploy(world)
        world.set_phase("west", "Ready", taints=MAINTENANCE)
        await world.settle(15)
        if event == "the policy is recreated":
            world.delete(POLICY)
            await world.settle(3)
            set_stages(world, CANARY)
            await world.settle(3)
        world.set_image("v2")
        world.put("Deployment", spec={"template": {"spec": {"volumes": None}}})
        world.delete("ConfigMap")
        await world.settle(3)
        world.set_phase("west", "Ready")
        await world.settle(3)
        if event == "a rebalance cannot use it":
            world.annotate(REBALANCE, "1")
        await world.settle(10)
        assert world.images() == ["v1", "v1", ""]
        world.put("ConfigMap", data={"value": "1"})
        await world.settle(3)
        world.annotate(REBALANCE, "2")
        await world.settle(45)
        assert world.images() == ["v2"] * 3

    simulate(story)


def test_a_replaced_cluster_that_returns_keeps_its_pods_while_the_others_lack_some() -> None:
    async def story(world: Simulation) -> None:
        await deploy(world, strategy=ONE_AT_A_TIME)
        world.set_phase("west", "Unreachable", taints=MAINTENANCE)
        await world.settle(15)
        assert [tombstone["cluster"] for tombstone in world.placement()["spec"]["tombstones"]] == ["west"]
        world.set_image("bad")
        await world.settle(5)
        world.set_phase("west", "Ready", taints=MAINTENANCE)
        await world.settle(5)
        assert world.images()[2] == "v1"
        world.set_image("v2")
        await world.settle(30)
        assert world.images() == ["v2", "v2", ""]

    simulate(story)


def test_a_move_that_waits_does_not_keep_pods_in_a_disallowed_cluster() -> None:
    async def story(world: Simulation) -> None:
        await deploy(world, 3, SET)
        world.members["east"].pods[0].config = "bad"
        await world.settle(2)
        metadata = {"name": "default", "annotations": {allowed_clusters.NAMES: "east,north"}}
        world.api.put(NAMESPACES, {"apiVersion": "v1", "kind": "Namespace", "metadata": metadata})
        await asyncio.sleep(1)
        world.annotate("example.com/replan", "1", SET)
        await world.settle(5)
        assert world.members["west"].pods
        world.epoch_seconds += allowed_clusters.GRACE_SECONDS
        await world.settle(10)
        assert not world.members["west"].pods

    simulate(story)


def test_a_move_is_paced_after_the_policy_has_selected_no_cluster() -> None:
    async def story(world: Simulation) -> None:
        await deploy(world, 5, SET)
        place_in(world, "misspelled")
        await world.settle(5)
        place_in(world, "east")
        await world.settle(45)
        assert (world.fewest_available(), world.images(SET)) == (4, ["v1", "", ""])

    simulate(story)
