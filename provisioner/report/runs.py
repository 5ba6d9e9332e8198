"""Group ledger entries into runs and their steps. Pure."""

import datetime as dt
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field
from typing import Literal

from provisioner.execution.ledger import Entry

Outcome = Literal["done", "failed", "already done", "interrupted"]
_ENDS: dict[str, Outcome] = {"done": "done", "failed": "failed", "held-already": "already done"}


@dataclass(slots=True)
class Step:
    """One action of a run. Without an end entry, it was interrupted or is still running."""

    action: str
    host: str
    what: str
    began: dt.datetime
    ended: dt.datetime
    outcome: Outcome = "interrupted"
    why: str = ""


@dataclass(slots=True)
class RecordedRun:
    """One run."""

    id: str
    verb: str
    what: str
    operator: str
    began: dt.datetime
    ended: dt.datetime
    """For an unfinished run, the time of its last entry."""
    outcome: Outcome = "interrupted"
    why: str = ""
    steps: list[Step] = field(default_factory=list)
    command: str = ""
    """The command that resumes the run, if it was recorded."""

    @property
    def hosts(self) -> list[str]:
        """Host names in order of first appearance; "" stands for steps without a host."""
        return list(dict.fromkeys(step.host for step in self.steps))

    @property
    def changed(self) -> list[Step]:
        return [step for step in self.steps if step.outcome == "done"]


def runs_in(entries: Iterable[Entry]) -> list[RecordedRun]:
    """Return the runs in start order. Entries with an invalid timestamp are skipped."""
    runs: dict[str, RecordedRun] = {}
    for entry, at in _with_timestamps(entries):
        run = runs.get(entry.run)
        if run is None:
            run = runs[entry.run] = RecordedRun(entry.run, entry.verb, "", "", at, at)
        run.ended = max(run.ended, at)
        if entry.event == "run-begun":
            run.what, run.operator, run.command = entry.what, entry.why, entry.command
        elif entry.event in ("run-ended", "run-failed"):
            run.outcome, run.why = "done" if entry.event == "run-ended" else "failed", entry.why
        elif entry.event == "begun":
            run.steps.append(Step(entry.action, entry.host, entry.what, at, at))
        else:
            _finish_step(run, entry, at)
    for run in runs.values():
        for step in run.steps:
            step.ended = run.ended if step.outcome == "interrupted" else step.ended
    return list(runs.values())


def _finish_step(run: RecordedRun, entry: Entry, at: dt.datetime) -> None:
    open_steps = (s for s in reversed(run.steps) if s.action == entry.action and s.outcome == "interrupted")
    step = next(open_steps, None)
    if step is None:
        step = Step(entry.action, entry.host, entry.what, at, at)
        run.steps.append(step)
    step.ended, step.outcome, step.why = at, _ENDS.get(entry.event, "interrupted"), entry.why


def _with_timestamps(entries: Iterable[Entry]) -> Iterator[tuple[Entry, dt.datetime]]:
    for entry in entries:
        try:
            at = dt.datetime.fromisoformat(entry.at)
        except (ValueError, TypeError):
            continue
        yield entry, at if at.tzinfo else at.replace(tzinfo=dt.UTC)
