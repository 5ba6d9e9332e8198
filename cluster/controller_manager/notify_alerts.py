"""Sends the receivers the firing alerts, and the problems of the maintenance window and of replicated claims."""

import asyncio

import orjson

from cluster.api.resources import NAMESPACES, NODES, SECRETS
from cluster.clock import utc_now
from cluster.controller_manager.context import Context
from cluster.controller_manager.nodes.maintenance_window import WINDOW_KEY, window_informer
from cluster.controller_manager.volumes.protection import CLAIMS, VOLUMES
from cluster.data.replicas import survival
from cluster.machinery.objects import Key, Object
from cluster.machinery.status_errors import ApiError
from cluster.maintenance.alerts import interrupted_host, is_caused_by
from cluster.maintenance.records import REASONS, notices_in, problems_in, progress_in
from cluster.notifications.notifier import Notifier
from cluster.notifications.receivers import NAME
from cluster.problems import Findings, Problem, Severity

NAMESPACE = "kube-system"
UNAVAILABLE_SECONDS = 300.0
_TIMEOUT = 10.0


def problem_of(alert: Object, maintained_node: Object | None) -> Problem:
    """Convert an alert of Prometheus's API. The rule's `for` has already delayed it."""
    labels = dict(alert["labels"])
    kind, severity = labels.pop("alertname"), labels.pop("severity", "")
    return Problem(
        kind,
        (alert.get("annotations") or {}).get("summary") or kind,
        subject=",".join(f"{name}={value}" for name, value in sorted(labels.items()) if name != "cluster"),
        severity=Severity(severity) if severity in list(Severity) else Severity.WARNING,
        is_explained=maintained_node is not None and is_caused_by(maintained_node, alert["labels"]),
    )


class AlertNotifier(Notifier):
    def __init__(self, context: Context) -> None:
        secrets = context.informers.of(SECRETS, namespace=NAMESPACE, field_selector=f"metadata.name={NAME}")
        self._name, self._windows = context.settings.cluster_name, window_informer(context)
        self._nodes = context.informers.of(NODES)
        self._storage = [context.informers.of(resource) for resource in (CLAIMS, VOLUMES, NAMESPACES)]
        super().__init__(context.client, secrets, NAMESPACE, f"cluster/{self._name}", self._problems)

    async def _problems(self) -> Findings:
        window = self._windows.get(WINDOW_KEY) or {"metadata": {}}
        alerts = await self._firing_alerts(self._nodes.get(Key("", interrupted_host(progress_in(window)))))
        problems = [*alerts.problems, *problems_in(window, self._name), *notices_in(window, self._name)]
        claims = survival.local_claims(*(informer.list() for informer in self._storage))
        problems += survival.problems_among(survival.verdicts(claims, utc_now()))
        return Findings(problems, alerts.is_complete, checked_reasons=(*REASONS, *survival.REASONS))

    async def _firing_alerts(self, maintained_node: Object | None) -> Findings:
        try:
            async with asyncio.timeout(_TIMEOUT):
                response = await self._client.request("GET", "/prometheus/api/v1/alerts")
            alerts = orjson.loads(response)["data"]["alerts"]
        except (ApiError, TimeoutError, ValueError, KeyError) as error:
            why = str(error) or "the request timed out"
            message = f"Cannot read the alerts, because monitoring is disabled or Prometheus is down: {why}"
            command = f"provision status {self._name}"
            problem = Problem("AlertsUnavailable", message, command, delay=UNAVAILABLE_SECONDS)
            return Findings([problem], is_complete=False)
        return Findings([problem_of(alert, maintained_node) for alert in alerts if alert["state"] == "firing"])
