"""Decides what a finished restore has lost, and whether the application may start on it. Pure."""

from collections.abc import Collection, Mapping

from msgspec.structs import replace

from cluster.data.safeguards import Safeguard
from cluster.machinery.timestamps import format_time, parse_time
from cluster.problems import Problem
from federation.api.records.reasons import Reason
from federation.api.records.state import ReportedBackup, Restored, RestoreReport
from federation.applications.decisions.places import age_at
from federation.applications.operations.decider import Decider
from federation.placement.volumes.patterns import matches, missing_claims


def why_superseded(decider: Decider, report: RestoreReport, origin: str) -> Problem | None:
    """Return a hold if the repository has later data than that of `origin`, and than the federation knows."""
    state, spec, line = decider.state, decider.operation.spec, report.current_line
    if spec.force or decider.operation.goes_back or not state.cluster or line is None:
        return None
    if line.origin in (state.origin, origin) or line.generation < state.generation:
        return None
    why = f"the repository has backups of {line.origin}, which is later than the federation knows"
    return Problem(Reason.SUPERSEDED, why, decider.situation.command("restore", "--backup", line.backup))


def restored_from_backup(decider: Decider, report: RestoreReport, backup: ReportedBackup) -> Restored | Problem:
    """Return what a complete restore has lost, or why the application must not start on it."""
    operation, state, situation = decider.operation, decider.state, decider.situation
    is_last, order = backup.name == operation.status.final_backup, operation.status.order.restore
    is_ahead = parse_time(backup.time) > situation.now or (state.backup and state.backup.time != state.backup_time)
    since = min(filter(None, (backup.time, state.backup_time, format_time(situation.now))))
    replicated = state.replicated if order and order.promotes else ()
    present = (*backup.claims, *(name for name in situation.replicas if matches(name, replicated)))
    known, token = state.backup, operation.status.order.final_backup
    is_requested = known is not None and (known.name, known.request) == (backup.name, token)
    has_reachable_writes = bool(operation.status.dead_nodes and token) and is_requested
    restored = loss_of(decider, backup, since, backup.earlier, present, is_last=is_last or has_reachable_writes)
    earlier = (time for name, time in backup.earlier.items() if name not in state.spare_claims)
    time = min((since if is_ahead else backup.time, *earlier))
    age = age_at(operation.status.last_contact or operation.status.start_time, time, state)
    restored = replace(restored, age_seconds=age, previous_data=report.previous_data)
    # With all claims that an operator had then, a member also sets aside those that it has added since.
    if named := operation.spec.claims:
        emptied = tuple(sorted({name.rpartition("-before-")[0] for name in report.set_aside}.difference(named)))
        restored = replace(restored, lost_claims=(*restored.lost_claims, *emptied), empty_claims=emptied)
        if emptied and restored.undo:
            restored = replace(restored, undo=" --claim ".join((restored.undo, *emptied)))
    elif operation.goes_back and (whole := operation.status.backup):
        restored = replace(restored, omitted_claims=tuple(sorted(set(whole.claims).difference(backup.claims))))
    if operation.spec.force or is_last:
        return restored
    missing = missing_claims(operation.spec.claims or situation.required.difference(replicated), backup.claims)
    if missing and not decider.waives(Safeguard.ALL_CLAIMS):
        why = f"backup {backup.name} lacks these claims: {', '.join(missing)}"
        return Problem(Reason.CLAIMS_NOT_BACKED_UP, why, decider.command_waiving(Safeguard.ALL_CLAIMS))
    if hold := why_superseded(decider, report, backup.origin):
        return hold
    limit = None if decider.waives(Safeguard.LOSS_LIMIT) else situation.max_age_seconds
    if limit is not None and age > limit and state.cluster and not operation.backup:
        why = f"backup {backup.name} was {age} seconds old at the last contact, which exceeds maxAgeSeconds"
        return Problem(Reason.BACKUP_TOO_OLD, why, decider.command_waiving(Safeguard.LOSS_LIMIT))
    return restored


def loss_of(
    decider: Decider,
    backup: ReportedBackup,
    time: str,
    earlier: Mapping[str, str],
    claims: Collection[str],
    *,
    is_last: bool,
) -> Restored:
    """Return the loss of starting on `claims` from `time`. `is_last` if the source had stopped by then."""
    status, state, situation = decider.operation.status, decider.state, decider.situation
    handed_over = status.choice.earlier if is_last and status.choice else {}
    older = {**dict.fromkeys(handed_over, ""), **earlier}
    is_last = is_last and bool(older or not status.dead_nodes)  # a Pod on a dead node may have written since
    is_lossless, named = is_last and not older, decider.operation.spec.claims
    # A lost claim whose files were never saved lacks all its writes.
    began = situation.schedule["metadata"].get("creationTimestamp") or time
    return Restored(
        backup.name,
        backup.time,
        0,
        state.cluster,
        format_time(situation.now),
        last_contact=(status.last_contact or status.start_time) if state.cluster else "",
        lossless=is_lossless,
        lost_since="" if is_lossless else min((time, *(saved or began for saved in older.values()))),
        empty_claims=() if named else tuple(sorted(situation.replicas.difference(claims))),
        lost_claims=tuple(sorted(older)) if is_last else named,
        requested_time=decider.operation.spec.at,
        undo=decider.undoing_command("--backup", status.final_backup) if status.final_backup and not is_last else "",
        is_in_place=bool(state.cluster) and status.target == state.cluster,
        has_no_claims=situation.has_no_claims,
    )


def without_claims(decider: Decider, backup: ReportedBackup) -> Restored:
    """Return the record of a namespace that has nothing to restore."""
    restored = loss_of(decider, backup, backup.time, {}, (), is_last=False)
    return replace(restored, lossless=True, lost_since="")
