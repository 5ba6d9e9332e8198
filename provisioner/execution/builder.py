"""Assemble one plan and its steps from the actions that several features contribute."""

import dataclasses
from collections.abc import Iterator, Sequence

from cluster.clock import monotonic
from provisioner.execution.actions import Action, ActionPlan
from provisioner.execution.execute import EntryCallback, Step, execute_plan
from provisioner.execution.ledger import Entry, Event, Ledger
from provisioner.phase_status import PhaseStatus, current_phase
from provisioner.phase_titles import display_title
from provisioner.progress import Progress


class PlanBuilder:
    def __init__(self, cluster: str, ledger: Ledger, progress: Progress) -> None:
        self._cluster, self._ledger, self._progress = cluster, ledger, progress
        self._steps: dict[str, Step] = {}
        self._actions: list[Action] = []
        self.inputs = ""
        """See `ActionPlan.inputs`."""

    @property
    def plan(self) -> ActionPlan:
        return ActionPlan(self._ledger.verb, self._cluster, tuple(self._actions), self.inputs)

    @property
    def last(self) -> tuple[str, ...]:
        """The IDs of the actions that no other action follows."""
        followed = {need for action in self._actions for need in action.after}
        return tuple(action.id for action in self._actions if action.id not in followed)

    def add(self, action: Action, step: Step, *, phase: str = "", after: Sequence[str] | None = None) -> None:
        """
        Args:
            phase: The phase that the progress display shows if the action has work to do.
            after: The actions that must complete first; by default, all that were added so far.
        """
        self._actions.append(dataclasses.replace(action, after=self.last if after is None else tuple(after)))
        self._steps[action.id] = self._shown(action, step, phase) if phase else step

    async def execute(self, description: str, on_entry: EntryCallback) -> None:
        """Execute the plan as one run in the ledger. The first failure ends it. Raises ProvisionError."""
        with self._ledger.running(description):
            await execute_plan(self.plan, self._steps, self._ledger, on_entry=on_entry, cancel_on_failure=True)

    def _shown(self, action: Action, step: Step, phase: str) -> Step:
        async def do() -> None:
            with self._progress.phase(phase):
                try:
                    await step.do()
                finally:
                    if not action.host:
                        self._ledger.append(list(self._host_entries(current_phase())))

        return Step(do, step.done)

    def _host_entries(self, status: PhaseStatus) -> Iterator[Entry]:
        """Yield the start and the end of each host's share of an action for many hosts."""
        now, what = monotonic(), display_title(status.title)
        for host, work in status.hosts.items():
            action = f"{host}/{status.title}"
            yield self._ledger.entry("begun", action=action, host=host, what=what, seconds_ago=now - work.began)
            if work.error or not work.pending:
                event: Event = "failed" if work.error else "done"
                yield self._ledger.entry(
                    event, action=action, host=host, what=what, why=work.error, seconds_ago=now - work.ended
                )
