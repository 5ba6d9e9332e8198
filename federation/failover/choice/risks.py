"""
Predicts whether an application would survive the loss of its site or of a node, and finds what weakens that. Pure.

An application without holds is Protected.
"""

import datetime as dt
from collections.abc import Iterable, Iterator, Sequence

from msgspec.structs import replace

from cluster.backups.history.continuity import Break
from cluster.backups.kinds import EXCLUDE, MAY_BE_EMPTIED
from cluster.backups.schedules import RETENTION_COMPLETE, failure_of, why_destructible
from cluster.machinery.timestamps import format_time, parse_time
from cluster.problems import Problem
from federation.failover.choice.availability import describe_node, node_hold, node_warnings, readiness_warnings
from federation.failover.choice.deleted_claims import deleted_data_hold
from federation.failover.choice.drills import failed_drills
from federation.failover.choice.groups import common_places, group_holds
from federation.failover.choice.places import first_usable, places
from federation.failover.choice.refusals import refusal_holds, unapplied_holds
from federation.failover.choice.replicas import replica_warnings
from federation.failover.choice.situation import Situation
from federation.failover.inventory.patterns import missing_claims
from federation.failover.inventory.source import Source
from federation.failover.records.operation import Safeguard, Type
from federation.failover.records.reasons import Reason, importance
from federation.failover.records.state import DataState, DeadNode, Place

_MAX_MESSAGE, _MAX_PLACES = 2048, 12


def with_risks(state: DataState, situation: Situation) -> DataState:
    operation = next((op for op in situation.operations if state.operation and op.uid == state.operation.uid), None)
    warnings = list(_warnings(state, situation)) if state.cluster else []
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
        listed = common_places(state, situation, places(state, situation, situation.standbys(state)))
        holds = [*_source_risks(state, situation, listed), *_backup_risks(state, situation)]
        holds += (*_place_risks(state, situation, listed, holds), *failed_drills(state, in_all=True))
        holds += situation.checks.services
        holds += (*unapplied_holds(state, situation), *refusal_holds(state, situation, listed))
    holds += group_holds(state, situation) if operation is None else ()
    message = state.message if state.cluster else _why_nowhere(state, situation).message[:_MAX_MESSAGE]
    shown = tuple(replace(place, obstacle=place.obstacle and _cut(place.obstacle)) for place in listed[:_MAX_PLACES])
    warnings = [warning for warning in warnings if warning not in holds]
    return replace(state, message=message, holds=_ordered(holds), warnings=_ordered(warnings), places=shown)


def _with_advice(hold: Problem, state: DataState, situation: Situation) -> Problem:
    """Say what a command that waives fencing risks."""
    may_run = situation.evidence.not_fenced and (state.cluster not in situation.healthy or state.dead_nodes)
    if f"--waive {Safeguard.FENCING.option}" not in hold.command or not may_run:
        return hold
    advice = f"before you waive fencing, make sure that the application has stopped in {state.cluster}"
    return replace(hold, message=f"{hold.message}; {advice}")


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
    if state.why_paused:
        yield Problem(Reason.MOVE_UNFINISHED, state.message)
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
    if why := situation.evidence.cannot_fence or situation.evidence.cannot_revoke:
        yield Problem(Reason.CANNOT_FENCE, why)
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
    if source is not None and (master := _blocking_master(source, situation)) and cluster not in situation.silent:
        why = (
            f"claim {', '.join(master.claims)} is on {master.name}, the only master of {cluster}; "
            "if that node is lost, the Pods on other nodes keep a failover from starting"
        )
        claims = " ".join(f"{situation.key.namespace}/{claim}" for claim in master.claims)
        yield Problem(Reason.ON_ONLY_MASTER, why, f"provision nodes move-volume {cluster} {claims} --to WORKER")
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


def _blocking_master(source: Source, situation: Situation) -> DeadNode | None:
    """
    Return the cluster's only master if this part needs it, and Pods on other nodes would show life after its loss.

    That loss looks like an outage of the API. Another part of the group counts only if it answers probes, because its
    lease is revoked when this part's has ended.
    """
    is_own = source.outlasts_master and (situation.has_fencing or source.is_published)
    if not (is_own or any(peer.answers_without_master for peer in situation.peers)):
        return None
    return next((node for node in source.needed_nodes if node.name == source.only_master), None)


def _node_risk(state: DataState, situation: Situation, listed: Sequence[Place]) -> Problem:
    """Say what a dead node leads to. While the application answers, a restore would lose writes for no gain."""
    node, answers = describe_node(state.dead_nodes[0], state.cluster), situation.evidence.answers
    wait = None if state.cluster in situation.suspended else node_hold(state, situation, listed)
    if answers and (wait is None or any(each.answered for each in state.dead_nodes)):
        return Problem(Reason.APPLICATION_ANSWERS, f"{node}, and no failover begins, because {answers}")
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


def _place_risks(
    state: DataState, situation: Situation, listed: Sequence[Place], known: Sequence[Problem]
) -> Iterator[Problem]:
    if not set(situation.candidates) - {state.cluster}:
        yield Problem(Reason.NO_STANDBY, "no standby is available")
    elif chosen := first_usable(listed):
        yield from filter(None, [situation.checks.room.get(chosen.cluster)])
    else:
        told = {hold.reason for hold in known}
        yield from (place.obstacle for place in listed if place.obstacle and place.obstacle.reason not in told)


def _emptied_warnings(state: DataState, situation: Situation) -> Iterator[Problem]:
    for claim, name in sorted(state.standby.suspected.items() if state.standby else ()):
        why = f"claim {claim} looks emptied, and a failover would continue with its present files"
        why += f"; if the application empties it by design, annotate it with {MAY_BE_EMPTIED}=true"
        point = next((each for each in state.points if each.name == name), None)
        command = situation.command("restore", "--at", point.until, "--claim", claim) if point else ""
        why += f"; otherwise restore its earlier files with `{command}`" if command else ""
        yield Problem(Reason.CLAIM_LOOKS_EMPTIED, why, command)


def _warnings(state: DataState, situation: Situation) -> Iterator[Problem]:
    cluster, spec, source = state.cluster, situation.schedule["spec"], situation.source(state)
    for results in (situation.checks.standbys, situation.checks.repositories):
        yield from filter(None, (results.get(name) for name in situation.candidates if name != cluster))
    for name in situation.candidates:
        yield from situation.checks.refusals.get(name, ()) if name != cluster else ()
    for workload, standbys in sorted(situation.strays.items()):
        why = f"{workload} uses the application, but also runs in {', '.join(standbys)}"
        yield Problem(Reason.RUNS_IN_STANDBY, f"{why}; add it to the resourceSelectors of the application's policy")
    if not state.is_busy:
        yield from node_warnings(state, situation)
        yield from readiness_warnings(state, situation)
        yield from _emptied_warnings(state, situation)
    yield from (*failed_drills(state, in_all=False), *replica_warnings(state))
    yield from filter(None, [situation.checks.images])
    if situation.evidence.warning:
        yield Problem(Reason.FENCING_AT_RISK, situation.evidence.warning)
    if situation.warm_standby and (standby := state.standby) and (standby.message or standby.obstacle):
        if standby.time and not standby.obstacle:
            yield Problem(
                Reason.STANDBY_BEHIND, f"the warm standby in {standby.cluster} is not updated: {standby.message}"
            )
        else:
            why = standby.obstacle or standby.message
            yield Problem(Reason.STANDBY_COLD, f"no standby is warm, so a failover restores a backup: {why}")
    if (spec.get("consistency") or situation.status.get("consistency")) == "Live" and not situation.has_no_claims:
        yield Problem(Reason.LIVE_BACKUPS, "a database may not start from a backup with the consistency Live")
    if source is not None and source.error:
        yield Problem(Reason.CLAIMS_NOT_CHECKED, f"cannot read the claims in {cluster}: {source.error}")
    if source is not None and source.why_no_last_backup:
        yield Problem(Reason.OUTDATED_MEMBER, source.why_no_last_backup)
    if source is not None and source.others:
        why = f"no backup of the application has these claims in {cluster}: {', '.join(source.others)}"
        yield Problem(Reason.OTHER_CLAIMS, f"{why}; add them to the schedule's spec.claims if they belong to it")
    if situation.declared.operated and not (state.claims or state.found_claims):
        operated = min(situation.declared.operated)
        why = f"the claims of {operated} are not known, so all that the schedule selects are restored"
        yield Problem(Reason.UNKNOWN_CLAIMS, f"{why}; name them in its spec.claims or spec.claimTemplates")
    if situation.local_secrets:
        why = f"a standby does not get these Secrets: {', '.join(situation.local_secrets)}"
        yield Problem(
            Reason.LOCAL_SECRETS, f"{why}; add them to the schedule's spec.secrets if the data depends on them"
        )
    if why := why_destructible({"spec": spec, "status": situation.status}):
        yield Problem(Reason.BACKUPS_DESTRUCTIBLE, why)
    if why := failure_of({"spec": spec, "status": situation.status}, RETENTION_COMPLETE):
        yield Problem(Reason.RETENTION_UNDECIDED, why)
    if state.backup is not None and state.backup.origin == state.origin and state.backup.time != state.backup_time:
        yield Problem(
            Reason.CLOCK_AHEAD, f"the clock of {cluster} is ahead: its last backup is dated {state.backup.time}"
        )
    if cluster in situation.healthy and cluster not in situation.candidates:
        yield Problem(
            Reason.NOT_ELIGIBLE,
            f"the application stays in {cluster} until you move it with `federate migrate move --with-data`",
        )
    elif cluster not in situation.preferred and cluster in situation.healthy:
        yield Problem(Reason.NOT_PREFERRED, f"the data is in {cluster}, which is not in the policy's first group")
    if command := situation.keep_deleted_command:
        yield Problem(Reason.DELETION_NOT_KEPT, f"a deletion cannot be undone; to keep one for 7 days, run `{command}`")
