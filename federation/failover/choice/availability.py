"""Decides whether an application runs in the cluster with its data, and which dead nodes it waits for. Pure."""

import datetime as dt
from collections.abc import Iterator, Sequence

from msgspec.structs import replace

from cluster.machinery.timestamps import format_time, parse_time
from cluster.problems import Problem
from federation.failover.choice.situation import Readiness, Situation
from federation.failover.inventory.source import Pods
from federation.failover.records.operation import Type
from federation.failover.records.reasons import Reason
from federation.failover.records.state import DataState, DeadNode, Kind, Outage, Place

NODE_WAIT = dt.timedelta(minutes=10)
"""How long a failover waits for a node, unless it would lose only the last moments. A reboot takes less."""
NOTICE = dt.timedelta(seconds=60)
"""A node has been silent for up to this long when the federation learns that it is not ready."""
FRESH = dt.timedelta(seconds=60)
_MAX_MESSAGE = 1024


def with_inventory(state: DataState, situation: Situation) -> DataState:
    """Keep what outlasts the cluster and the leader. While the cluster cannot be read, the last reading stands."""
    operated = set(state.operated).intersection(each.title for each in situation.workloads)
    if (source := situation.source(state)) is not None and not source.error:
        operated |= {each.title for each in situation.workloads if each.is_custom and _pods_of(each, source.pods)}
        state = replace(state, found_claims=source.found, claim_nodes=source.nodes, unused_claims=source.unused)
        state = replace(state, has_only_own_claims=source.has_only_own_claims and bool(situation.declared.operated))
    state = replace(state, operated=tuple(sorted(operated)))
    return replace(state, dead_nodes=_dead_nodes(state, situation), outage=_outage(state, situation))


def _pods_of(workload: Readiness, pods: tuple[Pods, ...]) -> list[Pods]:
    return [each for each in pods if each.owner == workload.title]


def _dead_nodes(state: DataState, situation: Situation) -> tuple[DeadNode, ...]:
    if state.cluster in situation.silent or not state.cluster:
        return ()
    if (source := situation.source(state)) is None or source.error:
        return state.dead_nodes
    since = {**situation.silence(state).dead, **{node.name: node.since for node in state.dead_nodes}}
    wanted = _wanted(situation)
    return tuple(
        replace(node, since=since.get(node.name) or format_time(situation.now))
        for node in source.dead_nodes
        if node.claims or wanted.intersection(node.workloads)
    )


def _wanted(situation: Situation) -> set[str]:
    return {workload.title for workload in situation.workloads if workload.wanted}


def _outage(state: DataState, situation: Situation) -> Outage | None:
    """Nothing is known about the Pods of a cluster that is unreachable."""
    if state.cluster not in situation.reachable:
        return None
    if not (troubles := [why for why, is_down, _ in _troubles(state, situation) if is_down]):
        return None
    more = f" (and {len(troubles) - 1} more)" if troubles[1:] else ""
    is_requested = state.operation is not None and state.operation.type != Type.FAILOVER
    is_stopped = situation.status.get("consistency") == "Stopped" or state.backup is None or is_requested
    return Outage(f"{troubles[0][:_MAX_MESSAGE]}{more}", is_stopped and not state.dead_nodes)


def _troubles(state: DataState, situation: Situation) -> Iterator[tuple[str, bool, bool]]:
    """Yield why each workload is not fully ready, whether it has no ready Pod, and whether it has claims."""
    source = situation.source(state)
    is_read = source is not None and not source.error
    for workload in sorted(situation.workloads, key=lambda each: not each.has_claims):
        groups = _pods_of(workload, source.pods) if source is not None and is_read else []
        if not workload.wanted or (workload.is_custom and not groups and workload.title not in state.operated):
            continue
        if dead := next((group for group in groups if not group.ready), None):
            yield f"{dead.workload} has no ready Pod: {dead.why}", True, dead.has_claims
        elif not groups and (not workload.ready or (workload.is_custom and is_read)):
            yield f"{workload.title} has no ready Pod{': ' * bool(workload.message)}{workload.message}", True, True
        elif partial := next((group for group in groups if group.ready < group.total), None):
            yield f"{partial.workload} is not fully ready: {partial.why}", False, partial.has_claims
        elif workload.ready < workload.wanted:
            yield f"{workload.title} is not fully ready", False, workload.has_claims


def readiness_warnings(state: DataState, situation: Situation) -> Iterator[Problem]:
    if state.cluster in situation.reachable:
        yield from (Problem(Reason.NOT_READY, why) for why, is_down, _ in _troubles(state, situation) if not is_down)


def why_not_started(state: DataState, situation: Situation) -> str:
    """The application is ready when each workload has a ready Pod, and all Pods with claims are ready."""
    if state.cluster not in situation.healthy:
        return f"{state.cluster} is not ready"
    if situation.source(state) is None:
        return f"the federation has not yet read the application in {state.cluster}"
    return next((why for why, is_down, has_claims in _troubles(state, situation) if is_down or has_claims), "")


def why_cannot_stop(state: DataState, situation: Situation) -> str:
    """Name a custom resource whose Pods would keep their claims in use while the other workloads are stopped."""
    source = situation.source(state)
    for workload in situation.workloads:
        groups = _pods_of(workload, source.pods) if source and workload.is_custom and not workload.can_stop else []
        if any(group.has_claims and group.total for group in groups):
            return (
                f"the federation cannot stop the Pods of {workload.title}; create a KindRule that says how, "
                "or stop them through its operator"
            )
    return ""


def failover_time(node: DeadNode, situation: Situation) -> dt.datetime:
    """Return when the node becomes a reason to fail over. Pods without claims may yet be replaced in the cluster."""
    return parse_time(node.since) + (dt.timedelta(seconds=situation.toleration_seconds) if node.claims else NODE_WAIT)


def has_lost_node(state: DataState, situation: Situation) -> bool:
    is_overdue = any(failover_time(node, situation) <= situation.now for node in state.dead_nodes)
    return is_overdue and state.cluster not in situation.suspended


def describe_node(node: DeadNode, cluster: str) -> str:
    what = f"claim {', '.join(node.claims)}" if node.claims else f"the Pod of {', '.join(node.workloads)}"
    return f"node {node.name} in {cluster}, which has {what}, is not ready since {node.since}"


def node_hold(state: DataState, situation: Situation, places: Sequence[Place]) -> Problem | None:
    """Return the wait for a dead node. It is long unless a copy or a replica has all but the node's last moments."""
    waits, usable = [], [place for place in places if place.obstacle is None]
    for node in state.dead_nodes:
        until, since = failover_time(node, situation), parse_time(node.since)
        why = describe_node(node, state.cluster)
        if node.claims and not any(_is_fresh(place, since, situation) for place in usable):
            until = max(until, since + NODE_WAIT)
            loss = f"the writes after {usable[0].since}" if usable and usable[0].since else "writes"
            why += f"; without a fresh copy or replica, a failover loses {loss}, so it waits for the node"
        waits.append((until, why))
    if not waits or min(waits)[0] <= situation.now:
        return None
    until, why = min(waits)
    return Problem(Reason.NODE_LOST, why, situation.command("restore"), format_time(until))


def _is_fresh(place: Place, dead_since: dt.datetime, situation: Situation) -> bool:
    if place.source == Kind.BACKUP or not place.since:
        return False
    interval = dt.timedelta(seconds=situation.warm_standby.interval_seconds if situation.warm_standby else 0)
    return dead_since - parse_time(place.since) <= NOTICE + FRESH + min(interval, FRESH)
