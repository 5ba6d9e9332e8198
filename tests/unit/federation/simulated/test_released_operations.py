"""The controller manager of Hanse 0.3.0 protects an application and begins an operation. The current one continues."""

import asyncio
import contextlib
import itertools

import pytest

from cluster.machinery.objects import key_of
from federation.api.resources import DATA_OPERATIONS
from tests.fakes import virtual_time
from tests.federations.simulated.data_applications import deployment, protected, stateful_set
from tests.federations.simulated.data_history import MOVED, running_application
from tests.federations.simulated.data_scenarios import Application
from tests.federations.simulated.data_sites import NAME, NAMESPACE
from tests.federations.simulated.data_workloads import DATABASES
from tests.federations.simulated.platform_history import START
from tests.federations.simulated.repeatable import repeatable
from tests.federations.simulated.stack import background
from tests.long_runs import long_run
from tests.released.manager import ReleasedManager, importable

STAGES = {
    "Restore": ("Planning", "Waiting", "Stopping", "BackingUp", "Restoring", "Switching"),
    "Failover": ("Planning", "Waiting", "Restoring", "Switching"),
    "Declare": ("Waiting", "Switching"),
    "Move": ("Planning", "Clearing", "Preparing", "Copying", "Stopping", "Starting", "Finishing"),
    "Rollback": ("Returning", "Undoing"),
}
POLICIES = {"backups": {}, "warm and fenced": {"warmStandby": {}, "fencing": True}}
MOMENTS = {"begun": 0.4, "done": None}
CASES = [
    (kind, stage, policy, moment)
    for kind, stages in STAGES.items()
    for stage, policy, moment in itertools.product(stages, POLICIES, MOMENTS)
    if stage in ("Restoring", "Copying") or (policy == "backups") == (moment == "begun")
]
"""Both moments of each stage. The stages that copy data have both with each policy."""
pytestmark = long_run


@pytest.fixture(scope="module", autouse=True)
def release(tmp_path_factory):
    with importable(tmp_path_factory.mktemp("released")):
        yield


def run(home, manager, policy, live):
    manifests = protected(stateful_set("db"), deployment("web"), unselected=[DATABASES], **POLICIES[policy])

    async def history():
        options = {"pulls": False, "warm": bool(POLICIES[policy]), "nodes": {"east": 1, "west": 1}}
        async with running_application(home, manifests=manifests, **options) as running:
            await asyncio.sleep(30)
            await live(Application(running))
            running.check()

    with repeatable(0), manager.installed():
        virtual_time.run(history(), START)


async def begin(application, kind, policy):
    if kind == "Failover":
        # Without fencing, a site whose power returns starts its stale Pods.
        await (application.history.lose_power() if POLICIES[policy] else application.history.cut_off())
    elif kind in ("Restore", "Declare"):
        spec = {
            "type": kind,
            "schedule": NAME,
            "to": "west" if kind == "Restore" else "east",
            "force": kind == "Declare",
        }
        spec["replaces"] = [(await application.status())["origin"]]
        operation = {"apiVersion": DATA_OPERATIONS.api_version, "kind": DATA_OPERATIONS.kind, "spec": spec}
        await application.tenant.create(
            DATA_OPERATIONS, {**operation, "metadata": {"name": "own"}}, namespace=NAMESPACE
        )
    else:
        await application.history.commands.command("east", "west", objects=MOVED, seconds=120).move()


async def roll_back_when_starting(application):
    await application.until(lambda status: (status["operation"] or {}).get("stage") == "Starting")
    (move,) = (await application.api.list(DATA_OPERATIONS))["items"]
    namespace, name = key_of(move)
    await application.api.patch(DATA_OPERATIONS, name, {"spec": {"cancel": "Rollback"}}, namespace=namespace)


@pytest.mark.parametrize("policy", POLICIES)
def test_a_protected_application_keeps_its_pods_and_can_fail_over(tmp_path, policy):
    manager = ReleasedManager("", None)

    async def live(application):
        before, started = await application.status(), list(application.east.started)
        manager.hangs.set()
        await application.history.restart()
        await asyncio.sleep(90)

        assert (await application.protected())["origin"] == before["origin"]
        assert application.east.started == started
        await application.east.change(power=False)
        await application.runs_in(application.west, before)

    run(tmp_path, manager, policy, live)


@pytest.mark.parametrize(("kind", "stage", "policy", "moment"), CASES)
def test_an_unfinished_operation_ends_and_the_application_is_protected_again(tmp_path, kind, stage, policy, moment):
    manager = ReleasedManager(stage, MOMENTS[moment])

    async def live(application):
        async with contextlib.AsyncExitStack() as commands:
            await commands.enter_async_context(background(begin(application, kind, policy)))
            if kind == "Rollback":
                await commands.enter_async_context(background(roll_back_when_starting(application)))
            await asyncio.wait_for(manager.hangs.wait(), 300)
        await application.history.restart()

        while not (result := (await application.results())[-1][1]):
            await application.until(lambda status: not status["operation"])
        assert result == ("RolledBack" if kind == "Rollback" else "Succeeded")
        await application.history.reconnect()
        site = application.east if kind in ("Declare", "Rollback") else application.west
        assert (await application.protected())["cluster"] == site.name
        await application.until(lambda _: site.has_database)
        assert kind == "Failover" or application.has_all_writes(site)

    run(tmp_path, manager, policy, live)
