"""
Asks a failover's own decisions in advance what they would do after the loss of the site, and of each node. Pure.

An application is Protected only if none of them would wait for a person.
"""

import dataclasses
import datetime as dt
from collections.abc import Iterator, Sequence

from msgspec.structs import replace

from cluster.machinery.objects import Key
from cluster.machinery.timestamps import format_time
from cluster.problems import Problem
from federation.failover.choice.availability import NODE_WAIT
from federation.failover.choice.evidence import Evidence
from federation.failover.choice.places import Findings
from federation.failover.choice.situation import Known
from federation.failover.operations.decider import Decider
from federation.failover.operations.joint_choice import as_group, decide_together
from federation.failover.operations.table import DONE
from federation.failover.records.operation import Operation, Spec, Stage, Status, Type
from federation.failover.records.reasons import needs_person
from federation.failover.records.state import LockOwner

_OWNER = LockOwner("predicted", "predicted", type=Type.FAILOVER.value)


def with_predictions(parts: Sequence[Known]) -> Sequence[Known]:
    """Add the first wait that a failover would not get past, unless a hold already says that something is wrong."""
    if any(state.holds or state.operation or not state.cluster for state, _ in parts):
        return parts
    for loss, after in _losses(parts):
        if waits := _lasting_waits(after):
            shown = {key: Problem(hold.reason, f"after {loss}, {hold.message}") for key, hold in waits.items()}
            return [
                Known(replace(state, holds=(shown[situation.key],)) if situation.key in shown else state, situation)
                for state, situation in parts
            ]
    return parts


def _losses(parts: Sequence[Known]) -> Iterator[tuple[str, list[Known]]]:
    """Yield each loss that needs a failover, with the parts as they would be when every timer has ended."""
    cluster = parts[0].state.cluster
    yield f"the loss of {cluster}", list(map(_without_site, parts))
    sources = filter(None, (situation.source(state) for state, situation in parts))
    for node in sorted({node.name for source in sources for node in source.needed_nodes}):
        yield f"the loss of node {node} in {cluster}", [_without_node(part, node) for part in parts]


def _when_silent(evidence: Evidence) -> Evidence:
    """Return the evidence once the probes have failed and the lease has ended, as far as it can."""
    return Evidence(cannot_fence=evidence.cannot_fence, cannot_revoke=evidence.cannot_revoke)


def _without_site(part: Known) -> Known:
    (state, situation), lost = part, {part.state.cluster}
    situation = dataclasses.replace(
        situation,
        candidates=[name for name in situation.candidates if name not in lost],
        healthy=set(situation.healthy) - lost,
        reachable=set(situation.reachable) - lost,
        silent={*situation.silent, *lost},
        lost=lost,
        evidence=_when_silent(situation.evidence),
    )
    return Known(state, situation)


def _without_node(part: Known, name: str) -> Known:
    (state, situation), source = part, part.situation.source(part.state)
    since = format_time(situation.now - NODE_WAIT - dt.timedelta(seconds=situation.toleration_seconds))
    dead = tuple(replace(node, since=since) for node in (source.needed_nodes if source else ()) if node.name == name)
    situation = dataclasses.replace(situation, evidence=_when_silent(situation.evidence))
    return Known(replace(state, dead_nodes=dead), situation)


def _lasting_waits(parts: Sequence[Known]) -> dict[Key, Problem]:
    """Return what each part's failover would wait for without an end."""
    deciders = list(map(_decider_for, parts))
    waits = {}
    for decider, verdict in decide_together([as_group(each, deciders) for each in deciders]):
        hold = decider.why_not_ready() if verdict == DONE else verdict
        if isinstance(hold, Problem) and needs_person(hold):
            waits[decider.situation.key] = hold
    return waits


def _decider_for(part: Known) -> Decider:
    state, situation = part
    spec = Spec(Type.FAILOVER, situation.key.name, (state.origin,))
    status = Status(Stage.WAITING, start_time=format_time(situation.now))
    operation = Operation(Key(situation.key.namespace, _OWNER.name), _OWNER.uid, spec, status)
    findings = Findings(standbys=situation.checks.standbys, is_predicted=True)
    return Decider(operation, replace(state, operation=_OWNER), situation, findings)
