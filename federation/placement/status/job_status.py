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
    spec, all_statuses = template.get("spec") or {}, list(statuses.values())
    status: Object = {
        field: sum(number(member_status, field) for member_status in all_statuses)
        for field in ("active", "terminating")
    }
    status["ready"] = min(status["active"], sum(number(member_status, "ready") for member_status in all_statuses))
    succeeded = sum(number(member_status, "succeeded") for member_status in all_statuses)
    status["succeeded"] = max(succeeded, number(before, "succeeded"))
    status["failed"] = max(
        sum(number(member_status, "failed") for member_status in all_statuses), number(before, "failed")
    )
    failing = is_true(before, "FailureTarget") or any(
        is_true(member_status, "FailureTarget", _FAILED) for member_status in all_statuses
    )
    ended = bool(all_statuses) and all(is_true(member_status, _COMPLETE, _FAILED) for member_status in all_statuses)
    wanted = spec.get("completions")
    lacking = isinstance(wanted, int) and succeeded < wanted and not spec.get("successPolicy")
    started = before.get("startTime") if not spec.get("suspend") else None
    started = started or _earliest(all_statuses, "startTime")
    conditions = _non_terminal_conditions(statuses)
    if failing:
        conditions.append(_terminal_condition(before, statuses, "FailureTarget", _FAILED))
    if ended and (failing or not lacking):
        status["active"] = status["terminating"] = status["ready"] = 0
        ends = [
            member_status["completionTime"]
            for member_status in all_statuses
            if member_status and member_status.get("completionTime")
        ]
        last = max([*ends, *([started] if started else [])], default=template["metadata"].get("creationTimestamp"))
        started = started or last
        if failing:
            conditions.append(_terminal_condition(before, statuses, _FAILED, "FailureTarget"))
        else:
            conditions += [
                _terminal_condition(before, statuses, kind, _COMPLETE) for kind in ("SuccessCriteriaMet", _COMPLETE)
            ]
            status["completionTime"] = last
    aggregated = {field: value for field, value in status.items() if value}
    if started:
        aggregated["startTime"] = started
    if conditions:
        aggregated["conditions"] = conditions
    return aggregated


def _non_terminal_conditions(statuses: Mapping[str, Object | None]) -> list[Object]:
    """Return the non-terminal conditions: Suspended if true everywhere, and others if true anywhere."""
    terminal = {*_INTERIM_CONDITIONS, *_INTERIM_CONDITIONS.values()}
    conditions = []
    for condition in merge_conditions(statuses):
        holds = [is_true(status, condition["type"]) for status in statuses.values()]
        if condition["type"] not in terminal and (all(holds) if condition["type"] == "Suspended" else any(holds)):
            conditions.append({**condition, "status": "True"})
    return conditions


def _terminal_condition(before: Object, statuses: Mapping[str, Object | None], kind: str, other: str) -> Object:
    """Return a True terminal condition: the existing one, else the members', else one derived from `other`."""
    known = [
        condition
        for condition in before.get("conditions") or ()
        if condition["type"] == kind and condition["status"] == "True"
    ]
    if known:
        first: Object = known[0]
        return first
    reporting = {name: status for name, status in statuses.items() if is_true(status, kind, other)}
    # The federation stops the other parts of a failed Job with a deadline, which is not the cause.
    reporting = {name: status for name, status in reporting.items() if not _exceeded_deadline(status)} or reporting
    message = {condition["type"]: condition for condition in merge_conditions(reporting)}
    source = (
        message.get(kind)
        or message.get(other)
        or {condition["type"]: condition for condition in before["conditions"]}[other]
    )
    return {**source, "type": kind, "status": "True"}


def _exceeded_deadline(status: Object | None) -> bool:
    return any(condition.get("reason") == "DeadlineExceeded" for condition in (status or {}).get("conditions") or ())


def _earliest(statuses: Sequence[Object | None], field: str) -> str | None:
    return min((status[field] for status in statuses if status and status.get(field)), default=None)
