"""Renders a workload so that it runs no Pods, and reads back what it would run otherwise. Pure."""

from typing import Any

import msgspec

from cluster.machinery.objects import Object, annotations_of
from federation.placement.kind_rules import KindPaths, Path, value_at, with_value
from federation.placement.rendering.render import replicas_path
from federation.placement.workloads import CRON_JOB, JOB, group_kind

BEFORE_STOP = "federation.hanse.io/before-stop"
"""Annotation of a stopped copy: the path that was changed and its value, so that a recovery does not adopt the stop."""
_MARK = ("metadata", "annotations", BEFORE_STOP)
_NO_NODE_HAS = "federation.hanse.io/stopped"


def stopped_copy(rendered: Object, paths: KindPaths) -> Object:
    path, value = _stop(rendered, paths)
    if not path:
        return rendered
    mark = msgspec.json.encode((path, value_at(rendered, path))).decode()
    return with_value(with_value(rendered, path, value), _MARK, mark)


def is_stopped(live: Object, paths: KindPaths) -> bool:
    """Return True also for a kind that cannot be stopped."""
    path, value = _stop(live, paths)
    return bool(value_at(live, path) == value)


def without_stop(applied: Object) -> Object:
    try:
        path, before = msgspec.json.decode(annotations_of(applied).get(BEFORE_STOP, ""), type=tuple[Path, Any])
    except msgspec.DecodeError:
        return applied
    applied = _without(applied, _MARK)
    if not path[1:] or value_at(applied, path) is None:
        return applied
    return _without(applied, path) if before is None else with_value(applied, path, before)


def _stop(workload: Object, paths: KindPaths) -> tuple[Path, object]:
    if paths.stop:
        return paths.stop
    if path := replicas_path(workload, paths):
        return path, 0
    if group_kind(workload) in (JOB, CRON_JOB):
        return ("spec", "suspend"), True
    if group_kind(workload) == ("apps", "DaemonSet"):
        return ("spec", "template", "spec", "nodeSelector", _NO_NODE_HAS), "true"
    return (), None


def _without(obj: Object, path: Path) -> Object:
    return with_value(
        obj, path[:-1], {key: value for key, value in value_at(obj, path[:-1]).items() if key != path[-1]}
    )
