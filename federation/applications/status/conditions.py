"""Builds the status of a ProtectedApplication. Pure."""

import datetime as dt
from collections.abc import Collection, Mapping, Sequence

from cluster.acme.conditions import next_condition
from cluster.machinery.objects import Key, Object
from cluster.problems import Problem
from federation.api.records.application import StoredPart, has_new_spec, spec_error
from federation.api.records.current_copies import with_current_copy
from federation.api.records.reasons import Reason
from federation.api.records.state import DataState
from federation.applications.status.summary import AT_RISK, PROTECTED, WORST_FIRST, holds_at, operation_text, verdict_on

_SURVIVES = "the application would run again without a command if its site or any one node were lost"
_NO_STATE = Problem(Reason.NOT_CHECKED, "its policy or its BackupSchedule does not exist, or is not in effect")
_OF_SPEC = ("observedGeneration", "namespaceUIDs", "specError", "lastRevert")
"""The fields that the controller of specs writes."""


def application_status(
    stored: Object | None,
    parts: Mapping[Key, StoredPart],
    own: Collection[Key],
    clusters: Sequence[Object],
    now: dt.datetime,
) -> Object:
    """Return the status with these entries. Only the `own` ones belong to the application, and decide its state."""
    states = {key: with_current_copy(parts[key].state, clusters) for key in own}
    old = (stored or {}).get("status") or {}
    state, cause = _worst(states, now) if states else (AT_RISK, _NO_STATE)
    status: Object = {"state": state, **{name: old[name] for name in _OF_SPEC if name in old}}
    if stored is not None and (has_new_spec(stored) or spec_error(stored)):
        cause = Problem(Reason.SPEC_NOT_APPLIED, spec_error(stored) or "the federation has not read the spec yet")
    reason, message = (str(cause.reason), cause.message) if cause else (state, _SURVIVES)
    condition = next_condition(stored, PROTECTED, cause is None, reason, message, now.timestamp())
    condition["observedGeneration"] = stored["metadata"]["generation"] if stored else 1
    status["conditions"] = [condition]
    if where := ", ".join(sorted({each.cluster for each in states.values()} - {""})):
        status["cluster"] = where
    return status | {"parts": [parts[key].as_json(key) for key in sorted(parts)]}


def _worst(states: Mapping[Key, DataState], now: dt.datetime) -> tuple[str, Problem | None]:
    """Return the worst state of the parts, and the first reason for it."""
    holds = {key: holds_at(state, now) for key, state in states.items()}
    verdicts = {key: verdict_on(state, holds[key]) for key, state in states.items()}
    key = min(verdicts, key=lambda key: WORST_FIRST.index(verdicts[key]))
    cause = next(iter(holds[key]), None)
    if cause is None and (owner := states[key].operation) is not None:
        cause = Problem(verdicts[key], operation_text(owner.name, owner.type, owner.stage, owner.message))
    if cause is not None and len(states) > 1:
        cause = Problem(cause.reason, f"namespace {key.namespace}: {cause.message}")
    return verdicts[key], cause
