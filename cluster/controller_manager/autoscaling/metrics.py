"""
Evaluate one entry of an autoscaler's `metrics`: its replica proposal, display name and status.

Source of the messages: kube-controller-manager, pkg/controller/podautoscaler/horizontal.go.
"""

import datetime as dt
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass

from cluster.api.resources import Resource
from cluster.controller_manager.autoscaling import replicas
from cluster.controller_manager.autoscaling.replicas import MetricError, Proposal, Startup, Tolerance
from cluster.controller_manager.autoscaling.sources import MetricSources
from cluster.controller_manager.selector_text import format_selector
from cluster.machinery.labels import Selector
from cluster.machinery.objects import Object
from cluster.machinery.quantity import Quantity, canonical
from cluster.machinery.status_errors import ApiError

FindKind = Callable[[Object], Awaitable[Resource | None]]
"""Resolves an object reference to its resource."""


@dataclass(frozen=True, slots=True)
class Target:
    """The scale target."""

    namespace: str
    wanted: int
    """The scale's spec.replicas."""
    present: int
    """The scale's status.replicas."""
    selector: Selector
    pods: Sequence[Object]


@dataclass(frozen=True, slots=True)
class Settings:
    tolerance: Tolerance
    startup: Startup


@dataclass(frozen=True, slots=True)
class MetricResult:
    replicas: int
    metric: str
    """The metric's name in conditions and Events."""
    status: Object


class FailedMetric(Exception):
    """A metric failed. `reason` and `why` go into its condition and Event, the message into the summary Event."""

    def __init__(self, reason: str, why: str, text: str) -> None:
        super().__init__(text)
        self.reason, self.why = reason, why


async def evaluate_metric(
    metric: Object, target: Target, settings: Settings, sources: MetricSources, find_kind: FindKind, now: dt.datetime
) -> MetricResult:
    """Compute the replica proposal for one metric. Raises FailedMetric."""
    kind = metric["type"]
    if kind in ("Resource", "ContainerResource"):
        return await _resource(metric, target, settings, sources, now)
    evaluators = {"Pods": _pods, "Object": _object, "External": _external}
    if kind not in evaluators:
        detail = f'unknown metric source type "{kind}"'
        raise FailedMetric("InvalidMetricSourceType", detail, detail)
    return await evaluators[kind](metric, target, settings, sources, find_kind, now)


async def _resource(
    metric: Object, target: Target, settings: Settings, sources: MetricSources, now: dt.datetime
) -> MetricResult:
    of_container = metric["type"] == "ContainerResource"
    field = "containerResource" if of_container else "resource"
    source = metric[field]
    name, container, goal = source["name"], source.get("container", ""), source["target"]
    by_value = goal.get("averageValue") is not None
    try:
        try:
            samples = await sources.resource(name, target.namespace, target.selector, container)
        except MetricError as error:
            raise MetricError(f"unable to get metrics for resource {name}: {error}") from error
        if by_value:
            proposal = replicas.average_proposal(
                target.wanted, Quantity.parse(goal["averageValue"]).milli, name, target.pods, samples, now,
                tolerance=settings.tolerance, startup=settings.startup,
            )  # fmt: skip
        elif goal.get("averageUtilization") is None:
            raise MetricError(
                "invalid resource metric source: neither an average utilization target nor an average value (usage) "
                "target was set"
            )
        else:
            proposal = replicas.utilization_proposal(
                target.wanted, goal["averageUtilization"], name, target.pods, samples, now,
                container=container, tolerance=settings.tolerance, startup=settings.startup,
            )  # fmt: skip
    except MetricError as error:
        detail = f"failed to get {name} {'usage' if by_value else 'utilization'}: {error}"
        description = f"{container} container" if of_container else f"{name} resource"
        reason = "FailedGetContainerResourceMetric" if of_container else "FailedGetResourceMetric"
        raise FailedMetric(reason, detail, f"failed to get {description} metric value: {detail}") from error
    current: Object = {"averageValue": _amount(proposal.average, binary=name == "memory")}
    if by_value:
        shown = f"{name} resource"
    else:
        current["averageUtilization"] = proposal.utilization
        shown = f"{name} {'container resource' if of_container else 'resource'} utilization (percentage of request)"
    identity = {"name": name, **({"container": container} if of_container else {})}
    return MetricResult(proposal.replicas, shown, {"type": metric["type"], field: {**identity, "current": current}})


async def _pods(
    metric: Object, target: Target, settings: Settings, sources: MetricSources, _: FindKind, now: dt.datetime
) -> MetricResult:
    source = metric["pods"]
    name = source["metric"]["name"]
    try:
        try:
            samples = await sources.of_pods(source["metric"], target.namespace, target.selector)
        except MetricError as error:
            raise MetricError(f"unable to get metric {name}: {error}") from error
        goal = Quantity.parse(source["target"]["averageValue"]).milli
        proposal = replicas.average_proposal(
            target.wanted, goal, "", target.pods, samples, now, tolerance=settings.tolerance, startup=settings.startup
        )
    except MetricError as error:
        raise FailedMetric("FailedGetPodsMetric", str(error), f"failed to get pods metric value: {error}") from error
    status = {"metric": source["metric"], "current": {"averageValue": _amount(proposal.average)}}
    return MetricResult(proposal.replicas, f"pods metric {name}", {"type": "Pods", "pods": status})


async def _object(
    metric: Object, target: Target, settings: Settings, sources: MetricSources, find_kind: FindKind, _: dt.datetime
) -> MetricResult:
    source = metric["object"]
    name, described = source["metric"]["name"], source["describedObject"]
    try:
        try:
            usage = await sources.of_object(source["metric"], target.namespace, described, await find_kind(described))
        except (ApiError, MetricError) as error:
            metric_source = f"{described['kind']} {target.namespace}/{described['name']}"
            raise MetricError(f"unable to get metric {name}: {error} on {metric_source}") from error
        proposal, current = _object_metric_result(source["target"], usage, target, settings, "object")
    except MetricError as error:
        text = f"failed to get object metric value: {error}"
        raise FailedMetric("FailedGetObjectMetric", str(error), text) from error
    shown = f"{described['kind']} metric {name}"
    if "averageValue" in current:
        shown = f"external metric {name}({format_selector(source['metric'].get('selector'))})"  # upstream's wording
    status = {"describedObject": described, "metric": source["metric"], "current": current}
    return MetricResult(proposal.replicas, shown, {"type": "Object", "object": status})


async def _external(
    metric: Object, target: Target, settings: Settings, sources: MetricSources, _: FindKind, __: dt.datetime
) -> MetricResult:
    source = metric["external"]
    name, selector = source["metric"]["name"], format_selector(source["metric"].get("selector"))
    try:
        try:
            usage = await sources.external(source["metric"], target.namespace)
        except MetricError as error:
            metric_source = f"{target.namespace}/{name}/{selector}"
            raise MetricError(f"unable to get external metric {metric_source}: {error}") from error
        proposal, current = _object_metric_result(source["target"], usage, target, settings, "external")
    except MetricError as error:
        by_share = source["target"].get("averageValue") is not None
        description = f"{name} external metric" if by_share else f"external metric {name}"
        text = f"failed to get {name} external metric value: failed to get {description}: {error}"
        raise FailedMetric("FailedGetExternalMetric", str(error), text) from error
    status = {"metric": source["metric"], "current": current}
    return MetricResult(
        proposal.replicas, f"external metric {name}({selector})", {"type": "External", "external": status}
    )


def _object_metric_result(
    goal: Object, usage: int, target: Target, settings: Settings, description: str
) -> tuple[Proposal, Object]:
    """Return the proposal and current status for an object or external metric."""
    if goal.get("averageValue") is not None:
        wanted = Quantity.parse(goal["averageValue"]).milli
        proposal = replicas.share_proposal(target.present, wanted, usage, settings.tolerance)
        return proposal, {"averageValue": _amount(proposal.average)}
    if goal.get("value") is not None:
        wanted = Quantity.parse(goal["value"]).milli
        proposal = replicas.value_proposal(target.wanted, wanted, usage, target.pods, settings.tolerance)
        return proposal, {"value": _amount(proposal.average)}
    raise MetricError(
        f"invalid {description} metric source: neither a value target nor an average value target was set"
    )


def _amount(milli: int, *, binary: bool = False) -> str:
    """Format milli-units as a quantity. Memory uses binary suffixes, as in the metrics API."""
    if binary and milli % 1000 == 0:
        units = milli // 1000
        return canonical(f"{units // 1024}Ki") if units % 1024 == 0 else str(units)
    return canonical(f"{milli}m")
