"""Execute a plan: run each action as soon as its dependencies are done, and skip actions that are already done."""

import asyncio
from collections.abc import Awaitable, Callable, Mapping
from dataclasses import dataclass

from provisioner.errors import ProvisionError
from provisioner.execution.actions import Action, ActionPlan
from provisioner.execution.failpoints import reach
from provisioner.execution.fan_out import MAX_CONCURRENT_HOSTS, raise_together, retry_on_connection_loss
from provisioner.execution.ledger import Entry, Ledger
from provisioner.phase_status import current_phase


@dataclass(frozen=True, slots=True)
class Step:
    """The implementation of an action and its postcondition check."""

    do: Callable[[], Awaitable[None]]
    """Performs the action. Raises ProvisionError. May be interrupted at any point and called again by a later run."""
    done: Callable[[], Awaitable[bool]]
    """Checks the actual state, not a record. Raises ProvisionError if the state cannot be determined."""


EntryCallback = Callable[[Entry], Awaitable[None]]
"""A callback that receives each ledger entry during the run."""


async def ignore_entry(_: Entry) -> None:
    """Ignore a ledger entry."""


class _NotReachedError(Exception):
    """A dependency of the action failed."""


async def execute_plan(
    plan: ActionPlan,
    steps: Mapping[str, Step],
    ledger: Ledger,
    *,
    on_entry: EntryCallback = ignore_entry,
    concurrency: int = MAX_CONCURRENT_HOSTS,
) -> tuple[Action, ...]:
    """
    Execute the plan and return the actions performed, excluding those whose postcondition already held.

    Args:
        plan: The plan to execute.
        steps: The step for each action ID of the plan.
        ledger: Receives an entry before and after each action.
        on_entry: Also receives each entry, e.g. to log it on the host.
        concurrency: Maximum number of concurrent actions.

    Raises:
        ProvisionError: The single failure, or SeveralHostsError. Raised after all running actions have finished.
    """
    if missing := [action.id for action in plan if action.id not in steps]:
        raise KeyError(f"no step for {', '.join(missing)}")
    slots = asyncio.Semaphore(concurrency)
    ends: dict[str, asyncio.Future[bool]] = {a.id: asyncio.get_running_loop().create_future() for a in plan}
    phase = current_phase()
    phase.expect(action.host for action in plan)

    async def one(action: Action) -> bool:
        end = ends[action.id]
        try:
            with phase.operation(action.host):
                if not all([await ends[need] for need in action.after]):
                    raise _NotReachedError
                async with slots:
                    changed = await _perform(action, steps[action.id], ledger, on_entry)
        except BaseException:
            end.set_result(False)
            raise
        end.set_result(True)
        return changed

    results = await asyncio.gather(*(one(action) for action in plan), return_exceptions=True)
    failures: list[ProvisionError] = []
    for action, result in zip(plan, results, strict=True):
        if isinstance(result, ProvisionError):
            result.host = result.host or action.host
            failures.append(result)
        elif isinstance(result, BaseException) and not isinstance(result, _NotReachedError):
            raise result
    if failures:
        raise_together(failures, len(plan))
    return tuple(action for action, result in zip(plan, results, strict=True) if result is True)


async def _perform(action: Action, step: Step, ledger: Ledger, on_entry: EntryCallback) -> bool:
    """Perform an action unless it is already done, and return whether it was performed."""
    reach(f"before {action.id}")
    if await step.done():
        await on_entry(ledger.write("held-already", action=action.id, host=action.host, what=action.what))
        return False
    await on_entry(ledger.write("begun", action=action.id, host=action.host, what=action.what))
    reach(f"begun {action.id}")
    try:
        await retry_on_connection_loss(step.do, step.done)
        reach(f"did {action.id}")
        if not await step.done():
            raise ProvisionError(
                f"{action.what}: the postcondition is not met",
                why="the action reported no error but did not have the expected result",
                next_step="Run the same command again. `provision diagnose` collects troubleshooting data.",
                host=action.host,
            )
    except ProvisionError as error:
        await on_entry(ledger.write("failed", action=action.id, host=action.host, what=action.what, why=str(error)))
        raise
    await on_entry(ledger.write("done", action=action.id, host=action.host, what=action.what))
    reach(f"after {action.id}")
    return True
