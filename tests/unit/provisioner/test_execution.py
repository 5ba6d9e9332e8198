"""Action plans, their execution, and the ledger."""

import asyncio
import os
import pathlib
import signal
import subprocess
import sys

import pytest

from provisioner.errors import ConnectionLostError, ProvisionError
from provisioner.execution.actions import Action, ActionPlan, Difference, InvalidPlanError
from provisioner.execution.builder import PlanBuilder
from provisioner.execution.execute import Step, execute_plan, run_once
from provisioner.execution.failpoints import VARIABLE
from provisioner.execution.fan_out import MAX_CONNECTION_LOSSES, SeveralHostsError, retry_on_connection_loss
from provisioner.execution.ledger import Ledger, read_entries


class World:
    """A set of conditions that actions make true."""

    def __init__(self, *holds: str) -> None:
        self.holds = set(holds)
        self.order: list[str] = []
        self.broken: set[str] = set()
        self.idle: set[str] = set()

    def step(self, thing: str) -> Step:
        async def do() -> None:
            self.order.append(thing)
            await asyncio.sleep(0)
            if thing in self.broken:
                raise ProvisionError("broken", why="the test injected a failure", next_step="Fix it.")
            if thing not in self.idle:
                self.holds.add(thing)

        async def done() -> bool:
            return thing in self.holds

        return Step(do, done)

    def steps(self, plan: ActionPlan) -> dict[str, Step]:
        return {action.id: self.step(action.id) for action in plan}


def a_plan() -> ActionPlan:
    """Return a plan in which c depends on a and b, d depends on c, and e is independent."""
    return ActionPlan(
        "grow",
        "dev",
        (
            Action("a", "make a", "one"),
            Action("b", "make b", "two"),
            Action("c", "make c", after=("a", "b")),
            Action("d", "make d", "one", after=("c",)),
            Action("e", "make e"),
        ),
    )


def test_plan_lists_its_changes_and_has_a_unique_digest() -> None:
    plan = ActionPlan("grow", "dev", (Action("a", "give it a role", "one", changes=(Difference("role", "", "node"),)),))
    assert plan.lines() == ["one: give it a role", "  role: (none) -> node"]
    other = ActionPlan(
        "grow", "dev", (Action("a", "give it a role", "one", changes=(Difference("role", "", "etcd"),)),)
    )
    assert plan.digest != other.digest
    assert plan.digest == ActionPlan("grow", "dev", plan.actions).digest


@pytest.mark.parametrize(
    "actions",
    [
        (Action("a", "x"), Action("a", "y")),
        (Action("a", "x", after=("b",)), Action("b", "y")),
        (Action("a", "x", after=("a",)),),
    ],
)
def test_invalid_plans_are_rejected(actions: tuple[Action, ...]) -> None:
    with pytest.raises(InvalidPlanError):
        ActionPlan("grow", "dev", actions)


async def test_actions_run_after_their_dependencies(tmp_path: pathlib.Path) -> None:
    world, plan = World(), a_plan()
    await execute_plan(plan, world.steps(plan), Ledger(tmp_path / "ledger", "grow"))
    assert sorted(world.order) == ["a", "b", "c", "d", "e"]
    assert world.order.index("c") > max(world.order.index("a"), world.order.index("b"))
    assert world.order.index("d") > world.order.index("c")


async def test_completed_actions_are_skipped(tmp_path: pathlib.Path) -> None:
    world, plan = World("a", "c"), a_plan()
    await execute_plan(plan, world.steps(plan), Ledger(tmp_path / "ledger", "grow"))
    assert sorted(world.order) == ["b", "d", "e"]
    events = {(entry.action, entry.event) for entry in read_entries(tmp_path / "ledger")}
    assert ("a", "held-already") in events
    assert {("b", "begun"), ("b", "done")} <= events


async def test_failure_blocks_only_dependent_actions(tmp_path: pathlib.Path) -> None:
    world, plan = World(), a_plan()
    world.broken = {"b"}
    with pytest.raises(ProvisionError, match="two: broken"):
        await execute_plan(plan, world.steps(plan), Ledger(tmp_path / "ledger", "grow"))
    assert sorted(world.order) == ["a", "b", "e"]
    world.broken.clear()
    await execute_plan(plan, world.steps(plan), Ledger(tmp_path / "ledger", "grow"))
    assert world.order[3:] == ["b", "c", "d"]


async def test_all_failures_are_raised_together(tmp_path: pathlib.Path) -> None:
    world, plan = World(), a_plan()
    world.broken = {"a", "b"}
    with pytest.raises(SeveralHostsError, match="2 of 5"):
        await execute_plan(plan, world.steps(plan), Ledger(tmp_path / "ledger", "grow"))


async def test_an_action_without_effect_has_failed(tmp_path: pathlib.Path) -> None:
    world, plan = World(), a_plan()
    world.idle = {"e"}
    with pytest.raises(ProvisionError, match="postcondition is not met"):
        await execute_plan(plan, world.steps(plan), Ledger(tmp_path / "ledger", "grow"))
    failed = [entry.why for entry in read_entries(tmp_path / "ledger") if entry.event == "failed"]
    assert failed[0].startswith("make e: the postcondition is not met")


def test_ledger_records_the_operator_and_the_outcome(tmp_path: pathlib.Path) -> None:
    ledger = Ledger(tmp_path / "ledger", "grow", operator="ann@desk")
    with ledger.running("grow dev by one"):
        pass
    with pytest.raises(ProvisionError), ledger.running("grow dev by two"):
        raise ProvisionError("no", why="reasons", next_step="Try.")

    entries = [(entry.event, entry.what, entry.why) for entry in read_entries(tmp_path / "ledger")]
    assert entries == [
        ("run-begun", "grow dev by one", "ann@desk"),
        ("run-ended", "grow dev by one", ""),
        ("run-begun", "grow dev by two", "ann@desk"),
        ("run-failed", "grow dev by two", "no: reasons. Try."),
    ]


def test_truncated_ledger_lines_are_skipped(tmp_path: pathlib.Path) -> None:
    Ledger(tmp_path / "ledger", "grow").write("begun", action="a")
    with (tmp_path / "ledger").open("a") as file:
        file.write('{"at": "2026')
    assert [entry.action for entry in read_entries(tmp_path / "ledger")] == ["a"]


@pytest.mark.parametrize("place", ["before x", "#1"])
def test_failpoint_kills_the_process(place: str) -> None:
    code = "from provisioner.execution.failpoints import reach; reach('before x'); print('alive')"
    ended = subprocess.run([sys.executable, "-c", code], env={**os.environ, VARIABLE: f"{place}=kill"}, check=False)
    assert ended.returncode == -signal.SIGKILL


def test_trace_lists_every_failpoint(tmp_path: pathlib.Path) -> None:
    code = "from provisioner.execution.failpoints import reach; reach('one'); reach('two')"
    trace = tmp_path / "trace"
    subprocess.run([sys.executable, "-c", code], env={**os.environ, VARIABLE: f"trace={trace}"}, check=True)
    assert trace.read_text().split() == ["one", "two"]


def a_loss() -> ConnectionLostError:
    return ConnectionLostError("the connection was lost", why="it was cut", next_step="Run again.", host="one")


@pytest.mark.parametrize(("before_the_loss", "times"), [(True, 1), (False, 2)])
async def test_incomplete_action_is_retried_after_a_lost_connection(
    tmp_path: pathlib.Path, before_the_loss: bool, times: int
) -> None:
    world = World()
    step = world.step("a")
    lost = False

    async def do() -> None:
        nonlocal lost
        if lost or before_the_loss:
            await step.do()
        else:
            world.order.append("a")
        if not lost:
            lost = True
            raise a_loss()

    plan = ActionPlan("grow", "dev", (Action("a", "make a", "one"),))
    await execute_plan(plan, {"a": Step(do, step.done)}, Ledger(tmp_path / "ledger", "grow"))

    assert world.order == ["a"] * times
    assert [entry.event for entry in read_entries(tmp_path / "ledger")] == ["begun", "done"]


async def test_repeated_connection_loss_fails_the_run() -> None:
    tries = 0

    async def do() -> None:
        nonlocal tries
        tries += 1
        raise a_loss()

    async def done() -> bool:
        return False

    with pytest.raises(ConnectionLostError):
        await retry_on_connection_loss(do, done)

    assert tries == MAX_CONNECTION_LOSSES + 1


async def test_failure_in_the_task_group_of_a_step_is_raised(tmp_path):
    async def fail() -> None:
        raise a_loss()

    async def do() -> None:
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(fail())

    plan = ActionPlan("grow", "c", (Action("a", "fail"),))
    with pytest.raises(ExceptionGroup) as raised:
        await execute_plan(plan, {"a": run_once(do)}, Ledger(tmp_path / "ledger", "grow"), cancel_on_failure=True)

    assert raised.group_contains(ConnectionLostError)


async def test_failure_can_cancel_the_actions_that_are_running(tmp_path):
    world, plan = World(), a_plan()
    world.broken = {"a"}
    steps = world.steps(plan) | {"e": run_once(asyncio.Event().wait)}

    with pytest.raises(ProvisionError, match="one: broken"):
        await execute_plan(plan, steps, Ledger(tmp_path / "ledger", "grow"), cancel_on_failure=True)

    assert not {"c", "d"} & set(world.order)


def test_contributed_action_follows_all_earlier_ones_by_default():
    builder, step = PlanBuilder("grow", "dev"), World().step("")

    for name, after in (("a", None), ("b", None), ("c", ["a"]), ("d", None)):
        builder.add(Action(name, name), step, after=after)

    assert [action.after for action in builder.plan] == [(), ("a",), ("a",), ("b", "c")]
