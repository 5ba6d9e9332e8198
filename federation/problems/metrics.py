"""The metrics of a federation's problems and of its applications with data."""

from collections import Counter
from collections.abc import Iterable

from cluster.client.metrics import Gauge
from cluster.machinery.objects import Object
from cluster.machinery.timestamps import parse_time
from cluster.problems import Problem
from federation.applications.status.summary import PROTECTED

PROBLEMS = Gauge("hanse_federation_problems", "Current problems, except those of hosts.", ("kind", "severity"))
DATA_PROTECTED = Gauge(
    "hanse_federation_data_protected", "1 if an application could fail over now.", ("namespace", "schedule", "cluster")
)
LAST_BACKUP = Gauge(
    "hanse_federation_last_backup_timestamp_seconds", "When an application was backed up.", ("namespace", "schedule")
)
LAST_RESTORE = Gauge(
    "hanse_federation_last_restore_timestamp_seconds",
    "When an application last switched to restored data.",
    ("namespace", "schedule"),
)
LAST_DRILL = Gauge(
    "hanse_federation_last_drill_timestamp_seconds",
    "When a drill last recovered an application.",
    ("namespace", "schedule", "cluster"),
)
DRILL_DURATION = Gauge(
    "hanse_federation_last_drill_duration_seconds", "How long that took.", ("namespace", "schedule", "cluster")
)
OBJECTIVE = Gauge(
    "hanse_federation_data_objective_seconds",
    "The loss or the recovery time that a policy accepts.",
    ("namespace", "schedule", "objective"),
)
MEASURED = Gauge(
    "hanse_federation_data_measured_seconds",
    "The measured loss or recovery time of an application with objectives.",
    ("namespace", "schedule", "objective"),
)
Values = dict[tuple[Gauge, tuple[str, ...]], float]


def export(before: Values, values: Values) -> None:
    for gauge, labels in before.keys() - values.keys():
        gauge.forget(*labels)
    for (gauge, labels), value in values.items():
        gauge.set(value, *labels)


def metric_values(problems: Iterable[Problem], summaries: Iterable[Object]) -> Values:
    counts = Counter((each.reason, each.severity.value) for each in problems if each.reason != "HostDown")
    values: Values = {(PROBLEMS, labels): count for labels, count in counts.items()}
    for summary in summaries:
        key = (summary["namespace"], summary["name"])
        values[DATA_PROTECTED, (*key, summary["cluster"])] = float(summary["state"] == PROTECTED)
        if summary["backupTime"]:
            values[LAST_BACKUP, key] = parse_time(summary["backupTime"]).timestamp()
        if summary["lastRestore"]:
            values[LAST_RESTORE, key] = parse_time(summary["lastRestore"]["switchTime"]).timestamp()
        for drill in summary["drills"]:
            if recovery := drill["lastRecovery"]:
                values[LAST_DRILL, (*key, drill["cluster"])] = parse_time(recovery["time"]).timestamp()
                values[DRILL_DURATION, (*key, drill["cluster"])] = recovery["seconds"]
        for name, objective in (summary["objectives"] or {}).items():
            for gauge, field in ((OBJECTIVE, "objectiveSeconds"), (MEASURED, "measuredSeconds")):
                if objective[field] is not None:
                    values[gauge, (*key, name)] = objective[field]
    return values
