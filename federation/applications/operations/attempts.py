"""Decides what each attempt to restore a backup asks for, and what follows one that has failed. Pure."""

from functools import partial

from msgspec.structs import replace

from cluster.data.safeguards import Safeguard
from cluster.machinery.timestamps import format_time
from cluster.problems import Problem
from federation.api.records.reasons import Reason
from federation.api.records.state import ReportedBackup, Restore, RestoreReport
from federation.applications.decisions.deleted_claims import may_bring_back
from federation.applications.operations.decider import Decider
from federation.applications.operations.table import Event, Outcome
from federation.placement.volumes.patterns import missing_claims

COMPLETED, FAILED = "Completed", "Failed"
"""Phases of a VolumeRestore."""
_FINAL = (Reason.NO_BACKUP, Reason.BACKUP_OUTDATED, Reason.AMBIGUOUS)
"""Reasons of a failed VolumeRestore that another cluster would have too."""


def next_attempt(
    decider: Decider,
    cluster: str,
    known: ReportedBackup | None,
    *,
    skip: tuple[str, ...] = (),
    backup: str = "",
    promotes: bool = False,
) -> Restore:
    """Return the order for a restore, with only the claims that the backup should have. It fails without one."""
    operation, state, situation = decider.operation, decider.state, decider.situation
    final, before, skip = operation.status.final_backup, operation.status.order.restore, skip or decider.findings.skip
    is_whole = known is not None and known.claims and not operation.spec.claims
    lacking = missing_claims(state.claims, known.claims) if known is not None and is_whole else []
    needed = () if decider.waives(Safeguard.ALL_CLAIMS) else situation.required
    is_running = any(entry.cluster == cluster and not entry.until for entry in state.unmerged)
    is_own = known is not None and known.origin == state.origin
    backup = backup or operation.backup or final
    wanted = operation.spec.claims or [name for name in state.claims if not (promotes and name in state.replicated)]
    if wanted and operation.goes_back and known is not None and is_whole:
        begun = missing_claims(before.claims, wanted) if before else ()  # an earlier attempt may have created them
        wanted = [*wanted, *(name for name in known.claims if name in begun or may_bring_back(name, state, situation))]
    wanted = () if _has_changing_names(decider) else wanted
    number = int(before.origin.rpartition("-")[2]) + 1 if before is not None else 1
    is_saved = bool(final) and backup == final and not (operation.status.choice and operation.status.choice.earlier)
    may_be_older = backup or skip or decider.waives(Safeguard.LOSS_LIMIT)
    return Restore(
        cluster,
        f"{operation.uid[:8]}-{situation.now:%Y%m%d%H%M%S}-{number}",
        format_time(situation.now),
        backup,
        requested=not decider.is_automatic,
        claims=tuple(name for name in wanted if name not in lacking or name in needed),
        min_sequence=known.sequence if known and is_own and not may_be_older else 0,
        skip=skip,
        promotes=promotes,
        without_claims=situation.has_no_claims,
        unmerged=is_running or not state.cluster or (cluster == state.cluster and not is_saved),
    )


def _has_changing_names(decider: Decider) -> bool:
    """
    Return whether a restore must take all claims of the backup, because an operator has named some of them.

    The application may have `db-4` now, where the backup has `db-1`.
    """
    state, situation = decider.state, decider.situation
    if decider.operation.spec.claims or state.replicated or not situation.declared.operated:
        return False
    named = situation.schedule["spec"].get("claims") or ()
    return any(name in state.claims and name not in named for name in state.found_claims)


def report_on(decider: Decider, restore: Restore) -> RestoreReport | None:
    """Return the report with the time at which the source last confirmed the backup, which the repository lacks."""
    report, known = decider.situation.reports.get(restore.cluster), decider.state.backup
    if report is None or report.origin != restore.origin:
        return None
    if report.backup and known and known.name == report.backup.name and not decider.operation.backup:
        return replace(report, backup=replace(report.backup, time=max(known.time, report.backup.time)))
    return report


def keeps_failing(report: RestoreReport) -> bool:
    return report.phase == FAILED and report.reason not in _FINAL


def after_failure(
    decider: Decider, restore: Restore, report: RestoreReport, known: ReportedBackup | None
) -> Restore | Outcome | Problem:
    """Return another attempt in the same cluster, the end, or why the attempt keeps failing."""
    operation, state, situation = decider.operation, decider.state, decider.situation
    again = partial(next_attempt, decider, restore.cluster, known, promotes=restore.promotes)
    why = f"in {restore.cluster}, {situation.messages.get(restore.cluster) or report.reason}"
    if report.reason in (Reason.NO_BACKUP, Reason.BACKUP_DAMAGED) and (
        operation.backup or operation.status.final_backup
    ):
        return Outcome(Event.FAILED, why)
    if report.reason == Reason.BACKUP_DAMAGED and report.backup is not None and report.backup.name not in restore.skip:
        return again(skip=(*restore.skip, report.backup.name))
    # Later backups of an earlier origin have abandoned writes, so only the one that the data began with will do.
    inherited = (
        state.restored.backup if state.restored else known.name if known and known.origin != state.origin else ""
    )
    # A rewind of the repository would bring back the inherited backup together with later ones.
    was_backed_up = known is not None and known.origin == state.origin and not restore.skip
    # A repeated attempt reports the backup that it has found while it still has the last attempt's reason.
    has_none = report.reason == Reason.NO_BACKUP and report.backup is None
    if has_none and was_backed_up and report.current_line is None:
        why += "; if the bucket keeps versions, `provision backup rewind` restores deleted backups"
    elif has_none and inherited and state.cluster and not restore.backup:
        return again(skip=restore.skip, backup=inherited)
    other = report.current_line.backup if report.current_line else ""
    is_usable = other and other not in (*restore.skip, restore.backup)
    if (
        report.reason == Reason.NO_BACKUP
        and is_usable
        and state.takes_over
        and not (decider.is_automatic or restore.backup)
    ):
        return again(skip=restore.skip, backup=other)
    if situation.has_changed_repository(state):
        why += f"; the earlier backups are in {state.repository}, and are used if the schedule names it again"
    # Another cluster would start the application empty.
    accept = situation.command("use", "--cluster", restore.cluster) * (state.cluster in ("", restore.cluster))
    commands: dict[str, str] = {
        Reason.NO_BACKUP: situation.command("restore", "--backup", other) if is_usable else accept,
        Reason.BACKUP_OUTDATED: decider.command_waiving(Safeguard.LOSS_LIMIT),
        Reason.AMBIGUOUS: situation.command("restore", "--backup BACKUP"),
    }
    return Problem(
        report.reason if report.reason in commands else Reason.RESTORE_FAILED, why, commands.get(report.reason, "")
    )
