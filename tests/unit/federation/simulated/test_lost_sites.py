"""Many applications leave a lost site together, and the site returns."""

import asyncio
import contextlib
import random
from unittest import mock

import pytest

from cluster.api.resources import PODS
from cluster.data.applications.selection import list_all
from cluster.data.kinds import SESSION
from cluster.machinery.objects import labels_of
from federation.api.resources import PLACEMENTS
from federation.applications.command.options import Options
from federation.applications.state.reading import read_states
from federation.caches.operation_index import OperationIndex
from tests.fakes import virtual_time
from tests.federations.simulated import data_applications as manifests
from tests.federations.simulated.data_groups import Group, install_in
from tests.federations.simulated.data_history import NAMES, starting_application
from tests.federations.simulated.data_protection import BUCKET, protector
from tests.federations.simulated.generator.histories import draw_history
from tests.federations.simulated.generator.run import run_history
from tests.federations.simulated.platform_history import START
from tests.federations.simulated.repeatable import repeatable
from tests.federations.simulated.stack import background
from tests.seeds import SEED, seeds

NAMESPACES = {f"app-{number}" for number in range(5)}


def among_fifty():
    """Make each operation behave as one of fifty, without the CPU time of the others."""
    count = OperationIndex.__len__
    return mock.patch.object(OperationIndex, "__len__", lambda index: 50 * bool(count(index)))


def running_in(site) -> dict[str, str]:
    """Return the UID of each application's Pod whose process runs."""
    processes = (each for machine in site.machines.values() for each in machine.processes.values())
    pods = (each.pod for each in processes if not each.is_frozen and SESSION not in labels_of(each.pod))
    return {pod["metadata"]["namespace"]: pod["metadata"]["uid"] for pod in pods}


def copy_pods_in(site) -> int:
    return sum(SESSION in labels_of(pod) for pod in site.member.objects(PODS))


async def until_all(history, condition) -> None:
    for _ in range(150):
        await asyncio.sleep(2)
        if all(map(condition, (await Group(history).summaries()).values())):
            return
    raise AssertionError(await Group(history).status())


def is_protected(summary) -> bool:
    return summary["state"] == "Protected" and bool(summary["standby"]["time"])


@contextlib.asynccontextmanager
async def protected_applications(home):
    """Yield the history. No application may run twice, and no site may have more than three copy Pods of each kind."""
    settings = {"names": NAMES[:2], "nodes": dict.fromkeys(NAMES[:2], 1), "pulls": False, "is_checked": False}

    async def check():
        while True:
            await asyncio.sleep(0.5)
            east, west = map(running_in, history.sites.values())
            assert not east.keys() & west.keys()
            for site in history.sites.values():
                sessions = [labels_of(pod)[SESSION] for pod in site.member.objects(PODS) if SESSION in labels_of(pod)]
                backups = sessions.count("hanse-backup")
                assert max(backups, len(sessions) - backups) <= 3, sessions

    async with starting_application(home, manifests=(), warm=True, **settings) as history, background(check()):
        for name in sorted(NAMESPACES):
            await install_in(history, name, [manifests.with_instant_copies(manifests.stateful_set("db"))])
        await asyncio.sleep(15)
        for name in sorted(NAMESPACES):
            await (await protector(history, [])).protect(Options(namespace=name, bucket=BUCKET, drills=False), 0)
        await until_all(history, is_protected)
        await asyncio.sleep(20)
        yield history


@pytest.mark.timeout(600)
def test_applications_start_before_any_copy_pod_and_keep_running_when_the_site_returns(tmp_path):
    async def live():
        async def placements():
            return [each for each in await list_all(history.stack.api, PLACEMENTS) if "data" in each["spec"]]

        async with protected_applications(tmp_path) as history:
            east, west = history.sites.values()
            before = await placements()
            await east.change(power=False)
            async with asyncio.timeout(120):
                while (running := running_in(west)).keys() != NAMESPACES:
                    assert not copy_pods_in(west)
                    await asyncio.sleep(0.5)
            await until_all(history, lambda each: not each["operation"])
            for old, new in zip(before, after := await placements(), strict=True):
                assert new["metadata"]["generation"] - old["metadata"]["generation"] <= 8, "each step was written"
            for state in (await read_states(history.stack.api, after)).values():
                assert state.measurements.failover_seconds >= 15, "the outage began with the loss"

            await east.change(power=True)
            await until_all(history, is_protected)
            assert (running_in(east), running_in(west)) == ({}, running)

    with repeatable(0), among_fifty():
        virtual_time.run(live(), START)


@pytest.mark.timeout(600)
def test_each_application_runs_once_if_the_site_returns_during_the_failovers(tmp_path):
    async def live(chance):
        async with protected_applications(tmp_path) as history:
            east, west = history.sites.values()
            await east.change(power=False)
            await asyncio.sleep(chance.uniform(18, 24))
            for event in chance.sample([history.restart, lambda: east.change(power=True)], 2):
                await asyncio.sleep(chance.uniform(0, 4))
                await event()
            await until_all(history, is_protected)
            assert {*running_in(east), *running_in(west)} == NAMESPACES

    with repeatable(SEED):
        virtual_time.run(live(random.Random(SEED)), START)


@pytest.mark.parametrize("seed", seeds(4))
@pytest.mark.timeout(600)
def test_generated_histories_hold_for_one_application_among_fifty(seed):
    with among_fifty():
        assert run_history(draw_history(seed, ending="lose_site"))
