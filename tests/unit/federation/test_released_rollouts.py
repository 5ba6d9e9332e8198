"""Rollouts that release 6a492dfa stored in each phase continue, and replace no Pod that was not due."""

import asyncio
import copy
import json
from pathlib import Path

import pytest

from federation.api.refs import ref_of, ref_of_template
from federation.api.resources import CLUSTERS, PLACEMENTS
from federation.placement.record import record_of, spec_of
from federation.placement.rollout.requests import APPROVE
from federation.upgrades.from_0_1 import missing_fields
from tests.unit.federation.rollout_simulation import KINDS, SET, Member, Pod, Simulation, simulate

STORED = json.loads(Path(__file__).with_name("rollouts_6a492dfa.json").read_text())
"""The store and the members of that release's Simulation at four moments."""
RESOURCES = {resource.qualified: resource for resource in (*KINDS.values(), CLUSTERS, PLACEMENTS)}


def load(world: Simulation, moment: str) -> None:
    store = copy.deepcopy(STORED[moment]["store"])
    templates = {ref_of(obj): obj for objects in store.values() for obj in objects}
    for placement in store[PLACEMENTS.qualified]:
        placement["spec"]["rollout"] |= missing_fields(placement, templates[ref_of_template(placement)])
    for qualified, objects in store.items():
        for obj in objects:
            stored = world.api.put(RESOURCES[qualified], obj)
            stored["metadata"]["generation"] = obj["metadata"]["generation"]
    for name, member in STORED[moment]["members"].items():
        pods = [Pod(**pod, kind=SET if SET in member["objects"] else "Deployment") for pod in member["pods"]]
        world.members[name] = Member(dict(member["objects"]), pods, member["current"])
    world.epoch_seconds = STORED[moment]["seconds"] - asyncio.get_running_loop().time()


def test_the_typed_records_store_the_same_json() -> None:
    for moment in STORED.values():
        for placement in moment["store"][PLACEMENTS.qualified]:
            assert spec_of(record_of(placement)) == placement["spec"]


@pytest.mark.parametrize(
    ("moment", "phase"), [("soaking", "AwaitingApproval"), ("awaiting", "AwaitingApproval"), ("failed", "RolledBack")]
)
def test_a_staged_rollout_keeps_its_place(moment: str, phase: str) -> None:
    async def story(world: Simulation) -> None:
        pods = [id(pod) for _, pod in world.pods()]
        await world.settle(25)
        assert (world.rollout()["phase"], [id(pod) for _, pod in world.pods()]) == (phase, pods)
        for name, member in world.members.items():
            assert member.objects == STORED[moment]["members"][name]["objects"]
        stored = (placement["spec"] for placement in STORED[moment]["store"][PLACEMENTS.qualified])
        [number] = [spec["rollout"]["number"] for spec in stored if spec["template"]["kind"] == "Deployment"]
        world.delete("PropagationPolicy") if moment == "failed" else world.annotate(APPROVE, f"production/{number}")
        await world.settle(25)
        expected = [("v1", "")] * 3 if moment == "failed" else [("v2", "2")] * 3
        assert [(pod.image, pod.config) for _, pod in world.pods()] == expected

    simulate(story, load=lambda world: load(world, moment))


def test_a_stateful_set_continues_its_update() -> None:
    async def story(world: Simulation) -> None:
        updated = [pod for _, pod in world.pods() if pod.image == "v2"]
        await world.settle(20)
        assert (world.images(), world.rollout(SET)["phase"], world.fewest_available()) == (["v2"] * 3, "Complete", 2)
        assert {id(pod) for pod in updated} < {id(pod) for _, pod in world.pods()}

    simulate(story, load=lambda world: load(world, "updating"))
