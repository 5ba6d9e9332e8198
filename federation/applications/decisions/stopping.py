"""
Decides where a federated workload is stopped, and renders it so that it runs no Pods there. Pure.

Users, moves, failovers and restores all stop workloads this way, so that no member's sync starts them again.
"""

from collections.abc import Iterable, Sequence
from typing import Any

import msgspec

from cluster.data.applications.workloads import Switch, is_switched, stop_switch
from cluster.data.kinds import BEFORE_START, BEFORE_STOP, FEDERATION
from cluster.machinery.objects import Object, annotations_of
from federation.api.records.operation import Operation
from federation.api.records.orders import EVERYWHERE
from federation.api.records.requests import STOPPED_IN, annotation
from federation.api.records.state import DataState
from federation.api.refs import Ref
from federation.placement.kind_rules import NO_PATHS, KindPaths, Path, value_at, with_value

_NO_NODE_HAS = f"{FEDERATION}stopped"


def stopped_clusters(
    ref: Ref, template: Object, assigned: Sequence[str], operations: Iterable[Operation], data: DataState | None
) -> tuple[str, ...]:
    """
    Return the assigned clusters in which the workload runs no Pods.

    A user names clusters in an annotation, and a move in its order. `data` is the state of the data that the workload
    follows, whose operation stops the whole application. Replicas keep running then, to receive the last writes.
    """
    names = {name.strip() for name in annotation(template, STOPPED_IN).split(",")}
    stops = (stop for operation in operations for stop in operation.status.order.stopped)
    names.update(
        name
        for stop in stops
        if (stop.group, stop.kind, stop.name) == (ref.group, ref.kind, ref.name)
        for name in stop.clusters
    )
    if data is not None and data.stopped:
        replicas = {replica.cluster for replica in data.replicas if replica.is_running and data.cluster}
        names.update(name for name in assigned if name not in replicas)
    return tuple(sorted(name for name in assigned if name in names or EVERYWHERE in names))


def as_stopped(rendered: Object, paths: KindPaths) -> Object:
    """Return the workload with its switch set, or unchanged if its kind has none."""
    path, value = _switch(rendered, paths)
    return _with_change(rendered, path, value, BEFORE_STOP) if path else rendered


def with_replica_range(stateful_set: Object, ordinals: range) -> Object:
    """Return the StatefulSet with only these of its replicas."""
    changed = _with_change(stateful_set, ("spec", "replicas"), len(ordinals), BEFORE_STOP)
    if ordinals.start == (value_at(stateful_set, ("spec", "ordinals", "start")) or 0):
        return changed
    return _with_change(changed, ("spec", "ordinals"), {"start": ordinals.start}, BEFORE_START)


def _with_change(rendered: Object, path: Path, value: object, mark: str) -> Object:
    before = msgspec.json.encode((path, value_at(rendered, path))).decode()
    return with_value(with_value(rendered, path, value), ("metadata", "annotations", mark), before)


def is_stopped(live: Object, paths: KindPaths = NO_PATHS) -> bool:
    """Return whether a member's workload has the federation's stop. That is true for a kind that cannot be stopped."""
    return is_switched(live, _switch(live, paths))


def without_stop(applied: Object) -> Object:
    """Return the workload as it was before `as_stopped` or `with_replica_range`."""
    return _without_change(_without_change(applied, BEFORE_STOP), BEFORE_START)


def _without_change(applied: Object, mark: str) -> Object:
    try:
        path, before = msgspec.json.decode(annotations_of(applied).get(mark, ""), type=tuple[Path, Any])
    except msgspec.DecodeError:
        return applied
    applied = _without(applied, ("metadata", "annotations", mark))
    if not path[1:] or value_at(applied, path) is None:
        return applied
    return _without(applied, path) if before is None else with_value(applied, path, before)


def _switch(workload: Object, paths: KindPaths) -> Switch:
    """Return the switch that a KindRule names, or else the built-in one."""
    return paths.stop or ((paths.replicas, 0) if paths.replicas else stop_switch(workload, _NO_NODE_HAS))


def _without(obj: Object, path: Path) -> Object:
    return with_value(
        obj, path[:-1], {key: value for key, value in value_at(obj, path[:-1]).items() if key != path[-1]}
    )
