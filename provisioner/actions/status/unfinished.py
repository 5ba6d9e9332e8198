"""
Find unfinished operations for `provision status`, with their start time and the command that resumes them.

State files in the cluster directory take precedence. For other commands the ledger is used, in which each run records
its command line.
"""

from collections.abc import Collection
from dataclasses import dataclass, replace

from provisioner.actions.certs.plan_rotate_ca import describe_rotation as rotation_message
from provisioner.actions.describe import describe_record
from provisioner.actions.etcd.restore import Restore, unfinished_restore
from provisioner.actions.etcd.restore_on_new_hosts import begun_with
from provisioner.actions.nodes.joining import unfinished_joining
from provisioner.actions.pending_change import read_pending
from provisioner.actions.settings.roll_out import FAILED as SETTINGS_FAILED
from provisioner.actions.upgrade.state import UpgradeState, describe_upgrade as upgrade_message
from provisioner.execution.ledger import read_entries
from provisioner.phases.ca_generations import Progress, read_progress
from provisioner.phases.encryption_keys import active_keys
from provisioner.pools.record import unfinished_pools
from provisioner.report.runs import RecordedRun, open_runs, runs_in
from provisioner.state import ClusterHome

_BY_LEDGER = ("converge", "nodes remove", "os-update", "etcd replace", "etcd repair", "rotate-key", "certs rotate")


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

    def while_locked(self) -> "Unfinished":
        """Return the operation as it is reported while a run holds the lock, and may be working on it."""
        return replace(self, said=f"In progress or waiting to be resumed: `{self.command}`.")


def unfinished_work(
    home: ClusterHome, *, upgrade: UpgradeState | None = None, present: Collection[str] = ()
) -> list[Unfinished]:
    """
    Return all unfinished operations.

    Args:
        home: The cluster's state directory.
        upgrade: The state of an upgrade in progress.
        present: Hosts whose Nodes are schedulable, which means that their removal was abandoned.
    """
    history = runs_in(read_entries(home.ledger))
    runs = open_runs(history)
    record = home.read_record()
    if record is not None and record.destroying:
        summary = f"{home.kind.capitalize()} {home.name} is being destroyed"
        return [_unfinished(summary, home.command("destroy"), None, is_exclusive=True)]
    if snapshot := begun_with(home):
        run = runs.get("etcd restore") or runs.get("converge")
        command = run.command if run and run.command else f"{home.command('etcd restore-on-new-hosts')} {snapshot}"
        return [_unfinished("The move to new hosts is unfinished", command, run, is_exclusive=True)]
    unfinished = []
    if restore := unfinished_restore(home):
        run = runs.get("etcd restore")
        command = run.command if run and run.command else _restore_command(home, restore)
        unfinished.append(_unfinished("An etcd restore is unfinished", command, run, is_exclusive=True))
    pending = read_pending(home)
    if pending:
        changes = [run for verb, run in runs.items() if verb.startswith("nodes ")]
        summary = "A change of masters is unfinished"
        unfinished.append(_unfinished(summary, pending.command, changes[-1] if changes else None, is_exclusive=True))
    command, names = unfinished_joining(home) or ("", set())
    # An addition that was rejected never entered the record.
    if names and record and names & {host.name for host in describe_record(home, record).hosts}:
        unfinished.append(
            _unfinished(f"{', '.join(sorted(names))} did not finish joining", command, runs.get("nodes add"))
        )
    if (rotation := read_progress(home.pki)) != Progress():
        unfinished.append(
            _unfinished_with_message(
                rotation_message(rotation, home), home.command("certs rotate-ca"), runs.get("rotate-ca")
            )
        )
    if upgrade is not None and not restore:  # a restore may install its own release
        command = f"{home.command('upgrade')}{' --back' if upgrade.back else ''}"
        unfinished.append(_unfinished_with_message(upgrade_message(upgrade), command, runs.get("upgrade")))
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
        run = runs.get(verb)
        if run is None or (verb == "nodes remove" and (pending or set(run.hosts) <= set(present))):
            continue
        if verb == "converge" and unfinished:
            continue  # resuming the other operation also converges
        command = run.command or _command(home, verb)
        if verb == "converge" and SETTINGS_FAILED in next(last.why for last in reversed(history) if last.verb == verb):
            command = home.reconcile_command  # the record has the settings that worked
        summary = f"A run to {run.what} did not finish"
        unfinished.append(_unfinished(summary, command, run, is_exclusive=verb in ("nodes remove", "etcd replace")))
    return unfinished


def _unfinished(summary: str, command: str, run: RecordedRun | None, *, is_exclusive: bool = False) -> Unfinished:
    since, began = (f", started {_minute(run)}", run.began.isoformat()) if run else ("", "")
    return Unfinished(f"{summary}{since}: `{command}` resumes it.", command, began, f"{summary}.", is_exclusive)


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


def _restore_command(home: ClusterHome, restore: Restore) -> str:
    source = f"--from-data-dir {restore.salvaged}" if restore.salvaged else restore.snapshot
    return " ".join([home.command("etcd restore"), source, *(f"--without {host}" for host in restore.without)])
