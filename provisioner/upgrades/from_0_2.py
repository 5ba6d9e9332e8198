"""
Migrate the operation record of a version up to 0.2.0, which kept open runs only in its ledger and its key file.

Those versions no longer change, so their messages and command lines can be parsed.
"""

import shlex
from collections.abc import Iterable
from dataclasses import replace

from cluster.stored_formats import without_aliases
from provisioner.execution.actions import SNAPSHOT
from provisioner.execution.ledger import read_entries
from provisioner.operation_record import Move, OpenRun, Operation, OperationRecord, RunKind
from provisioner.phases.encryption_keys import active_keys
from provisioner.report.runs import RecordedRun, runs_in
from provisioner.state import ClusterHome


def with_earlier_runs(home: ClusterHome, record: OperationRecord) -> OperationRecord:
    """Return the record with the open runs and the start times that the ledger shows."""
    unfinished = _unfinished(runs_in(read_entries(home.ledger)))
    runs = {kind: _open_run(home, unfinished[kind]) for kind in RunKind if kind in unfinished}
    if len(active_keys(home.pki)) > 1:
        runs[RunKind.SPARE_KEYS] = OpenRun()
    operations = {key: _with_start(operation, unfinished.values()) for key, operation in record.operations.items()}
    return OperationRecord(operations, runs)


def _unfinished(runs: Iterable[RecordedRun]) -> dict[str, RecordedRun]:
    """Return, per verb, the first run that made changes since the last success, with the latest command and error."""
    by_verb: dict[str, RecordedRun] = {}
    for run in runs:
        if run.outcome == "done":
            for verb in (run.verb, *(kind for kind in RunKind if kind.is_ended_by(run.verb))):
                by_verb.pop(verb, None)
        elif first := by_verb.get(run.verb):
            first.command, first.why = run.command or first.command, run.why
        elif any(step.outcome != "already done" and step.action != SNAPSHOT.id for step in run.steps):
            by_verb[run.verb] = run
    return by_verb


def _open_run(home: ClusterHome, run: RecordedRun) -> OpenRun:
    options = _options(run)
    going = tuple(run.what.removeprefix("remove ").split(", ")) if run.verb == RunKind.WORKER_REMOVAL else ()
    needed = going if _is_command(run, "nodes") and "--dead" not in options else ()
    verb = {"converge": "cluster", "rotate-key": "secrets rotate-key"}.get(run.verb, run.verb)
    command, inventory = run.command or " ".join([home.command(verb), *going]), options.get("--inventory", "")
    if "--apply" in options or "the new settings failed" in run.why:  # the first is an option of the autoscaler
        command = inventory = ""
    return OpenRun(run.what, without_aliases(command), run.began.isoformat(), inventory, going, needed)


def _with_start(operation: Operation, runs: Iterable[RecordedRun]) -> Operation:
    for run in reversed([] if operation.since else list(runs)):
        if _is_command(run, operation.verb) or (isinstance(operation, Move) and "--on-new-hosts" in _options(run)):
            return replace(operation, typed=without_aliases(run.command), since=run.began.isoformat())
    return operation


def _is_command(run: RecordedRun, verb: str) -> bool:
    words = f"{run.command.partition(' ')[2]} ".removeprefix("-m provisioner ").removeprefix("federation ")
    return words.startswith(f"{verb} ")


def _options(run: RecordedRun) -> dict[str, str]:
    return dict(word.partition("=")[::2] for word in shlex.split(run.command))
