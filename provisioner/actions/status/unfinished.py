"""
Find unfinished operations for `provision status`, with their start time and the command that resumes them.

The operation record takes precedence. For other commands the ledger is used, in which each run records
its command line.
"""

import os
from collections.abc import Collection, Iterable
from dataclasses import dataclass, replace

from inventory.model import Role
from provisioner.actions.describe import describe_record
from provisioner.actions.settings.roll_out import FAILED as SETTINGS_FAILED
from provisioner.actions.status.logged_operations import WorkerRemoval, operation_of
from provisioner.actions.upgrade.state import UpgradeState, describe_upgrade as upgrade_message
from provisioner.actions.write_files import hosts_that_missed_a_change
from provisioner.execution.invocation import is_command, option_value, without_option
from provisioner.execution.ledger import read_entries
from provisioner.operation_record import Move, Operation, VersionChange, unfinished_operations
from provisioner.phases.encryption_keys import active_keys
from provisioner.pools.record import unfinished_pools
from provisioner.report.runs import RecordedRun, open_runs, runs_in
from provisioner.state import ClusterHome

_BY_LEDGER = (
    "converge",
    "nodes remove",
    "os-update",
    "etcd replace",
    "etcd repair",
    "rotate-key",
    "certs rotate",
    "nodes rotate-key",
)


@dataclass(frozen=True, slots=True)
class Unfinished:
    """One unfinished operation."""

    said: str
    """The message for the user, including the command."""
    command: str
    since: str = ""
    """The start time in RFC 3339 UTC; empty if it was not recorded."""
    summary: str = ""
    """A sentence that names the operation, without the command."""
    is_exclusive: bool = False
    """Whether it stops services or gives up hosts on purpose, so that it must finish before any repair."""
    needed_hosts: tuple[str, ...] = ()
    """The hosts that must be up before exclusive work resumes."""
    leaving_hosts: tuple[str, ...] = ()
    """Those of them that it removes."""

    def while_locked(self) -> "Unfinished":
        """Return the operation as it is reported while a run holds the lock, and may be working on it."""
        return replace(self, said=f"In progress or waiting to be resumed: `{self.command}`.")


def unfinished_work(
    home: ClusterHome,
    *,
    upgrade: UpgradeState | None = None,
    present: Collection[str] = (),
    lacks_release: bool = False,
) -> list[Unfinished]:
    """
    Return all unfinished operations.

    Args:
        home: The cluster's state directory.
        upgrade: The state of an upgrade in progress.
        present: Hosts whose Nodes are schedulable, which means that their removal was abandoned.
        lacks_release: Whether this machine cannot get the release of the upgrade, and can only roll it back.
    """
    history = runs_in(read_entries(home.ledger))
    runs = open_runs(history)
    record = home.read_record()
    specs = describe_record(home, record).hosts if record else ()
    hosts = {host.name for host in specs}
    masters = {host.name for host in specs if host.serves_api or host.has(Role.ETCD)}
    operations = unfinished_operations(home, hosts)
    if upgrade is not None:  # the same command resumes both
        operations = [operation for operation in operations if not isinstance(operation, VersionChange)]
    unfinished = [_of_operation(home, operation, runs.values(), masters) for operation in operations]
    if any(operation.replaces_hosts for operation in operations):
        return unfinished[:1]
    verbs = {operation.verb for operation in operations}
    if upgrade is not None and "etcd restore" not in verbs:  # a restore may install its own release
        command = f"{home.command('upgrade')}{' --back' if upgrade.back or lacks_release else ''}"
        missing = " Resuming requires `provision bundle import` of that release." if lacks_release else ""
        unfinished.append(_unfinished_with_message(upgrade_message(upgrade) + missing, command, runs.get("upgrade")))
    if "rotate-key" not in runs and len(active_keys(home.pki)) > 1:
        command = home.command("secrets rotate-key")
        summary = "Several Secret encryption keys are in use"
        unfinished.append(Unfinished(f"{summary}: `{command}` removes all but one.", command, summary=f"{summary}."))
    if record is not None and record.quorum_formed:
        unfinished += [
            _unfinished(f"A change of pool {pool} is unfinished", f"{home.command('pools update')} {pool}", None)
            for pool in unfinished_pools(home.name, record)
        ]
    for verb in _BY_LEDGER:
        if (run := runs.get(verb)) is None:
            continue
        logged = operation_of(run)
        if isinstance(logged, WorkerRemoval) and ("nodes" in verbs or logged.is_abandoned(hosts, present)):
            continue
        if verb == "converge" and unfinished:
            continue  # resuming the other operation also converges
        command = run.command or _command(home, verb)
        if verb == "converge" and SETTINGS_FAILED in next(last.why for last in reversed(history) if last.verb == verb):
            command = home.reconcile_command  # the record has the settings that worked
        summary, possible = f"A run to {run.what} did not finish", _without_missing_inventory(command)
        instead = f"its inventory file is not here, so `{possible}` applies the stored one"
        work = _unfinished(summary, possible, run, "" if possible == command else instead)
        unfinished.append(_with_hosts(work, logged, masters) if logged else work)
    if not unfinished and (missed := sorted(hosts & hosts_that_missed_a_change(home))):
        unfinished.append(_unfinished(f"A change did not reach {', '.join(missed)}", home.reconcile_command, None))
    return unfinished


def _without_missing_inventory(command: str) -> str:
    """Leave out a file that is not on this machine. The command then applies the stored inventory."""
    path = option_value(command, "--inventory")
    return command if path is None or _is_readable(path) else without_option(command, "--inventory")


def _is_readable(path: str) -> bool:
    return path != "/dev/stdin" and os.access(path, os.R_OK)


def _of_operation(
    home: ClusterHome, operation: Operation, runs: Iterable[RecordedRun], masters: Collection[str]
) -> Unfinished:
    run = next((run for run in reversed(list(runs)) if _has_started(run.command, operation)), None)
    command, summary = operation.resume_command(home, run.command if run else ""), operation.summary(home)
    summary = f"{summary[0].upper()}{summary[1:]}"
    return _with_hosts(_unfinished(summary, command, run, operation.next_step(command)), operation, masters)


def _has_started(command: str, operation: Operation) -> bool:
    is_move = isinstance(operation, Move) and option_value(command, "--on-new-hosts") is not None
    return is_move or is_command(command, operation.verb)


def _with_hosts(work: Unfinished, operation: Operation, masters: Collection[str]) -> Unfinished:
    needed, leaving = sorted(operation.needed_hosts(masters)), sorted(operation.leaving_hosts())
    return replace(work, is_exclusive=operation.is_exclusive, needed_hosts=tuple(needed), leaving_hosts=tuple(leaving))


def _unfinished(summary: str, command: str, run: RecordedRun | None, next_step: str = "") -> Unfinished:
    since, began = (f", started {_minute(run)}", run.began.isoformat()) if run else ("", "")
    said = f"{summary}{since}: {next_step or f'`{command}` resumes it'}."
    return Unfinished(said, command, began, f"{summary}.")


def _unfinished_with_message(message: str, command: str, run: RecordedRun | None) -> Unfinished:
    """Wrap a message that already explains how to resume."""
    since = f" Started {_minute(run)}." if run else ""
    return Unfinished(f"{message}{since}", command, run.began.isoformat() if run else "", f"{message.split('. ')[0]}.")


def _minute(run: RecordedRun) -> str:
    return f"{run.began:%Y-%m-%d %H:%M} UTC"


def _command(home: ClusterHome, verb: str) -> str:
    """Return the command for a run that did not record its command line."""
    if verb == "converge":
        return home.reconcile_command
    return home.command({"rotate-key": "secrets rotate-key"}.get(verb, verb))
