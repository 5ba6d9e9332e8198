"""Converts between problems and the objects that list them. Pure."""

import datetime as dt
import hashlib
import re

import msgspec

from cluster.api.problems.kinds import ACKNOWLEDGED, CLUSTER_PROBLEMS, PROBLEMS
from cluster.api.resources import Resource
from cluster.machinery.objects import Key, Object, annotations_of
from cluster.machinery.timestamps import parse_time
from cluster.problems import Problem, Ref, Severity

STALE_SECONDS = 60.0
"""A list that was not checked for this long is unknown. A change of the leader takes less."""
_FIELDS = {
    **{name: name for name in ("reason", "cause", "severity", "since", "message", "remedy", "command")},
    **{name: name for name in ("subject", "occurrence", "check", "about", "delay")},
    "is_explained": "isExplained",
    "caused_by": "causedBy",
}
_MAX_TEXT = 2000
_NEVER = 2**31 - 1


def ref_of(obj: Object) -> Ref:
    """Return the reference to an object that has its `kind`, as those of informers do."""
    return Ref(obj["kind"], obj["metadata"].get("namespace") or "", obj["metadata"]["name"])


def place_of(problem: Problem) -> tuple[Resource, Key]:
    """Return the kind and the key of the problem's object. They stay the same while the problem lasts."""
    about = problem.about or Ref("")
    words = re.findall(r"[a-z0-9]+", f"{problem.reason} {about.name or problem.subject}".lower())
    digest = hashlib.sha256(repr(problem.key).encode()).hexdigest()[:8]
    name = "-".join(filter(None, ("-".join(words)[:54].rstrip("-"), digest)))
    return PROBLEMS if about.namespace else CLUSTER_PROBLEMS, Key(about.namespace, name)


def object_of(problem: Problem) -> Object:
    """Return the Problem or ClusterProblem that lists the problem."""
    resource, key = place_of(problem)
    fields = msgspec.to_builtins(problem) | {"severity": problem.severity.value}
    if problem.delay:
        fields["delay"] = int(min(problem.delay, _NEVER))
    status = {stored: fields[name] for name, stored in _FIELDS.items() if name in fields}
    return {
        "apiVersion": f"{resource.group}/{resource.version}",
        "kind": resource.kind,
        "metadata": {"name": key.name} | ({"namespace": key.namespace} if key.namespace else {}),
        "status": {name: value[:_MAX_TEXT] if isinstance(value, str) else value for name, value in status.items()},
    }


def problem_in(obj: Object, today: dt.date) -> Problem:
    """Return the problem that a Problem or ClusterProblem lists."""
    status = obj["status"]
    problem = msgspec.convert({name: status[stored] for name, stored in _FIELDS.items() if stored in status}, Problem)
    return with_acknowledgment(problem, obj, today)


def with_acknowledgment(problem: Problem, obj: Object, today: dt.date) -> Problem:
    """Return the problem with its object's acknowledgment, unless that has ended or the problem is critical."""
    day = annotations_of(obj).get(ACKNOWLEDGED, "")
    is_valid = re.fullmatch(r"\d{4}-\d\d-\d\d", day) and day >= today.isoformat()
    is_acknowledged = is_valid and problem.severity is not Severity.CRITICAL
    return msgspec.structs.replace(problem, acknowledged=day if is_acknowledged else "")


def why_unknown(check: Object | None, now: dt.datetime) -> str:
    """Return a sentence that says why the list may lack problems, or "" if the ProblemCheck is recent and complete."""
    if check is None:
        return "Unknown: the controller manager has not checked for problems yet."
    status = check["status"]
    if abs((now - parse_time(status["time"])).total_seconds()) > STALE_SECONDS:
        return f"Unknown: the controller manager last checked for problems at {status['time']}."
    if unchecked := status.get("unchecked"):
        return f"Unknown: these checks could not run: {', '.join(unchecked)}."
    return ""
