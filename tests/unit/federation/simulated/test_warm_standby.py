"""A warm standby, and moves with instant copies. tests/soak/test_data_histories.py draws such events at random."""

import asyncio

import pytest

from cluster.clock import utc_now
from federation.api.resources import CLUSTERS, PROPAGATION_POLICIES
from federation.placement.status.data import data_summary
from tests.federations.simulated.data_history import MOVED, POLICY, running_application
from tests.federations.simulated.data_sites import CLAIM, FILE, NAME, NAMESPACE
from tests.federations.simulated.staged_application import put
from tests.long_runs import long_run


def status_of(history):
    return data_summary({"spec": {"data": history.data, "template": {"namespace": NAMESPACE, "name": NAME}}}, utc_now())


async def until_true(condition, what):
    for _ in range(120):
        if condition():
            return
        await asyncio.sleep(1)
    raise AssertionError(what)


async def warm_in(history, name):
    def is_warm():
        standby = status_of(history)["standby"]
        return standby["cluster"] == name and standby["time"] and standby["ageSeconds"] < 3 and not standby["message"]

    await asyncio.sleep(3)
    await until_true(is_warm, f"{name} is warm: {status_of(history)}")


async def taken_over_by(history, name):
    site = history.sites[name]
    await until_true(lambda: history.owner is site and site.has_database, f"{name} takes over: {status_of(history)}")


async def test_a_failover_starts_from_the_copy_and_the_way_back_sends_only_the_difference(tmp_path):
    async with running_application(tmp_path, warm=True, fencing=True, pulls=False) as history:
        east, west = history.sites["east"], history.sites["west"]
        history.bucket.failing_schedules = {"east"}
        await asyncio.sleep(12)
        await warm_in(history, "west")
        copied = east.volume[:-4]
        history.bucket.full_nodes = {"west"}
        await asyncio.sleep(12)
        assert [warning["reason"] for warning in status_of(history)["warnings"]].count("StandbyBehind") == 1

        diverged = east.volume
        await history.lose_power()
        await taken_over_by(history, "west")
        assert status_of(history)["lastRestore"]["copyTime"]
        assert west.volume[: len(copied)] == copied
        assert list(west.claims()) == [CLAIM]

        history.bucket.full_nodes = history.bucket.failing_schedules = set()
        await history.reconnect()
        await warm_in(history, "east")
        await until_true(lambda: status_of(history)["unmergedWrites"][0]["until"], "the old claim is unused")
        await history.commands.command("west", "east", objects=MOVED).move()
        await warm_in(history, "west")
        await history.calm_down()
        assert [node for node, base, _ in history.kubelets.transfers if not base] == ["west"]
        (kept,) = status_of(history)["unmergedWrites"]
        assert [east.claims()[name] for name in kept["claims"]] == [diverged]
        assert f"{CLAIM}-standby" not in east.claims()

        await put(history.stack.tenant, PROPAGATION_POLICIES, NAMESPACE, NAME, spec=POLICY)
        await until_true(lambda: "standby" not in history.data, "the standby is removed")
        assert f"{CLAIM}-standby" not in west.claims()
        assert not history.bucket.instant_copies[east.claim()["spec"]["volumeName"]]


@long_run
@pytest.mark.parametrize("bucket", ["newer", "damaged", "down"])
async def test_a_failover_takes_the_newest_of_copy_and_backup(tmp_path, bucket):
    async with running_application(tmp_path, warm=True, pulls=False, has_probes=True) as history:
        await warm_in(history, "west")
        await history.stack.stop_manager()
        known = history.bucket.snapshots()
        await asyncio.sleep(30)
        await history.lose_power()
        for snapshot in history.bucket.snapshots():
            snapshot.is_damaged = bucket == "damaged" and snapshot not in known and "record" not in snapshot.tags
        history.bucket.is_down = bucket == "down"
        await history.stack.start_manager()

        await taken_over_by(history, "west")
        assert bool(status_of(history)["lastRestore"]["copyTime"]) == (bucket != "newer")
        history.check()


@long_run
async def test_the_standby_keeps_its_copy_of_an_emptied_volume(tmp_path):
    async with running_application(tmp_path, warm=True, pulls=False) as history:
        east = history.sites["east"]
        await asyncio.sleep(20)
        await warm_in(history, "west")
        before = east.volume
        (east.folder(east.claim()) / FILE).unlink()
        await asyncio.sleep(40)
        assert "StandbyBehind" in [warning["reason"] for warning in status_of(history)["warnings"]]
        assert [volume[: len(before) - 4] for volume in history.sites["west"].copies()] == [before[:-4]]


@long_run
async def test_a_copy_that_a_failover_could_not_use_is_kept(tmp_path):
    async with running_application(tmp_path, warm=True, pulls=False) as history:
        west = history.sites["west"]
        history.bucket.failing_schedules = {"east"}
        await asyncio.sleep(20)
        await warm_in(history, "west")
        await history.stack.api.patch(CLUSTERS, "west", {"spec": {"taints": [{"key": "busy", "effect": "NoSchedule"}]}})
        await asyncio.sleep(3)
        await history.lose_power()
        (copy,) = west.copies()[-1:]
        await taken_over_by(history, "north")
        assert status_of(history)["standby"]["message"] == "no standby that has a node is available"

        await history.stack.api.patch(CLUSTERS, "west", {"spec": {"taints": None}})
        await warm_in(history, "west")
        await asyncio.sleep(65)
        (claims,) = [kept["claims"] for kept in status_of(history)["unmergedWrites"] if kept["cluster"] == "west"]
        assert [west.claims()[name] for name in claims] == [copy]
