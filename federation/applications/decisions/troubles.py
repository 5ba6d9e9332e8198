"""
Says what is wrong with an application now, or what its operation waits for. Pure.

What a failover would do is not decided here: see federation/applications/controller/prediction.py.
"""

import datetime as dt
from collections.abc import Iterable, Iterator, Sequence

from msgspec.structs import replace

from cluster.data.backups.history.continuity import Break
from cluster.data.backups.schedules import COMPLETE, failure_of
from cluster.data.kinds import EXCLUDE
from cluster.data.safeguards import Safeguard
from cluster.machinery.timestamps import format_time, parse_time
from cluster.problems import Problem
from federation.api.records.operation import Type
from federation.api.records.reasons import Reason, importance
from federation.api.records.state import DataState, Place
from federation.applications.decisions.availability import describe_node, node_hold
from federation.applications.decisions.consistency import inconsistent_backup, needs_backup
from federation.applications.decisions.deleted_claims import deleted_data_hold
from federation.applications.decisions.drills import failed_drills
from federation.applications.decisions.groups import group_holds
from federation.applications.decisions.places import Prospect, first_usable
from federation.applications.decisions.refusals import refusal_holds, unapplied_holds
from federation.applications.decisions.situation import Situation
from federation.applications.decisions.warnings import unread_claims, warnings_for
from federation.placement.volumes.patterns import missing_claims

_MAX_MESSAGE, _MAX_PLACES = 2048, 12


def with_troubles(state: DataState, situation: Situation, prospect: Prospect) -> DataState:
    """Return the state with its holds, its warnings and its places. An application without holds is Protected."""
    operation = next((op for op in situation.operations if state.operation and op.uid == state.operation.uid), None)
    warnings = list(warnings_for(state, situation)) if state.cluster else []
    listed: Sequence[Place] = ()
    if operation is not None:
        holds = [_with_advice(hold, state, situation) for hold in operation.status.holds]
        listed = [operation.status.choice] if operation.status.choice and not operation.is_starting else []
        warnings += _failing_backups(situation)
        if situation.login_problem and operation.spec.type == Type.FAILOVER and not operation.is_starting:
            holds = [*_login_risks(situation), *(replace(hold, command="") for hold in operation.status.holds)]
    elif not state.cluster:
        holds = [_why_nowhere(state, situation)]
    else:
        listed = prospect.places
        used = (state.cluster, *situation.standbys(state))
        holds = [situation.outdated[name] for name in used if name in situation.outdated]
        holds += (*_source_risks(state, situation, listed), *_backup_risks(state, situation))
        told = {hold.reason for hold in holds}
        holds += (*(hold for hold in prospect.holds if hold.reason not in told), *failed_drills(state, in_all=True))
        holds += (*situation.checks.services, *situation.unacknowledged(situation.checks.shared_fate))
        holds += (*situation.checks.local_objects, *_risks_of_choice(state, situation, listed))
        holds += (*unapplied_holds(state, situation), *refusal_holds(state, situation, listed))
    holds += group_holds(state, situation) if operation is None else ()
    message = state.message if state.cluster else _why_nowhere(state, situation).message[:_MAX_MESSAGE]
    shown = tuple(replace(place, obstacle=place.obstacle and _cut(place.obstacle)) for place in listed[:_MAX_PLACES])
    warnings = [warning for warning in warnings if warning not in holds]
    return replace(state, message=message, holds=_ordered(holds), warnings=_ordered(warnings), places=shown)


def _risks_of_choice(state: DataState, situation: Situation, listed: Sequence[Place]) -> Iterator[Problem]:
    """Yield the warnings that concern the very place that a failover would choose."""
    checks, chosen = situation.checks, first_usable(listed)
    if needs_backup(listed):
        yield from filter(None, [inconsistent_backup(state, situation)])
    if chosen is None:
        return
    yield from failed_drills(state, in_all=False, cluster=chosen.cluster)
    if checks.images and state.standby and state.standby.cluster == chosen.cluster:
        yield checks.images
    if (problem := checks.standbys.get(chosen.cluster)) and problem.reason == Reason.REPOSITORY_NOT_CHECKED:
        yield replace(problem, reason=Reason.STANDBY_NOT_CHECKED)


def _with_advice(hold: Problem, state: DataState, situation: Situation) -> Problem:
    """Say what a command that waives fencing risks, and how to overrule a probe."""
    if hold.reason == Reason.APPLICATION_ANSWERS:
        return _unless_down(hold, situation)
    may_run = situation.evidence.not_fenced and (state.cluster not in situation.healthy or state.dead_nodes)
    if f"--waive {Safeguard.FENCING.option}" not in hold.command or not may_run:
        return hold
    advice = f"before you waive fencing, make sure that the application has stopped in {state.cluster}"
    return replace(hold, message=f"{hold.message}; {advice}")


def _unless_down(hold: Problem, situation: Situation) -> Problem:
    """The restore is not the hold's command, because it loses writes for no gain if the application runs."""
    return replace(hold, message=f"{hold.message}; if it is down nevertheless, run `{situation.command('restore')}`")


def _ordered(problems: Iterable[Problem]) -> tuple[Problem, ...]:
    return tuple(map(_cut, sorted(dict.fromkeys(problems), key=lambda problem: importance(problem.reason))))


def _cut(problem: Problem) -> Problem:
    return replace(problem, message=problem.message[:_MAX_MESSAGE])


def _why_nowhere(state: DataState, situation: Situation) -> Problem:
    use, restore = situation.command("use", "--cluster CLUSTER"), situation.command("restore")
    if not state.is_new:
        why = f"the federation's restored store does not show where the data is; choose a cluster, or run `{restore}`"
        return Problem(Reason.DATA_LOCATION_UNKNOWN, why, use)
    if len(situation.with_claims) > 1:
        names = ", ".join(sorted(situation.with_claims))
        return Problem(
            Reason.SEVERAL_COPIES, f"its workloads have claims in {names}; move them into one cluster first", use
        )
    if not situation.candidates:
        return Problem(Reason.NO_CLUSTER, "no cluster can take the application")
    cluster = situation.candidates[0]
    if backup := next((found.backup for found in situation.checks.first.values() if found.backup), None):
        why = f"the repository has backup {backup.name} from {backup.time}, and no cluster is known to have the data"
        return Problem(
            Reason.BACKUPS_EXIST, f"{why}; restore it, or start on the claims of a cluster with `{use}`", restore
        )
    if (found := situation.checks.first.get(cluster)) is None:
        return Problem(Reason.READING_REPOSITORY, f"{cluster} is looking for backups of the application")
    why = f"the application starts when {cluster} has found that the repository has no backup of it"
    why += f": {found.error}; if you know that it has none, run `{situation.command('use', '--cluster', cluster)}`"
    return Problem(Reason.REPOSITORY_NOT_READ, why)


def _login_risks(situation: Situation) -> Iterator[Problem]:
    """Yield the problem with the credentials. The application probably runs, so a restore would only lose writes."""
    if situation.login_problem is not None:
        yield replace(situation.login_problem, reason=Reason.CANNOT_LOG_IN)


def _source_risks(state: DataState, situation: Situation, listed: Sequence[Place]) -> Iterator[Problem]:
    cluster, restore = state.cluster, situation.command("restore")
    if situation.login_problem is not None:
        yield from _login_risks(situation)
    elif cluster in situation.suspended:
        yield Problem(Reason.FAILOVER_SUSPENDED, f"a ClusterRemedy suspends the failover from {cluster}")
    elif cluster in situation.silent and situation.is_isolated:
        why = f"{cluster} is unreachable, and the federation assumes that it is isolated itself"
        yield Problem(Reason.FEDERATION_ISOLATED, why, f"federate confirm-lost {cluster}")
    elif cluster in situation.silent:
        observed = "has no ready node" if cluster in situation.reachable else "does not respond"
        why = f"{cluster} {observed}, and the policy still tolerates that"
        tolerated = dt.timedelta(seconds=situation.toleration_seconds)
        until = format_time(parse_time(situation.last_contact) + tolerated) if situation.last_contact else ""
        yield Problem(Reason.SOURCE_SILENT, why, until=until)
    elif situation.evidence.maintenance:
        yield Problem(Reason.MAINTENANCE, situation.evidence.maintenance)
    if state.dead_nodes:
        yield _node_risk(state, situation, listed)
    if state.outage is not None:
        yield Problem(Reason.APPLICATION_DOWN, f"the application is down in {cluster}: {state.outage.message}")
    if others := sorted(set(situation.with_claims) - {cluster}):
        why = f"a workload with claims also runs in {', '.join(others)}; move it, or give up those claims"
        yield Problem(Reason.RUNS_ELSEWHERE, why, situation.command("use", "--cluster", cluster))
    if why := situation.evidence.cannot_renew:
        yield Problem(Reason.FENCING_AT_RISK, why)
    source, continuous = situation.source(state), situation.condition("Continuous")
    if is_deleted := deleted_data_hold(state, situation):
        yield is_deleted
    # The member reports a deleted claim like a lost one.
    is_explained = is_deleted or (state.deleted_in_backup and source is not None and source.intact)
    if is_explained and continuous.get("reason") in (Break.MISSING, Break.REPLACED):
        continuous = {}
    # After an undone deletion, a backup can begin while the claims are still retained. The next one has them.
    needed = situation.required | situation.replicas
    is_back = source is not None and source.intact and not missing_claims(needed, source.intact)
    if is_back and state.backup is None and continuous.get("reason") == Break.MISSING:
        continuous = {}
    if source is None and cluster not in situation.silent:
        yield Problem(Reason.CLAIMS_NOT_READ, f"the federation has not yet read the claims in {cluster}")
    elif state.outage is None and cluster not in situation.silent and (event := _since_reading(state, situation)):
        yield Problem(Reason.NOT_CHECKED, f"the federation has not checked the Pods in {cluster} since {event}")
    if cluster not in situation.silent:
        yield from unread_claims(state, situation)
    if source is not None and source.unmanaged and situation.declared.is_whole_namespace:
        why = (
            f"claim {', '.join(source.unmanaged)} is used in {cluster} by Pods that would not fail over; apply their "
            f"workload at the federation, label the claim {EXCLUDE}=true, or take the workload over"
        )
        yield Problem(Reason.NOT_FEDERATED, why, f"federate protect {situation.key.namespace}")
    if source is not None and source.restoring:
        yield Problem(
            Reason.CLAIMS_RESTORING, f"in {cluster}, a restore of claim {source.restoring[0]} has not finished"
        )
    elif (source is not None and source.lost) or continuous.get("status") == "False":
        what = (
            continuous.get("message")
            or f"these claims have lost their data: {', '.join(source.lost if source else ())}"
        )
        use, problem = situation.command("use", "--cluster", cluster), what.partition(". ")[0].rstrip(".")
        yield Problem(
            Reason.CLAIMS_CHANGED,
            f"in {cluster}, {problem[:1].lower()}{problem[1:]}; restore their last files, or accept them with `{use}`",
            restore,
        )


def _since_reading(state: DataState, situation: Situation) -> str:
    """Name what may have stopped the Pods that the last reading shows as ready. `ReadSource` then reads them again."""
    if (source := situation.source(state)) is None:
        return ""
    if situation.evidence.is_withdrawn or source.was_withdrawn:
        return "it withdrew their lease"
    unready = source.reported_ready - situation.reported_ready
    needed = (each.title for each in situation.workloads if each.wanted and each.title in unready)
    title = next((title for title in needed if situation.declared.replicas_needed(title) != 0), "")
    return title and f"{title} reported that none is ready"


def _node_risk(state: DataState, situation: Situation, listed: Sequence[Place]) -> Problem:
    """Say what a dead node leads to."""
    node, answers = describe_node(state.dead_nodes[0], state.cluster), situation.evidence.answers
    wait = None if state.cluster in situation.suspended else node_hold(state, situation, listed)
    if answers and (wait is None or any(each.answered for each in state.dead_nodes)):
        why = f"{node}, and no failover begins, because {answers}"
        return _unless_down(Problem(Reason.APPLICATION_ANSWERS, why), situation)
    wait = wait or Problem(Reason.NODE_LOST, node, situation.command("restore"))
    return replace(wait, command="") if situation.evidence.maintenance else wait


def _failing_backups(situation: Situation) -> Iterator[Problem]:
    for kind, reason in (("Ready", Reason.BACKUP_FAILED), ("RepositoryIntact", Reason.REPOSITORY_DAMAGED)):
        if (condition := situation.condition(kind)).get("status") == "False":
            yield Problem(reason, condition.get("message") or reason)


def _backup_risks(state: DataState, situation: Situation) -> Iterator[Problem]:
    spec, key = situation.schedule["spec"], situation.key
    if spec["repository"]["url"].startswith("claim:"):
        yield Problem(Reason.LOCAL_REPOSITORY, "no other cluster can read a repository in a claim; use S3")
    if spec.get("suspend"):
        patch = '{"spec":{"suspend":false}}'
        resume = f"kubectl -n {key.namespace} patch backupschedule {key.name} --type merge -p '{patch}'"
        yield Problem(Reason.SCHEDULE_SUSPENDED, "the BackupSchedule is suspended", resume)
    yield from _failing_backups(situation)
    if spec.get("savedObjects") and (why := failure_of({"spec": spec, "status": situation.status}, COMPLETE)):
        yield Problem(Reason.OBJECTS_NOT_READ, why)
    if situation.is_superseded:
        condition = situation.condition("Current")
        choice = "" if state.takes_over else situation.command("use", "--cluster CLUSTER")
        yield Problem(
            Reason.SUPERSEDED,
            f"{condition.get('message')} Choose the cluster that has the data."
            if choice
            else str(condition.get("message")),
            choice,
        )
    if state.backup is None or state.backup.origin != state.origin:
        yield Problem(Reason.NO_BACKUP, f"{state.cluster} has not reported a backup of the current data")
        return
    if situation.has_changed_repository(state):
        yield Problem(
            Reason.NO_BACKUP, f"the new repository has no backup yet; the earlier ones are in {state.repository}"
        )
        return
    source = situation.source(state)
    unsaved = [name for name in (source.unsaved(state.backup) if source else ()) if situation.declared.uses(name)]
    saved = set(state.backup.claims) - state.deleted_in_backup
    if missing := {*missing_claims(situation.required | situation.replicas, saved), *unsaved}:
        yield Problem(Reason.CLAIMS_NOT_BACKED_UP, f"the last backup lacks these claims: {', '.join(sorted(missing))}")
