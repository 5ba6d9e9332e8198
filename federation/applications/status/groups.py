"""Gives the namespaces of a group one state. Pure."""

import datetime as dt
from collections.abc import Iterable, Mapping, Sequence

from cluster.machinery.objects import Key, Object
from cluster.problems import Problem
from federation.api.records.current_copies import with_current_copy
from federation.api.records.reasons import Reason
from federation.api.records.state import DataState
from federation.applications.status.summary import WORST_FIRST, data_summary


def data_summaries(
    states: Mapping[Key, DataState], clusters: Sequence[Object], now: dt.datetime, common_hold: Problem | None = None
) -> list[Object]:
    """Summarize each application's data. The parts of a group all have the worst of their states."""
    own = [data_summary(key, with_current_copy(state, clusters), now, common_hold) for key, state in states.items()]
    return [_with_state_of_group(summary, parts_of(summary, own)) for summary in own]


def parts_of(summary: Object, summaries: Iterable[Object]) -> list[Object]:
    """Return the summaries of the whole application."""
    if not summary.get("group"):
        return [summary]
    return [each for each in summaries if each["namespace"] in summary["group"] and each["group"]]


def _with_state_of_group(summary: Object, parts: Sequence[Object]) -> Object:
    worst = min(parts, key=lambda each: WORST_FIRST.index(each["state"]))
    if worst["state"] == summary["state"]:
        return summary
    why = f"namespace {worst['namespace']} of the group is {worst['state']}"
    hold = {"reason": Reason.GROUP_AT_RISK.value, "message": why, "command": "", "until": None}
    return {**summary, "state": worst["state"], "holds": [*summary["holds"], hold]}
