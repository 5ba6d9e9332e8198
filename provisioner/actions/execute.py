"""Execute a command's plan: one run in the ledger and the operation record. Every plan passes through `execute`."""

import asyncio
import contextlib
from collections.abc import Awaitable, Callable, Iterator

from cluster.clock import monotonic
from cluster.stored_formats import LEDGER, header_line
from provisioner.actions.open_runs import begin_run, end_runs, typed_run
from provisioner.errors import ProvisionError
from provisioner.execution.actions import SNAPSHOT, Action
from provisioner.execution.builder import PlanBuilder
from provisioner.execution.execute import Step, execute_plan
from provisioner.execution.ledger import HOST_LEDGER, Entry, Event, Ledger, line_of
from provisioner.operation_record import OpenRun, RunKind
from provisioner.phase_status import PhaseStatus, current_phase
from provisioner.phase_titles import display_title
from provisioner.run import Run

_APPEND = """
mkdir -p "$(dirname "$1")"; IFS= read -r line
[ -s "$1" ] || printf '%s\\n' "$2" >> "$1"
tail -n 5 "$1" 2>/dev/null | grep -qxFe "$line" || printf '%s\\n' "$line" >> "$1"
"""


async def execute(
    run: Run,
    builder: PlanBuilder,
    description: str,
    *,
    phase: str = "",
    undo: Callable[[ProvisionError, Ledger], Awaitable[None]] | None = None,
    open_run: OpenRun | None = None,
) -> None:
    """
    Execute the plan. The caller holds the cluster lock. Raises ProvisionError.

    Args:
        description: What the run does, for the ledger, e.g. `add node-3`.
        phase: Shows the entire plan as this phase, with a line for each action, and lets a failure stop only the
            actions that follow it. Without it, each action shows its own phase, and the first failure ends them all.
        undo: Runs after a failure, as part of the same run. It may raise another error instead.
        open_run: What to record until the plan has succeeded; by default, that the current command resumes it.
    """
    plan = builder.plan
    ledger = Ledger(run.home.ledger, plan.verb)
    steps = builder.steps | {
        action.id: _shown(run, ledger, action, builder.steps[action.id], builder.phases[action.id])
        for action in plan
        if action.id in builder.phases
    }
    unrecorded = next((kind for kind in RunKind if kind == plan.verb), None)

    async def on_entry(entry: Entry) -> None:
        nonlocal unrecorded
        if unrecorded and entry.event == "begun" and entry.action != SNAPSHOT.id:
            begin_run(run.home, unrecorded, open_run or typed_run(description))
            unrecorded = None
        await log_entry(run, entry, per_host=bool(phase))

    with run.progress.phase(phase) if phase else contextlib.nullcontext(), ledger.running(description):
        try:
            await execute_plan(plan, steps, ledger, on_entry=on_entry, cancel_on_failure=not phase)
        except ProvisionError as failure:
            if undo:
                await undo(failure, ledger)
            raise
        end_runs(run.home, verb=plan.verb)


async def log_entry(run: Run, entry: Entry, *, per_host: bool = True) -> None:
    """
    Save a shared state around each action. After a failure, the command's end does that.

    With `per_host`, also print each completed action and append the entry to its host's ledger.
    """
    if per_host and entry.event == "done":
        run.progress.line(entry.what, entry.host)
    if entry.event in ("begun", "done"):
        await asyncio.to_thread(run.home.checkpoint)
    if per_host and (transport := run.transports.get(entry.host)) is not None:
        append = ["sh", "-c", _APPEND, "sh", HOST_LEDGER, header_line(LEDGER).rstrip()]
        await transport.run(append, stdin=line_of(entry).encode())


def _shown(run: Run, ledger: Ledger, action: Action, step: Step, phase: str) -> Step:
    async def do() -> None:
        with run.progress.phase(phase):
            try:
                await step.do()
            finally:
                if not action.host:
                    ledger.append(list(_host_entries(ledger, current_phase())))

    return Step(do, step.done)


def _host_entries(ledger: Ledger, status: PhaseStatus) -> Iterator[Entry]:
    """Yield the start and the end of each host's share of an action for many hosts."""
    now, what = monotonic(), display_title(status.title)
    for host, work in status.hosts.items():
        action = f"{host}/{status.title}"
        yield ledger.entry("begun", action=action, host=host, what=what, seconds_ago=now - work.began)
        if work.error or not work.pending:
            event: Event = "failed" if work.error else "done"
            yield ledger.entry(event, action=action, host=host, what=what, why=work.error, seconds_ago=now - work.ended)
