"""Rollouts from start to end, with the real placement controller and simulated members."""

import pytest

from cluster.api.resources import CONFIG_MAPS
from federation.api.refs import placement_key, ref_of
from federation.api.resources import PLACEMENTS
from federation.placement.rollout.requests import PAUSE, RETRY
from federation.upgrades.from_0_1 import missing_fields
from tests.long_runs import LONG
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


@pytest.mark.parametrize(
    ("replicas", "unavailable", "surge", "fewest", "most"),
    [
        (3, 1, 0, 2, 3),
        (3, 0, 1, 3, 4),
        (6, "25%", "25%", 5, 8),
        (7, 2, 1, 5, 8),
        (9, "50%", 0, 5, 9),
        (2, "10%", 0, 1, 2),
    ],
)
def test_the_budget_holds_for_all_clusters_together(
    replicas: int, unavailable: int | str, surge: int | str, fewest: int, most: int
) -> None:
    async def story(world: Simulation) -> None:
        await deploy(world, replicas, strategy={"rollingUpdate": {"maxUnavailable": unavailable, "maxSurge": surge}})
        for image in ("bad", "v1", "v2", "bad", "v3"):
            world.set_image(image)
            await world.settle(20 if image == "bad" else 45)
            assert world.fewest_available() >= fewest, image
            assert max(map(len, world.history)) <= most, image
            if image != "bad":
                assert [pod.image for _, pod in world.pods()] == [image] * replicas
                assert (world.rollout()["phase"], len(world.rollout()["revisions"])) == ("Complete", 1)

    simulate(story)


def test_a_workload_that_is_broken_everywhere_can_be_fixed() -> None:
    async def story(world: Simulation) -> None:
        await deploy(world, 6, image="bad", strategy=ONE_AT_A_TIME)
        world.set_image("v1")
        await world.settle()
        assert [pod.image for _, pod in world.pods() if pod.available] == ["v1"] * 6

    simulate(story)


def test_replicas_of_a_lost_cluster_start_at_the_last_good_revision() -> None:
    async def story(world: Simulation) -> None:
        set_stages(world, CANARY, APPROVED)
        world.put("PropagationPolicy", spec={"placement": {"clusterAffinity": {"exclude": ["north"]}}})
        await deploy(world, 4)
        world.set_image("v2")
        await world.settle(20)
        world.put("PropagationPolicy", spec={"placement": None})
        world.set_phase("east", "Unreachable")
        await world.settle()
        assert world.images() == ["v1", "v2"]
        assert sum(pod.available for _, pod in world.pods()) == 4

    simulate(story)


def test_recreate_never_runs_two_revisions() -> None:
    async def story(world: Simulation) -> None:
        await deploy(world, strategy={"type": "Recreate"})
        world.set_image("v2")
        await world.settle(20)
        assert all(len({pod.image for _, pod in pods}) <= 1 for pods in world.history)
        assert world.images() == ["v2"] * 3

    simulate(story)


def test_an_override_is_rolled_out_like_a_template() -> None:
    async def story(world: Simulation) -> None:
        await deploy(world, strategy=ONE_AT_A_TIME)
        bad = {"op": "replace", "path": "/spec/template/spec/containers/0/image", "value": "bad"}
        world.put("OverridePolicy", spec={"overrideRules": [{"overriders": {"plaintext": [bad]}}]})
        await world.settle(20)
        assert world.images() == ["bad", "v1", "v1"]
        world.put("OverridePolicy", spec={"overrideRules": []})
        await world.settle(20)
        assert (world.images(), world.rollout()["phase"]) == (["v1"] * 3, "Complete")

    simulate(story)


def test_stages_soak_and_wait_for_an_approval_that_counts_once() -> None:
    async def story(world: Simulation) -> None:
        set_stages(world, {**CANARY, "soakSeconds": 30, "traffic": {"percent": 5}}, APPROVED)
        await deploy(world)
        for old, new in (("v1", "v2"), ("v2", "v3")):
            world.set_image(new)
            await world.settle(25)
            assert (world.images(), world.rollout()["phase"]) == ([old, old, new], "Soaking")
            await world.settle(25)
            assert (world.images(), world.rollout()["phase"]) == ([old, old, new], "AwaitingApproval")
            assert [one.get("trafficPercent") for one in world.rollout()["clusters"]] == [None, None, 5]
            assert world.stored("Deployment")["status"]["updatedReplicas"] == 1
            approve(world)
            await world.settle(25)
            assert (world.images(), world.rollout()["phase"]) == ([new] * 3, "Complete")
            assert not any("trafficPercent" in one for one in world.rollout()["clusters"])

    simulate(story)


@pytest.mark.parametrize(
    ("on_failure", "phase", "canary"), [("Halt", "Halted", "bad"), ("Rollback", "RolledBack", "v1")]
)
def test_a_failing_stage_stops_the_rollout(on_failure: str, phase: str, canary: str) -> None:
    async def story(world: Simulation) -> None:
        drained = {**CANARY, "traffic": {"drain": True, "drainSeconds": 10}}
        set_stages(world, drained, progressDeadlineSeconds=20, onFailure=on_failure)
        await deploy(world, strategy={"rollingUpdate": {"maxUnavailable": 3, "maxSurge": 0}})
        world.set_image("bad")
        await world.settle(9)
        assert (world.images(), world.rollout()["clusters"][2]["trafficPercent"]) == (["v1"] * 3, 0)
        await world.settle(45)
        assert (world.images(), world.rollout()["phase"]) == (["v1", "v1", canary], phase)
        assert world.rollout()["message"] == "stage canary failed: west did not become ready within 20 s"
        world.put("Deployment", metadata={"annotations": {RETRY: "1"}})
        await world.settle(15)
        assert (world.images(), world.rollout()["phase"]) == (["v1", "v1", "bad"], "Progressing")
        world.set_image("v1")
        await world.settle(10)
        assert (world.images(), world.rollout()["phase"]) == (["v1"] * 3, "Complete")
        assert not any("trafficPercent" in one for one in world.rollout()["clusters"])

    simulate(story)


def test_a_fix_starts_at_the_first_stage_although_a_later_one_used_up_the_budget() -> None:
    async def story(world: Simulation) -> None:
        set_stages(world, CANARY, APPROVED)
        world.put("ConfigMap", data={"value": "1"})
        await deploy(world, strategy=ONE_AT_A_TIME)
        world.set_image("v2")
        await world.settle(20)
        approve(world)
        while world.images()[0] != "v2":
            await world.settle(1)
        world.members["east"].pods[0].config = "bad"
        world.set_image("v3")
        await world.settle(30)
        assert (world.images(), world.fewest_available()) == (["v1", "v1", "v3"], 2)

    simulate(story)


def test_the_rollout_waits_while_its_first_stage_is_unreachable() -> None:
    async def story(world: Simulation) -> None:
        set_stages(world, CANARY)
        world.put("PropagationPolicy", spec={"placement": {"replicaScheduling": {"mode": "Duplicated"}}})
        await deploy(world, 2)
        world.set_phase("west", "Unreachable")
        await world.settle(1)
        world.set_image("v2")
        await world.settle()
        assert world.images() == ["v1", "v1"]
        world.set_phase("west", "Ready")
        await world.settle()
        assert world.images() == ["v2"] * 3

    simulate(story)


def test_a_suspended_cluster_shows_as_not_updated_and_follows_later() -> None:
    async def story(world: Simulation) -> None:
        await deploy(world)
        selectors = [{"apiVersion": "apps/v1", "kind": "Deployment"}]
        world.put("PropagationPolicy", spec={"resourceSelectors": selectors, "suspendIn": ["east"]})
        await world.settle(1)
        world.set_image("v2")
        await world.settle(20)
        status = world.stored("Deployment")["status"]
        assert (world.images(), status["observedGeneration"], status["updatedReplicas"]) == (["v1", "v2", "v2"], 2, 2)
        world.put("PropagationPolicy", spec={"suspendIn": None})
        await world.settle(20)
        assert world.images() == ["v2"] * 3

    simulate(story)


def test_a_stage_fails_if_its_replicas_move_away_because_they_are_not_ready() -> None:
    async def story(world: Simulation) -> None:
        set_stages(world, CANARY)
        world.put("PropagationPolicy", spec={"failover": {"unreadySeconds": 8}})
        await deploy(world, strategy=ONE_AT_A_TIME)
        world.set_image("bad")
        await world.settle(40)
        assert (world.images(), world.rollout()["phase"]) == (["v1", "v1", ""], "Halted")

    simulate(story)


def test_configuration_goes_first_in_each_stage_and_is_rolled_back_with_its_workload() -> None:
    def values(world: Simulation) -> list[str]:
        return [one.config for one in world.members.values()]

    async def story(world: Simulation) -> None:
        set_stages(world, CANARY, APPROVED, progressDeadlineSeconds=20, onFailure="Rollback")
        world.put("ConfigMap", data={"value": "1"})
        await deploy(world)
        world.set_image("v2")
        world.put("ConfigMap", data={"value": "bad"}, metadata={"labels": {"version": "2"}})
        await world.settle(45)
        assert {name for pods in world.history for name, pod in pods if pod.config == "bad"} == {"west"}
        assert (world.images(), values(world)) == (["v1"] * 3, ["1"] * 3)
        assert world.rollout("ConfigMap")["phase"] == world.rollout()["phase"] == "RolledBack"

        world.put("ConfigMap", data={"value": "2"}, metadata={"labels": {"version": "3"}})
        await world.settle(30)
        assert (world.images(), values(world)) == (["v1", "v1", "v2"], ["1", "1", "2"])
        approve(world)
        await world.settle(40)
        assert [(pod.image, pod.config) for _, pod in world.pods()] == [("v2", "2")] * 3
        assert world.rollout("ConfigMap")["phase"] == world.rollout()["phase"] == "Complete"
        assert len(world.api.of(CONFIG_MAPS).stored) == 2, "one snapshot is left"

    simulate(story)


def by_ordinal(world: Simulation) -> list[str]:
    return [pod.image for _, pod in sorted(world.pods(), key=lambda one: one[1].ordinal)]


def test_a_stateful_set_starts_updates_and_stops_in_the_order_of_its_ordinals() -> None:
    def is_always_a_prefix(world: Simulation) -> bool:
        return all(sorted(pod.ordinal for _, pod in pods) == list(range(len(pods))) for pods in world.history)

    async def story(world: Simulation) -> None:
        await deploy(world, 6, SET)
        assert is_always_a_prefix(world)
        assert all(sum(not pod.available for _, pod in pods) <= 1 for pods in world.history)
        world.put(SET, spec={"updateStrategy": {"rollingUpdate": {"partition": 3}}})
        world.set_image("v2", SET)
        await world.settle(40)
        assert (by_ordinal(world), world.fewest_available()) == (["v1"] * 3 + ["v2"] * 3, 5)
        world.put(SET, spec={"updateStrategy": {"rollingUpdate": {"partition": 0}}})
        await world.settle(40)
        assert (by_ordinal(world), world.fewest_available()) == (["v2"] * 6, 5)
        world.put(SET, spec={"replicas": 1})
        await world.settle(20)
        assert (by_ordinal(world), is_always_a_prefix(world)) == (["v2"], True)

    simulate(story)


def test_an_annotation_pauses_a_stateful_set_and_a_bad_image_stops_at_its_highest_ordinal() -> None:
    async def story(world: Simulation) -> None:
        await deploy(world, 3, SET)
        world.put(SET, metadata={"annotations": {PAUSE: "true"}})
        world.set_image("bad", SET)
        await world.settle(15)
        assert by_ordinal(world) == ["v1"] * 3
        world.put(SET, metadata={"annotations": {PAUSE: None}})
        await world.settle(30)
        assert by_ordinal(world) == ["v1", "v1", "bad"]

    simulate(story)


@pytest.mark.parametrize("kind", ["Deployment", SET])
def test_a_placement_of_an_earlier_release_changes_no_copy(kind: str) -> None:
    async def story(world: Simulation) -> None:
        strategy = {"updateStrategy": {"rollingUpdate": {"partition": 2}}} if kind == SET else {}
        await deploy(world, 3, kind, **strategy)
        stored = world.api.of(PLACEMENTS).stored[placement_key(ref_of(world.stored(kind)))]
        earlier = {**stored, "spec": {k: v for k, v in stored["spec"].items() if k != "rollout"}}
        if fields := missing_fields(earlier, world.stored(kind)):
            earlier["spec"]["rollout"] = fields
        world.api.put(PLACEMENTS, earlier)
        await world.settle(10)
        assert world.rollout(kind)["phase"] == "Complete"
        for name in NAMES:
            spec = world.members[name].objects[kind]["spec"]
            assert spec["template"] == world.stored(kind)["spec"]["template"]
            assert spec.get("updateStrategy") == strategy.get("updateStrategy")

    simulate(story)


async def random_story(world: Simulation) -> None:
    """After any mix of changes and outages, a good revision reaches all Pods."""
    chance = world.chance
    kind = chance.choice(("Deployment", "Deployment", SET))
    budget = dict(zip(("maxUnavailable", "maxSurge"), chance.choice(((1, 0), (0, 1), ("25%", "25%"))), strict=True))
    strategy = chance.choice(({"rollingUpdate": budget}, {"rollingUpdate": budget}, {"type": "Recreate"}))
    if chance.random() < 0.7:
        first = {**CANARY, "soakSeconds": chance.choice((0, 8)), "traffic": {"drain": True, "drainSeconds": 2}}
        set_stages(world, first, APPROVED, progressDeadlineSeconds=30, onFailure=chance.choice(("Halt", "Rollback")))
        world.put("PropagationPolicy", spec={"resourceSelectors": [{"apiVersion": "apps/v1", "kind": kind}]})
    world.put("ConfigMap", data={"value": "0"})
    await deploy(world, chance.randint(1, 6), kind, **({} if kind == SET else {"strategy": strategy}))

    async def operate(seconds: int) -> None:
        for _ in range(seconds // 2):
            await world.settle(2)
            for one in (kind, "ConfigMap"):
                stored = world.api.of(PLACEMENTS).stored[placement_key(ref_of(world.stored(one)))]
                if stored["spec"].get("rollout", {}).get("phase") == "AwaitingApproval":
                    approve(world, one)
            for member in world.members.values() if kind == SET else ():  # such Pods block a StatefulSet
                wanted = member.objects.get(SET, {}).get("spec", {}).get("template", {}).get("spec", {})
                if wanted and wanted["containers"][0]["image"] != "bad":
                    member.pods = [pod for pod in member.pods if pod.image != "bad"]

    for number in range(1, 7):
        match chance.randrange(5):
            case 0 | 1:
                world.set_image(chance.choice(("bad", "v1", "v2")), kind)
            case 2:
                world.put(kind, spec={"replicas": chance.randint(1, 6)})
            case 3:
                world.put("ConfigMap", data={"value": str(number)}, metadata={"labels": {"n": str(number)}})
            case _:
                world.set_phase(chance.choice(NAMES[1:]), chance.choice(("Ready", "Unreachable")))
        await operate(chance.choice((2, 6, 40)))
    for name in NAMES:
        world.set_phase(name, "Ready")
    await operate(90)
    world.set_image("good", kind)
    await operate(130)
    replicas = world.stored(kind)["spec"]["replicas"]
    assert [pod.image for _, pod in world.pods() if pod.available] == ["good"] * replicas, world.rollout(kind)
    assert world.rollout(kind)["phase"] == "Complete"
    assert {one.config for one in world.members.values()} == {world.stored("ConfigMap")["data"]["value"]}


@pytest.mark.parametrize("seed", range(60 if LONG else 4))
def test_a_rollout_always_finishes(seed: int) -> None:
    simulate(random_story, seed)
