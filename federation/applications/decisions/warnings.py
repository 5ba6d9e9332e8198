"""Finds what weakens an application's protection, and would not prevent its failover. Pure."""

from collections.abc import Iterator
from itertools import islice

from cluster.data.backups.schedules import (
    RETENTION_COMPLETE,
    failure_of,
    omission_of,
    overlooked_hooks,
    why_destructible,
)
from cluster.data.kinds import MAY_BE_EMPTIED
from cluster.problems import Problem
from cluster.wording import printable
from federation.api.records.reasons import Reason
from federation.api.records.state import DataState
from federation.applications.decisions.availability import node_warnings, readiness_warnings
from federation.applications.decisions.consistency import inconsistent_backup
from federation.applications.decisions.drills import failed_drills
from federation.applications.decisions.replicas import replica_warnings
from federation.applications.decisions.shared_fate import single_machine_warnings
from federation.applications.decisions.situation import Situation

_MAX_HOSTS = 20


def _emptied_warnings(state: DataState, situation: Situation) -> Iterator[Problem]:
    for claim, name in sorted(state.standby.suspected.items() if state.standby else ()):
        why = f"claim {claim} looks emptied, and a failover would continue with its present files"
        why += f"; if the application empties it by design, annotate it with {MAY_BE_EMPTIED}=true"
        point = next((each for each in state.points if each.name == name), None)
        command = situation.command("restore", "--at", point.until, "--claim", claim) if point else ""
        why += f"; otherwise restore its earlier files with `{command}`" if command else ""
        yield Problem(Reason.CLAIM_LOOKS_EMPTIED, why, command)


def unread_claims(state: DataState, situation: Situation) -> Iterator[Problem]:
    if (source := situation.source(state)) is not None and source.error:
        yield Problem(Reason.CLAIMS_NOT_CHECKED, f"cannot read the claims in {state.cluster}: {source.error}")


def warnings_for(state: DataState, situation: Situation) -> Iterator[Problem]:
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
    yield from islice(situation.unacknowledged(situation.unpublished_hosts), _MAX_HOSTS)
    yield from situation.unacknowledged(single_machine_warnings(situation.installation))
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
    yield from filter(None, [inconsistent_backup(state, situation)])
    if spec.get("consistency") == "Live" and not situation.has_no_claims:
        yield Problem(Reason.LIVE_BACKUPS, "a database may not start from a backup with the consistency Live")
    for claim, loss in sorted(source.missing_writes.items() if source else ()):
        yield Problem(Reason.MISSING_WRITES, f"claim {claim} in {cluster}: {printable(loss)}")
    yield from unread_claims(state, situation)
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
    if why := omission_of({"spec": spec, "status": situation.status}):
        yield Problem(Reason.OBJECTS_NOT_READ, why)
    if why := overlooked_hooks({"spec": spec, "status": situation.status}):
        yield Problem(Reason.HOOKS_NOT_RUN, why)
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
