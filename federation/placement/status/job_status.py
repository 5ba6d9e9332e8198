"""
Aggregates the members' parts of a Job into one status. Pure.

API servers require a Job's status to be monotonic: counters never decrease, the start time is fixed and terminal
conditions are final. Members may report less than is required here, because Kubernetes before 1.31 finishes Jobs
without the interim conditions.
"""

from collections.abc import Mapping, Sequence

from cluster.machinery.objects import Object
from federation.placement.status.conditions import is_true, merge_conditions, number
from federation.placement.workloads import is_finished

_COMPLETE, _FAILED = "Complete", "Failed"
_INTERIM_CONDITIONS = {_COMPLETE: "SuccessCriteriaMet", _FAILED: "FailureTarget"}


def aggregate_job(template: Object, statuses: Mapping[str, Object | None]) -> Object:
    """
    Aggregate statuses by cluster. A finished Job's status never changes.

    The Job is Complete when it is complete everywhere and enough Pods succeeded. It is Failed when it failed anywhere
    and runs nowhere, and has FailureTarget until then.
    """
    before: Object = template.get("status") or {}
    if is_finished(template):
        return before
    spec, every = template.get("spec") or {}, list(statuses.values())
    status: Object = {field: sum(number(one, field) for one in every) for field in ("active", "terminating")}
    status["ready"] = min(status["active"], sum(number(one, "ready") for one in every))
    succeeded = sum(number(one, "succeeded") for one in every)
    status["succeeded"] = max(succeeded, number(before, "succeeded"))
    status["failed"] = max(sum(number(one, "failed") for one in every), number(before, "failed"))
    failing = is_true(before, "FailureTarget") or any(is_true(one, "FailureTarget", _FAILED) for one in every)
    ended = bool(every) and all(is_true(one, _COMPLETE, _FAILED) for one in every)
    wanted = spec.get("completions")
    lacking = isinstance(wanted, int) and succeeded < wanted and not spec.get("successPolicy")
    started = before.get("startTime") if not spec.get("suspend") else None
    started = started or _earliest(every, "startTime")
    conditions = _non_terminal_conditions(statuses)
    if failing:
        conditions.append(_terminal_condition(before, statuses, "FailureTarget", _FAILED))
    if ended and (failing or not lacking):
        status["active"] = status["terminating"] = status["ready"] = 0
        ends = [one["completionTime"] for one in every if one and one.get("completionTime")]
        last = max([*ends, *([started] if started else [])], default=template["metadata"].get("creationTimestamp"))
        started = started or last
        if failing:
            conditions.append(_terminal_condition(before, statuses, _FAILED, "FailureTarget"))
        else:
            conditions += [
                _terminal_condition(before, statuses, kind, _COMPLETE) for kind in ("SuccessCriteriaMet", _COMPLETE)
            ]
            status["completionTime"] = last
    found = {field: value for field, value in status.items() if value}
    if started:
        found["startTime"] = started
    if conditions:
        found["conditions"] = conditions
    return found


def _non_terminal_conditions(statuses: Mapping[str, Object | None]) -> list[Object]:
    """Return the non-terminal conditions: Suspended if true everywhere, and others if true anywhere."""
    terminal = {*_INTERIM_CONDITIONS, *_INTERIM_CONDITIONS.values()}
    found = []
    for condition in merge_conditions(statuses):
        holds = [is_true(one, condition["type"]) for one in statuses.values()]
        if condition["type"] not in terminal and (all(holds) if condition["type"] == "Suspended" else any(holds)):
            found.append({**condition, "status": "True"})
    return found


def _terminal_condition(before: Object, statuses: Mapping[str, Object | None], kind: str, other: str) -> Object:
    """Return a True terminal condition: the existing one, else the members', else one derived from `other`."""
    known = [one for one in before.get("conditions") or () if one["type"] == kind and one["status"] == "True"]
    if known:
        first: Object = known[0]
        return first
    reporting = {name: one for name, one in statuses.items() if is_true(one, kind, other)}
    # The federation stops the other parts of a failed Job with a deadline, which is not the cause.
    reporting = {name: one for name, one in reporting.items() if not _exceeded_deadline(one)} or reporting
    message = {one["type"]: one for one in merge_conditions(reporting)}
    source = message.get(kind) or message.get(other) or {one["type"]: one for one in before["conditions"]}[other]
    return {**source, "type": kind, "status": "True"}


def _exceeded_deadline(status: Object | None) -> bool:
    return any(one.get("reason") == "DeadlineExceeded" for one in (status or {}).get("conditions") or ())


def _earliest(statuses: Sequence[Object | None], field: str) -> str | None:
    return min((one[field] for one in statuses if one and one.get(field)), default=None)
