"""Decides when a problem becomes an incident, when that ends, and which receiver must be notified. Pure."""

import hashlib
import re
from collections.abc import Collection, Iterator, Sequence
from typing import Any

import msgspec
from msgspec.structs import replace

from cluster.machinery.timestamps import parse_time
from cluster.notifications.tracking import QUIET_SECONDS, is_due
from cluster.problems import Findings, Problem, Severity, most_urgent_first, reported_fields
from cluster.shares.limits import INCIDENTS
from cluster.shares.tables import Budgets

RETRY_SECONDS = 24 * 3600.0
"""An incident that has ended is dropped after this time, even if a receiver was not notified."""
MAX_INCIDENTS = 100
MAX_TEXT = 1000
"""With MAX_INCIDENTS, this keeps the record below the size limit of a ConfigMap."""
_NAMESPACE = re.compile(r"(?:^|,)namespace=([\w-]+)|(?:^| )([\w-]+)/")
"""Finds it in the subject of a problem: the labels of an alert, or the key of an object."""


class Incident(msgspec.Struct, frozen=True, omit_defaults=True, rename="camel"):
    """A problem that has outlasted its delay. Times are in seconds since the epoch."""

    problem: Problem
    since: float
    absent_since: float | None = None
    has_ended: bool = False
    told_start: tuple[str, ...] = ()
    told_end: tuple[str, ...] = ()
    """The names of receivers."""

    @property
    def id(self) -> str:
        return hashlib.sha256(repr((self.problem.key, self.since)).encode()).hexdigest()[:16]


def encode_incidents(incidents: Sequence[Incident]) -> str:
    """Return the incidents as their ConfigMap stores them, each with its problem in the form that webhooks get."""
    return msgspec.json.encode([_stored(incident) for incident in incidents]).decode()


def _stored(incident: Incident) -> dict[str, object]:
    problem = {**reported_fields(incident.problem), "occurrence": incident.problem.occurrence}
    return {**msgspec.to_builtins(incident), "problem": problem, "isOpen": True}


def decode_incidents(text: str) -> list[Incident]:
    """Read the result of `encode_incidents`. A record that is not open was never sent. Raises msgspec.DecodeError."""
    records = [record for record in msgspec.json.decode(text, type=list[dict[str, Any]]) if record.get("isOpen")]
    for record in records:
        if isinstance(problem := record.get("problem"), dict):
            problem["reason"] = problem.get("kind")
    return msgspec.convert(records, list[Incident])


def advance(
    incidents: Sequence[Incident], findings: Findings, receivers: Collection[str], now: float
) -> list[Incident]:
    """Return the incidents after a pass, oldest first."""
    firing = {incident.problem.key for incident in incidents if not incident.has_ended}
    problems = [replace(each, reason=_cut(each.reason), subject=_cut(each.subject)) for each in findings.problems]
    present = _limited([each for each in problems if each.key in firing or is_due(each, now)], firing)
    following: list[Incident] = []
    for incident in incidents:
        if incident.has_ended:
            is_owed = not set(receivers) <= set(incident.told_end)
            following += [incident] if is_owed and now - (incident.absent_since or 0) < RETRY_SECONDS else []
        elif (problem := present.pop(incident.problem.key, None)) is not None:
            following.append(_continued(incident, problem))
        else:
            absent_since = now if incident.absent_since is None else incident.absent_since
            following.append(
                replace(incident, absent_since=absent_since, has_ended=now - absent_since >= QUIET_SECONDS)
            )
    for problem in present.values():
        since = parse_time(problem.since).timestamp() if problem.since else now
        following.append(Incident(problem, since))
    dropped = {incident.id for incident in [kept for kept in following if kept.has_ended][:-MAX_INCIDENTS]}
    return [incident for incident in following if incident.id not in dropped]


def _continued(incident: Incident, problem: Problem) -> Incident:
    """
    Return the incident of a problem that lasts. It is sent again if it has become critical.

    Its text is otherwise fixed, because a message with an age would cause a write in each pass.
    """
    if problem.severity is Severity.CRITICAL is not incident.problem.severity:
        return replace(incident, problem=problem, absent_since=None, told_start=())
    return replace(incident, absent_since=None)


def _limited(
    problems: Sequence[Problem], known: Collection[tuple[str, str, str]]
) -> dict[tuple[str, str, str], Problem]:
    """Known problems keep their places, or their end would be announced. Critical ones have spare places."""
    present: dict[tuple[str, str, str], Problem] = {}
    room, left_out = MAX_INCIDENTS - len(known), 0
    budgets = {is_critical: Budgets() for is_critical in (False, True)}

    def exceeds_share(problem: Problem) -> bool:
        found = _NAMESPACE.search(problem.subject)
        own = budgets[problem.severity is Severity.CRITICAL]
        return bool(found and own.charge(found[1] or found[2], {INCIDENTS: 1}))

    for problem in {problem.key: problem for problem in problems if problem.key in known}.values():
        exceeds_share(problem)
    for problem in most_urgent_first(problems):
        if problem.key not in known and problem.key not in present:
            if room <= (0 if problem.severity is Severity.CRITICAL else MAX_INCIDENTS // 4) or exceeds_share(problem):
                left_out += 1
                continue
            room -= 1
        texts = {field: _cut(getattr(problem, field)) for field in ("message", "command", "remedy")}
        present[problem.key] = replace(problem, **texts)
    if left_out:
        overflow = Problem("TooManyProblems", f"Problems that are not reported: {left_out}.")
        present[overflow.key] = overflow
    return present


def _cut(text: str) -> str:
    encoded = text.encode(errors="replace")
    return encoded[:MAX_TEXT].decode(errors="ignore") + "…" * (len(encoded) > MAX_TEXT)


def owed(incidents: Sequence[Incident], receiver: str) -> Iterator[Incident]:
    """Yield a message for each start and end that the receiver lacks. `has_ended` says which one it is."""
    for incident in incidents:
        if receiver not in incident.told_start:
            yield replace(incident, has_ended=False)
        if incident.has_ended and receiver not in incident.told_end:
            yield incident


def mark_delivered(incidents: Sequence[Incident], message: Incident, receiver: str) -> list[Incident]:
    def told(incident: Incident) -> Incident:
        if message.has_ended:
            return replace(incident, told_end=(*incident.told_end, receiver))
        return replace(incident, told_start=(*incident.told_start, receiver))

    return [told(incident) if incident.id == message.id else incident for incident in incidents]
