"""
Serves custom.metrics.k8s.io and external.metrics.k8s.io from the cluster's Prometheus, for autoscalers.

An APIService for either group replaces this implementation.
Source of the schemas: k8s.io/metrics, custom_metrics/v1beta2 and external_metrics/v1beta1.
"""

import datetime as dt
import math
from collections.abc import Callable, Iterable, Sequence
from typing import Any

from aiohttp import web

from cluster.api import resources
from cluster.api.resources import Resource
from cluster.apiserver import responses
from cluster.apiserver.monitoring import queries
from cluster.apiserver.monitoring.connection import Prometheus
from cluster.apiserver.router import Route
from cluster.machinery.labels import Selector
from cluster.machinery.objects import Object
from cluster.machinery.quantity import canonical
from cluster.machinery.status_errors import NotFound, method_not_allowed
from cluster.machinery.timestamps import format_time

CUSTOM, EXTERNAL = "custom.metrics.k8s.io", "external.metrics.k8s.io"
VERSIONS = {CUSTOM: "v1beta2", EXTERNAL: "v1beta1"}
PRIORITIES = 100, 100
"""The group and version priority, as metrics adapters usually register them."""
_NAMESPACE = resources.NAMESPACES

ListPods = Callable[[str], Iterable[Object]]
"""Returns the Pods in a namespace."""


class CustomMetricsApi:
    def __init__(self, prometheus: Prometheus, pods: ListPods) -> None:
        self._prometheus = prometheus
        self._pods = pods

    async def serve(self, route: Route) -> web.StreamResponse | None:
        """Serve a request, or return None if it is for another group. Raises ApiError."""
        if VERSIONS.get(route.group) != route.version:
            return None
        if route.verb not in ("get", "list"):
            raise method_not_allowed()
        if route.group == EXTERNAL:
            return responses.json(await self._external(route))
        return responses.json(await self._custom(route))

    async def _external(self, route: Route) -> Object:
        metric = route.resource
        series = await self._query(
            metric,
            queries.external_query(metric, route.namespace, Selector.parse(route.query.get("labelSelector", ""))),
        )
        items = [
            {
                "metricName": metric,
                "metricLabels": {key: text for key, text in sample["metric"].items() if key != "__name__"},
                **_metric_value(sample),
            }
            for sample in series
        ]
        if not items:
            raise NotFound(f"the server could not find the metric {metric}")
        return {"kind": "ExternalMetricValueList", "apiVersion": f"{EXTERNAL}/v1beta1", "metadata": {}, "items": items}

    async def _custom(self, route: Route) -> Object:
        """Serve a custom metric. `pods/*/NAME` covers all selected Pods; `metrics/NAME` is for the namespace itself."""
        of_namespace = route.resource == "metrics" and not route.subresource
        metric = route.name if of_namespace else route.subresource
        resource = _NAMESPACE if of_namespace else _resource(route.resource)
        name = route.namespace if of_namespace else route.name
        missing = NotFound(f"the server could not find the metric {metric} for {resource.qualified}")
        if not metric:
            raise missing
        label = resource.kind.lower()
        selector = Selector.parse(route.query.get("metricLabelSelector", ""))
        series = await self._query(metric, queries.object_query(metric, label, route.namespace, name, selector))
        if name == "*" and resource == resources.PODS:
            pods = Selector.parse(route.query.get("labelSelector", ""))
            wanted = {
                pod["metadata"]["name"]
                for pod in self._pods(route.namespace)
                if pods.matches(pod["metadata"].get("labels"))
            }
            series = [sample for sample in series if sample["metric"].get(label) in wanted]
        if not series:
            raise missing
        items = [
            {
                "describedObject": {
                    "kind": resource.kind,
                    "namespace": route.namespace,
                    "name": sample["metric"].get(label, name),
                    "apiVersion": resource.api_version,
                },
                "metric": {"name": metric, "selector": None},
                **_metric_value(sample),
            }
            for sample in series
        ]
        return {"kind": "MetricValueList", "apiVersion": f"{CUSTOM}/v1beta2", "metadata": {}, "items": items}

    async def _query(self, metric: str, promql: str) -> Sequence[dict[str, Any]]:
        if not queries.is_metric(metric):
            return ()
        return [sample for sample in await self._prometheus.query(promql) if math.isfinite(float(sample["value"][1]))]


def _resource(name: str) -> Resource:
    """Look up a resource such as `services` or `ingresses.networking.k8s.io`. Raises NotFound."""
    try:
        return resources.named(name)
    except KeyError:
        raise NotFound(f"the server has no custom metrics for the resource {name}") from None


def _metric_value(series: dict[str, Any]) -> Object:
    when, value = series["value"]
    at = dt.datetime.fromtimestamp(float(when), dt.UTC)
    return {"timestamp": format_time(at), "value": canonical(f"{round(float(value) * 1000)}m")}
