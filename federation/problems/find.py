"""The one list of a federation's problems, for notifications, metrics and `federate status`. Pure."""

import datetime as dt
from collections.abc import Collection, Iterator, Mapping, Sequence
from types import MappingProxyType
from typing import NamedTuple

from cluster.acme.conditions import condition_in
from cluster.api.acme.kinds import ISSUING, READY as CERTIFICATE_READY, UP_TO_DATE, certificates_in
from cluster.machinery.objects import Key, Object, name_of
from cluster.machinery.timestamps import format_time, parse_time
from cluster.problems import Problem, Severity, most_urgent_first
from federation.api.kinds import GROUP
from federation.api.records.current_copies import with_current_copy
from federation.api.records.reasons import Reason
from federation.api.records.state import DataState
from federation.applications.decisions.findings import id_in
from federation.applications.operations.deletions.record import Deletion
from federation.applications.status.preparedness import describe_drill, describe_objective
from federation.applications.status.summary import AT_RISK, BLOCKED, RECOVERING, data_summary
from federation.applications.status.text import describe_hold
from federation.dns.public_addresses import PUBLIC
from federation.dns.routes import display_name
from federation.membership.cluster_status import credential_problem
from federation.membership.health import LEAVING, PENDING, READY, UNREACHABLE
from federation.membership.isolation.holds import failover_holds
from federation.membership.ownership.mark import HOLD_CONDITION
from federation.membership.versions import upgrade_problem
from federation.placement.status.holds import holds_of
from federation.problems.maintenance import of_maintenance, quiet_expected
from federation.problems.names import of_names
from federation.problems.volumes import of_volumes

CERTIFICATES = certificates_in(GROUP)
CRITICAL, WARNING, INFO = Severity.CRITICAL, Severity.WARNING, Severity.INFO
MINUTE = 60.0
LOST_SECONDS = 30.0
"""A member that stalls for less, for example while its API server restarts, pages no one. It delays no failover."""
FAILOVER_SECONDS = 5 * MINUTE
"""A failover is reported for at least this long, so that a new leader still sees it, and until the next backup."""
DELETION_SECONDS = MINUTE
"""The time that a member normally needs at most to delete a copy."""
EXPIRY_NOTICE = dt.timedelta(days=1)
"""A deletion that is kept for less than two days is reported when half of its time is left."""
_BACKUP_REASONS = (Reason.BACKUP_FAILED, Reason.REPOSITORY_DAMAGED, Reason.BACKUP_INCONSISTENT)
_REPORTED_APART = (
    *_BACKUP_REASONS,
    Reason.DRILL_FAILED,
    Reason.APPLICATION_DOWN,
    Reason.NODE_LOST,
    Reason.LOSS_NOT_ACCEPTED,
)


class Observed(NamedTuple):
    clusters: Sequence[Object]
    placements: Sequence[Object]
    """With the ClusterPlacements."""
    record_sets: Sequence[Object]
    certificates: Sequence[Object]
    deletions: Sequence[Deletion] = ()
    states: Mapping[Key, DataState] = MappingProxyType({})
    """Of the data of each BackupSchedule that a policy names."""
    silent_hosts: Mapping[str, dt.datetime] = MappingProxyType({})
    """Since when each of these hosts of the federation has not responded."""
    name: str = ""
    """That of the federation."""
    silent_controller: Problem | None = None
    """Only `federate status` can observe this, because the controller manager sends the notifications."""


def find_problems(observed: Observed, now: dt.datetime) -> list[Problem]:
    """Return the problems of what was observed, most urgent first."""
    lost = {name_of(cluster) for cluster in observed.clusters if _phase(cluster) == UNREACHABLE}
    problems = [_lost_host(host, observed.name) for host in observed.silent_hosts]
    problems += (*_of_clusters(observed.clusters), *of_maintenance(observed.clusters, now))
    if (silent := observed.silent_controller) and observed.states:
        problems.append(Problem(silent.reason, f"{silent.message[0].upper()}{silent.message[1:]}.", severity=CRITICAL))
    with_standby = set()
    for key, state in observed.states.items():
        summary = data_summary(key, with_current_copy(state, observed.clusters), now)
        problems += (*_of_data(summary, lost, now), *_of_preparedness(summary, lost))
        problems += [each for each in _of_findings(summary) if each not in problems]
        if {place["cluster"] for place in summary["places"]} - {summary["cluster"], *lost}:
            with_standby.add(_key(summary))
    for deletion in observed.deletions:
        problems += _of_deletion(deletion, now)
    problems += _of_placements(observed.placements, lost)
    problems += of_volumes(observed.placements)
    problems += _of_tombstones(observed.placements, observed.clusters, now)
    for record_set in observed.record_sets:
        problems += _of_record_set(record_set)
    problems += of_names(observed.record_sets, observed.placements, problems)
    for certificate in observed.certificates:
        problems += _of_certificate(certificate)
    return most_urgent_first(quiet_expected(problems, observed.clusters, observed.silent_hosts, with_standby))


def _lost_host(name: str, federation: str) -> Problem:
    message = f"Host {name} of the federation does not respond."
    return Problem("HostDown", message, f"federate status {federation}", subject=name, severity=CRITICAL, delay=MINUTE)


def _phase(cluster: Object) -> str:
    return str((cluster.get("status") or {}).get("phase") or PENDING)


def _key(obj: Object) -> str:
    return f"{obj.get('namespace') or ''}/{obj['name']}".lstrip("/")


def _of_clusters(clusters: Sequence[Object]) -> Iterator[Problem]:
    for cluster in clusters:
        name, phase = name_of(cluster), _phase(cluster)
        if (login := credential_problem(cluster)) is not None:
            message = f"{login.message[0].upper()}{login.message[1:]}."
            yield Problem(login.reason, message, login.command, subject=name, severity=CRITICAL, delay=MINUTE)
        elif phase == UNREACHABLE:
            why = condition_in(cluster, "Ready").get("message") or "it does not respond"
            message = f"Member cluster {name} is Unreachable: {why}."
            yield Problem("MemberLost", message, subject=name, severity=CRITICAL, delay=LOST_SECONDS)
        elif phase != READY:
            delay = (30 if phase in (PENDING, LEAVING) else 5) * MINUTE
            yield Problem("MemberNotReady", f"Member cluster {name} is {phase}.", subject=name, delay=delay)
        if (old := upgrade_problem(cluster)) is not None:
            message = f"{old.message[0].upper()}{old.message[1:]}."
            yield Problem(old.reason, message, old.command, subject=name, delay=30 * MINUTE)
        if held := condition_in(cluster, HOLD_CONDITION):
            yield Problem(
                "WritesHeld",
                f"{held.get('message') or 'Writes are held'}.",
                subject=name,
                severity=CRITICAL,
                delay=MINUTE,
            )
    for hold in failover_holds(clusters):
        message = f"The failover of member cluster {hold.subject} is held: {hold.message}."
        yield Problem(
            "FailoverBlocked",
            message,
            hold.command,
            subject=hold.subject,
            severity=CRITICAL,
            delay=MINUTE,
            occurrence=hold.reason,
        )


def _of_data(summary: Object, lost: Collection[str], now: dt.datetime) -> Iterator[Problem]:
    name, state, holds = _key(summary), summary["state"], summary["holds"]

    def held(kind: str, severity: Severity, what: str, causes: Sequence[Object], minutes: int) -> Problem:
        message = f"{what}: {'; '.join(cause['message'] for cause in causes)}."
        command = next((cause["command"] for cause in causes if cause["command"]), "")
        return Problem(kind, message, command, subject=name, severity=severity, delay=minutes * MINUTE)

    yield from _of_outage(summary)
    if failures := [hold for hold in (*holds, *summary["warnings"]) if hold["reason"] in _BACKUP_REASONS]:
        yield held("BackupFailed", WARNING, f"The backup of {name} has failed", failures, 2)
    if state == BLOCKED or (state == AT_RISK and summary["cluster"] in lost and not holds[0]["until"]):
        yield held("FailoverBlocked", CRITICAL, f"The recovery of {name} is blocked", holds, 2)
    elif state == AT_RISK:
        if others := [hold for hold in holds if hold["reason"] not in _REPORTED_APART]:
            yield held("FailoverWouldFail", WARNING, f"A failover of {name} would fail or lose data", others, 5)
    elif state == RECOVERING:
        message = f"The data of {name} is being restored or moved: {summary['message'] or 'no cluster has it yet'}."
        yield Problem("DataRecovering", message, subject=name, delay=30 * MINUTE)
    if (restore := summary["lastRestore"]) and _is_recent(restore, summary["backupTime"], now):
        is_running = not (summary["down"] or summary["operation"] or summary["cluster"] in lost)
        where = f"{name} runs in" if is_running else f"The data of {name} is in"
        message = f"{where} {summary['cluster'] or 'no cluster'}: {restore['message']}."
        severity = INFO if restore["lossless"] else WARNING
        yield Problem("Failover", message, subject=name, severity=severity, occurrence=restore["switchTime"])
    for kept in summary["unmergedWrites"]:
        since = f" after {kept['since']}" if kept["since"] else ""
        message = f"Member cluster {kept['cluster']} may have writes{since} that {name} lacks."
        command = "federate retained list" if kept["until"] else ""
        # The delay lets the member return, so that the message can say where the writes are.
        yield Problem("UnmergedWrites", message, command, subject=name, delay=5 * MINUTE, occurrence=kept["cluster"])


def _of_findings(summary: Object) -> Iterator[Problem]:
    """Yield the warnings that need attention until a person acknowledges them. Applications can have the same one."""
    for warning in summary["warnings"]:
        if finding := id_in(warning["command"]):
            subject, text = "" if warning["reason"] == Reason.ONE_FEDERATION_HOST else _key(summary), warning["message"]
            message = f"For {subject}, {text}." if subject else f"{text[0].upper()}{text[1:]}."
            yield Problem(
                warning["reason"], message, warning["command"], subject=subject, delay=5 * MINUTE, occurrence=finding
            )


def _of_outage(summary: Object) -> Iterator[Problem]:
    """A failover that waits before it loses much is reported, because a person may know better."""
    name, holds = _key(summary), summary["holds"]
    waits = [hold for hold in holds if hold["reason"] in (Reason.NODE_LOST, Reason.LOSES_MORE)]
    for hold in waits:
        message = f"For {name}, {describe_hold({**hold, 'command': ''})}."
        yield Problem(
            "FailoverWaits",
            message,
            hold["command"],
            subject=name,
            severity=CRITICAL,
            delay=MINUTE,
            occurrence=hold["reason"],
        )
    for warning in (each for each in summary["warnings"] if each["reason"] == Reason.NODE_MISSING):
        message = f"For {name}, {warning['message']}."
        yield Problem(Reason.NODE_MISSING.value, message, subject=name, delay=5 * MINUTE)
    if emptied := [each for each in summary["warnings"] if each["reason"] == Reason.CLAIM_LOOKS_EMPTIED]:
        message = f"For {name}, {emptied[0]['message']}."
        yield Problem(Reason.CLAIM_LOOKS_EMPTIED.value, message, subject=name, delay=MINUTE)
    if summary["down"]:
        message = f"{name} is down in {summary['cluster']}: {summary['down']}."
        command = next((hold["command"] for hold in waits if hold["command"]), "")
        delay = 10 * MINUTE if summary["isDownExpected"] else 0.0 if summary["deadNodes"] else MINUTE
        yield Problem("ApplicationDown", message, command, subject=name, severity=CRITICAL, delay=delay)


def _of_preparedness(summary: Object, lost: Collection[str]) -> Iterator[Problem]:
    """During a failover, the loss that one would cause is left out, because it reads as the loss that has happened."""
    name, is_failing_over = _key(summary), bool(summary["operation"]) or summary["cluster"] in lost
    for drill in summary["drills"]:
        if drill["error"]:
            message = f"The drill of {name} in {drill['cluster']} has failed: {drill['error'].rstrip('.')}."
            yield Problem(Reason.DRILL_FAILED.value, message, subject=name, occurrence=drill["cluster"])
        if drill["overdue"]:
            yield Problem(
                "DrillOverdue", f"For {name}, {describe_drill(drill)}.", subject=name, occurrence=drill["cluster"]
            )
    for replica in summary["replicas"]:
        if not replica["fresh"]:
            message = f"The replica of {name} in {replica['cluster']} is not fresh: {replica['message']}."
            yield Problem("ReplicaNotFresh", message, subject=name, delay=5 * MINUTE, occurrence=replica["cluster"])
    for key, objective in (summary["objectives"] or {}).items():
        if objective["met"] is False and not (key == "loss" and is_failing_over):
            message = f"For {name}, {describe_objective(key, objective)}."
            yield Problem("ObjectiveMissed", message, subject=name, delay=MINUTE, occurrence=key)


def _of_deletion(deletion: Deletion, now: dt.datetime) -> Iterator[Problem]:
    """The delay lets all objects of the deletion arrive, so that the message counts them."""
    if not deletion.is_kept:
        return
    main, subject = deletion.main, f"{deletion.namespace}/{deletion.name}"
    until, command = format_time(deletion.expires), f"federate retained restore deletion/{deletion.name}"
    message = f"User {main.user} has deleted {deletion.what}. That can be undone until {until}."
    yield Problem("DeletionKept", message, command, subject=subject, severity=INFO, delay=MINUTE / 2)
    if deletion.expires - now < min(EXPIRY_NOTICE, (deletion.expires - parse_time(main.time)) / 2):
        message = f"The deletion of {deletion.what} becomes final at {until}."
        yield Problem("DeletionExpires", message, command, subject=subject)


def _is_recent(restore: Object, backup_time: str | None, now: dt.datetime) -> bool:
    switch = parse_time(restore["switchTime"])
    return (now - switch).total_seconds() < FAILOVER_SECONDS or not backup_time or parse_time(backup_time) < switch


def _of_placements(placements: Sequence[Object], lost: Collection[str]) -> Iterator[Problem]:
    """Objects that fail in a member are one problem, because they usually have one cause."""
    failures: dict[str, list[str]] = {}
    for placement in placements:
        for entry in (placement.get("status") or {}).get("clusters") or ():
            if entry.get("state") in ("Failed", "Conflict") and entry["name"] not in lost:
                template = placement["spec"]["template"]
                why = entry.get("message") or entry["state"]
                failures.setdefault(entry["name"], []).append(f"{template['kind']} {_key(template)}: {why}")
        for hold in holds_of(placement):
            subject = f"{hold['kind']} {_key(hold)}"
            message = f"{subject}: {hold['phase']}: {hold['message']}"
            yield Problem("RolloutHeld", message, subject=subject, delay=15 * MINUTE)
    for cluster, objects in failures.items():
        message = f"The federation cannot apply objects in {cluster}: {_first_of(objects)}."
        yield Problem("PlacementFailed", message, subject=cluster, delay=5 * MINUTE)


def _of_tombstones(placements: Sequence[Object], clusters: Sequence[Object], now: dt.datetime) -> Iterator[Problem]:
    """A copy that a member does not delete may still run, and keeps a new object with its name out."""
    ready = {name_of(cluster) for cluster in clusters if _phase(cluster) == READY}
    stuck: dict[str, list[str]] = {}
    for placement in placements:
        template = placement["spec"]["template"]
        overdue = {
            tombstone["cluster"]
            for tombstone in placement["spec"].get("tombstones") or ()
            if tombstone.get("since") and (now - parse_time(tombstone["since"])).total_seconds() >= DELETION_SECONDS
        }
        for entry in (placement.get("status") or {}).get("clusters") or ():
            if entry.get("state") == "Deleting" and entry["name"] in overdue & ready:
                why = entry.get("message") or "it still exists"
                stuck.setdefault(entry["name"], []).append(f"{template['kind']} {_key(template)}: {why}")
    for cluster, objects in stuck.items():
        message = f"The federation cannot delete objects in {cluster}: {_first_of(objects)}."
        yield Problem("DeletionStuck", message, subject=cluster, delay=15 * MINUTE)


def _first_of(objects: Sequence[str]) -> str:
    return min(objects) + (f" (and {len(objects) - 1} more)" if objects[1:] else "")


def _of_record_set(record_set: Object) -> Iterator[Problem]:
    name = display_name(_key(record_set["metadata"]))
    conditions = (record_set.get("status") or {}).get("conditions") or ()
    if errors := [entry.get("message") or entry["type"] for entry in conditions if entry.get("status") == "False"]:
        message = f"The DNS records of {name} cannot be published: {'; '.join(errors)}."
        yield Problem("DNSNotPublished", message, subject=name, delay=2 * MINUTE)
    if private := condition_in(record_set, PUBLIC):
        yield Problem("PrivateAddress", f"{name}: {private['message']}.", subject=name, delay=5 * MINUTE)


def _of_certificate(certificate: Object) -> Iterator[Problem]:
    """Each new attempt has the reason Issuing for a while, so that must not end the incident."""
    name, condition = _key(certificate["metadata"]), condition_in(certificate, UP_TO_DATE)
    if condition.get("status") == "False":
        is_valid = condition_in(certificate, CERTIFICATE_READY).get("status") == "True"
        severity = INFO if condition.get("reason") == ISSUING else WARNING
        message = f"Certificate {name} is not {'renewed' if is_valid else 'issued'}: {condition.get('message')}."
        command = f"kubectl -n {certificate['metadata']['namespace']} describe {CERTIFICATES.qualified} "
        yield Problem(
            "RenewalFailed", message, command + name_of(certificate), subject=name, severity=severity, delay=15 * MINUTE
        )
