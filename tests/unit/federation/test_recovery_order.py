"""Failovers take turns by priority, and routine work gives way to them for a limited time."""

import asyncio
from types import SimpleNamespace

import pytest

from cluster.clock import monotonic
from cluster.controller_manager.backups.runs import Shares
from cluster.data.copies.pods.images import missing_images
from cluster.machinery.objects import Key
from federation.api.records.operation import Operation, Spec, Stage, Status, Type
from federation.applications.operations.continuing import promotion_slots
from federation.applications.upkeep.precedence import LONGEST_DELAY, URGENT_SECONDS, Precedence
from tests.fakes import virtual_time

WIDTH, LONGEST_TURN = 8, 20


async def duration(work) -> float:
    began = monotonic()
    await work
    return monotonic() - began


@pytest.mark.parametrize(("seconds", "turn"), [(1, 1), (1000, LONGEST_TURN)], ids=["quick", "stuck"])
def test_applications_take_over_a_few_at_a_time_and_the_highest_priority_first(seconds, turn):
    slots, admitted = promotion_slots(), {}

    async def recover(cluster, priority):
        async with slots[cluster].slot(f"team-{priority % 2}", priority):
            admitted[cluster, priority] = int(monotonic() // turn)
            await asyncio.sleep(seconds)

    async def lose_site():
        await asyncio.gather(*(recover("west", priority) for priority in range(3 * WIDTH)), recover("north", -1))

    virtual_time.run(lose_site())

    assert admitted == {("north", -1): 0} | {("west", number): 2 - number // WIDTH for number in range(3 * WIDTH)}


def test_routine_work_waits_for_an_operation_in_its_clusters_but_keeps_its_objective():
    status = Status(stage=Stage.RESTORING, source="east", target="west")
    failover, precedence = Operation(Key("shop", "db"), "1", Spec(type=Type.FAILOVER), status), Precedence()

    async def delay(cluster, loss=None):
        precedence.update([failover])
        return await duration(
            precedence.give_way(SimpleNamespace(objectives=SimpleNamespace(loss_seconds=loss)), cluster)
        )

    async def delays():
        early = [await delay("west"), await delay("west", loss=9), await delay("north")]
        await asyncio.sleep(URGENT_SECONDS)
        return [*early, await delay("west")]

    assert virtual_time.run(delays()) == pytest.approx([LONGEST_DELAY, 3, 0, 0], abs=0.5)


def test_a_first_backup_waits_until_all_arriving_applications_run_or_are_overdue():
    async def waits(*start_times):
        shares = Shares()
        return await asyncio.gather(*(duration(shares.after_arrivals(asyncio.sleep(time))) for time in start_times))

    assert virtual_time.run(waits(2, 7)) == pytest.approx([7, 7], abs=0.1)
    assert virtual_time.run(waits(2, 1000)) == pytest.approx([30, 30], abs=0.1)
    assert virtual_time.run(waits(2, 2, 3)) == pytest.approx([11] * 3, abs=0.1), "more may follow from a lost site"


def test_a_node_has_an_image_under_any_of_its_spellings():
    names = ["docker.io/library/postgres:15", "localhost:5000/web:latest", "docker.io/team/app@sha256:1"]
    present = ["postgres:15", "docker.io/postgres:15", "localhost:5000/web", "team/app:2@sha256:1"]
    others = ["postgres", "localhost:5000/web:1", "team/app:2"]

    assert missing_images({"status": {"images": [{"names": names}]}}, [*present, *others]) == others
