"""Lists the alerts of Prometheus that need its series, such as rates. The other alerts follow the problems. Pure."""

from collections.abc import Iterator

from cluster.controller_manager.problems.observed import Check, NotCheckedError, Observed
from cluster.machinery.objects import Object
from cluster.problems import Problem, Severity

DERIVED = "problem"
"""Label of an alert that only repeats what the list of problems says."""


def problem_of(alert: Object) -> Problem:
    """Convert an alert of Prometheus's API. The rule's `for` has already delayed it."""
    labels = dict(alert["labels"])
    kind, severity = labels.pop("alertname"), labels.pop("severity", "")
    return Problem(
        kind,
        (alert.get("annotations") or {}).get("summary") or kind,
        subject=",".join(f"{name}={value}" for name, value in sorted(labels.items()) if name != "cluster"),
        severity=Severity(severity) if severity in list(Severity) else Severity.WARNING,
    )


def _find(observed: Observed) -> Iterator[Problem]:
    if isinstance(observed.alerts, str):
        raise NotCheckedError(observed.alerts)
    return (problem_of(alert) for alert in observed.alerts if DERIVED not in alert["labels"])


CHECK = Check("alerts", (), _find)
