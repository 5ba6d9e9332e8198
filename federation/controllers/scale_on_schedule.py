"""
Executes ScalingSchedules: changes a template's replicas, or an autoscaler's bounds, at scheduled times.

The placement controller then divides the replicas as usual. placement.scaling_schedules computes which rule is due.
"""

import datetime as dt
import logging
from collections.abc import Callable

from cluster.client.controller import Controller, Requeue
from cluster.client.informer import Informer
from cluster.client.rest import ApiClient
from cluster.clock import utc_now
from cluster.machinery.objects import Key, Object, key_of
from cluster.machinery.status_errors import ApiError, NotFound
from cluster.machinery.timestamps import format_time
from federation.api.refs import Ref, group_of
from federation.api.resources import SCALING_SCHEDULES
from federation.caches.templates import Templates
from federation.placement.scaling_schedules import Due, change, due

log = logging.getLogger(__name__)

MAX_WAIT = 3600.0
"""Maximum seconds between checks, because clocks can be changed and machines suspended."""
_MESSAGE = 4096


class ScalingScheduleController:
    """Reconciles ScalingSchedules. The caller runs `templates`."""

    def __init__(
        self,
        client: ApiClient,
        templates: Templates,
        schedules: Informer,
        now: Callable[[], dt.datetime] = utc_now,
    ) -> None:
        self._client, self._templates, self._schedules, self._now = client, templates, schedules, now
        self._controller = Controller("scaling-schedules", self._reconcile, workers=2)
        schedules.add_handler(self._on_change, lambda _old, new: self._on_change(new))

    async def run(self) -> None:
        """Run until cancelled."""
        await self._templates.wait_synced()
        await self._schedules.wait_synced()
        await self._controller.run()

    def _on_change(self, schedule: Object) -> None:
        self._controller.queue.add(key_of(schedule))

    async def _reconcile(self, key: Key) -> Requeue | None:
        schedule = self._schedules.get(key)
        if schedule is None or schedule["metadata"].get("deletionTimestamp"):
            return None
        now = self._now()
        due_now = due(schedule, now)
        failures = list(due_now.faults)
        if due_now.rule is not None:
            failures += await self._scale(key, schedule["spec"]["scaleTargetRef"], due_now.rule)
        await self._update_status(schedule, due_now, failures)
        if due_now.next_time is None:
            return None
        return Requeue(max(0.0, min((due_now.next_time - now).total_seconds(), MAX_WAIT)))

    async def _scale(self, key: Key, target: Object, rule: Object) -> list[str]:
        """Apply a rule and return its permanent failures. Raises ApiError for transient ones."""
        ref = Ref(group_of(target["apiVersion"]), target["kind"], key.namespace, target["name"])
        resource, template = self._templates.resource_of(ref), self._templates.get(ref)
        if resource is None or template is None:
            return [f"rule {rule['name']}: {ref} not found"]
        try:
            spec = change(rule, template)
            await self._client.patch(resource, ref.name, {"spec": spec}, namespace=ref.namespace, patch_type="merge")
        except ValueError as error:
            return [str(error)]
        except ApiError as rejected:
            if rejected.http_code >= 500 or rejected.http_code == 429:
                raise
            return [f"rule {rule['name']}: {rejected}"]
        log.info("%s is scaled by rule %s of ScalingSchedule %s: %s", ref, rule["name"], key, spec)
        return []

    async def _update_status(self, schedule: Object, due_now: Due, failures: list[str]) -> None:
        before = schedule.get("status") or {}
        status = dict(before)
        if due_now.rule is not None and due_now.time is not None:
            status |= {"lastRule": due_now.rule["name"], "lastTime": format_time(due_now.time)}
        status["nextTime"] = format_time(due_now.next_time) if due_now.next_time is not None else None
        if failures or due_now.rule is not None or not schedule["spec"]["rules"]:
            status["failure"] = "; ".join(failures)[:_MESSAGE] or None
        if {name: value for name, value in status.items() if value is not None} == before:
            return
        key = key_of(schedule)
        version = {"resourceVersion": schedule["metadata"]["resourceVersion"]}
        body = {"metadata": version, "status": status}
        try:
            await self._client.patch(
                SCALING_SCHEDULES, key.name, body, namespace=key.namespace, subresource="status", patch_type="merge"
            )
        except NotFound:
            return  # the schedule was deleted
