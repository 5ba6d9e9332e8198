"""
The one decision for a whole application: its next states, and the DataOperations to create. Pure.

See federation/decisions/0058-protected-applications.md.
"""

from collections.abc import Sequence
from dataclasses import replace
from typing import NamedTuple

from msgspec import structs

from cluster.problems import Problem
from federation.api.records.operation import Type
from federation.api.records.reasons import Reason
from federation.api.records.requests import Request, requested, with_requests
from federation.api.records.state import DataState, Part
from federation.applications.controller.prediction import predict
from federation.applications.controller.way_back import with_way_back
from federation.applications.decisions.availability import needs_failover, waits_for_node
from federation.applications.decisions.groups import is_left_out, joined
from federation.applications.decisions.objectives import with_measurements
from federation.applications.decisions.situation import Known
from federation.applications.decisions.transitions import next_state
from federation.applications.decisions.troubles import with_troubles


class Decision(NamedTuple):
    states: list[DataState]
    requests: list[Request]
    """They must exist before the states are stored, because the states record that they were made."""


def decide(parts: Sequence[Known]) -> Decision:
    """Decide for all namespaces of an application, which are in the order of their BackupSchedules' keys."""
    advanced, requests = list[Known](), list[Request]()
    for before, situation in parts:
        state, asked = with_requests(next_state(before, situation), situation.key, situation.schedule)
        advanced.append(Known(state, replace(situation, status={}) if state.origin != before.origin else situation))
        requests += asked
    if not requests and (failing := parts_to_fail_over(advanced)):
        (state, situation), *others = (advanced[index] for index in failing)
        group = tuple(Part(*each.situation.key, (each.state.origin,)) for each in others)
        state, request = requested(state, situation.key, Type.FAILOVER, group=group)
        advanced[failing[0]], requests = Known(state, situation), [request]
    together = joined(advanced)
    states = []
    for (before, _), (state, situation), prospect in zip(parts, together, predict(together), strict=True):
        assessed = with_way_back(with_troubles(state, situation, prospect), situation, together)
        states.append(with_measurements(before, assessed, situation))
    return Decision(states, requests)


def frozen(state: DataState, fault: str) -> Decision:
    """Keep the state of a part whose policy cannot be applied, and say so. It belongs to no group meanwhile."""
    hold = Problem(Reason.NOT_CHECKED, f"nothing fails over until its policy is corrected: {fault}")
    return Decision([structs.replace(state, holds=(hold,)) if state.origin else state], [])


def parts_to_fail_over(parts: Sequence[Known]) -> list[int]:
    """
    Return the indexes of the parts that have to fail over now: none, or all that can.

    An operation that only waits for one part's Pods does not delay the failover that another part needs.
    """
    placed = {index: part for index, part in enumerate(parts) if part.state.cluster and not is_left_out(*part)}
    down = [part for part in placed.values() if needs_failover(*part) and not waits_for_node(*part)]
    must_wait = any(part.situation.operations for part in down) or any(
        situation.acting or situation.evidence.is_alive for _, situation in placed.values()
    )
    return list(placed) if down and not must_wait else []
