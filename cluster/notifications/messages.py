"""The messages about an incident. `source` names the cluster or federation. Pure."""

import datetime as dt

from msgspec.structs import replace

from cluster.machinery.objects import Object
from cluster.machinery.timestamps import format_time
from cluster.notifications.foreign_text import without_logs, without_markup
from cluster.notifications.incidents import Incident
from cluster.problems import Problem, reported_fields
from cluster.wording import printable

ALERT_SECONDS = 3600.0
"""Alertmanager resolves an alert by itself if it is not sent again within this time."""


def _time(seconds: float) -> str:
    return format_time(dt.datetime.fromtimestamp(seconds, dt.UTC))


def _shown(incident: Incident) -> Problem:
    problem = incident.problem
    texts = {field: printable(getattr(problem, field)) for field in ("reason", "subject", "command", "cause", "remedy")}
    return replace(problem, message=without_logs(problem.message), **texts)


def title(incident: Incident, source: str) -> str:
    problem = _shown(incident)
    state = "resolved" if incident.has_ended else problem.severity
    return without_markup(f"[{state}] {source}: {problem.reason} {problem.subject}".rstrip())


def body(incident: Incident) -> str:
    problem = _shown(incident)
    message = without_markup(problem.message)
    if incident.has_ended:
        return f"This lasted from {_time(incident.since)} to {_time(incident.absent_since or 0)}: {message}"
    next_step = f"Next step: {problem.command}" if problem.command else ""
    return "\n".join(filter(None, (message, without_markup(problem.remedy), next_step)))


def as_webhook(incident: Incident, source: str) -> Object:
    problem = _shown(incident)
    return {
        "id": incident.id,
        "status": "resolved" if incident.has_ended else "firing",
        "source": source,
        **reported_fields(problem),
        "startsAt": _time(incident.since),
        "endsAt": _time(incident.absent_since or 0) if incident.has_ended else None,
        "text": f"{title(incident, source)}\n{body(incident)}",
    }


def as_alert(incident: Incident, source: str, now: float) -> Object:
    """Return a postableAlert of Alertmanager's API v2. Its labels identify it, so they must not change."""
    problem = _shown(incident)
    labels = {
        "alertname": problem.reason,
        "severity": problem.severity.value,
        "source": source,
        "incident": incident.id,
    }
    return {
        "labels": labels | ({"subject": problem.subject} if problem.subject else {}),
        "annotations": {"summary": without_markup(problem.message)}
        | ({"command": problem.command} if problem.command else {}),
        "startsAt": _time(incident.since),
        "endsAt": _time(max(incident.since, incident.absent_since or 0) if incident.has_ended else now + ALERT_SECONDS),
    }
