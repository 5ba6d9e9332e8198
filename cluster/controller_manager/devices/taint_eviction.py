"""
Delete Pods whose allocated devices have NoExecute taints, immediately or when their tolerationSeconds expire.

Taints come from ResourceSlices and DeviceTaintRules. `seconds_left` is pure.
Source: kube-controller-manager, pkg/controller/devicetainteviction.
"""

import asyncio
import contextlib
import datetime
from collections.abc import Callable, Sequence
from functools import partial

from cluster.api import resources
from cluster.api.device_claims import allocation_results, rule_selects
from cluster.api.versions import Gate, enabled
from cluster.client.controller import Controller, Requeue
from cluster.clock import utc_now
from cluster.controller_manager.conditions import with_condition
from cluster.controller_manager.context import Context, enqueue_all
from cluster.controller_manager.devices.resource_claim import RESOURCE_CLAIMS, claim_keys
from cluster.controller_manager.pod_disruption import delete_as_disrupted
from cluster.controller_manager.pods import LONGEST_SECONDS, condition
from cluster.machinery.objects import Key, Object, is_being_deleted, key_of
from cluster.machinery.status_errors import NotFound
from cluster.machinery.timestamps import parse_time
from cluster.machinery.tolerations import tolerates

RESOURCE_SLICES = resources.named("resourceslices.resource.k8s.io")
_BY_POOL = "by-device-pool"
_EVENT_REASON = "DeviceTaintManagerEviction"
_RULE_CONDITION = "EvictionInProgress"
_STATUS_DELAY = 1.0
"""Seconds for which changes are collected before the status of a rule is computed."""


def seconds_left(
    claim: Object, taints_of: Callable[[Object], Sequence[Object]], now: datetime.datetime
) -> float | None:
    """Return the seconds until the claim's Pods are evicted, or None for never. `taints_of` lists NoExecute taints."""
    waits = []
    for result in allocation_results(claim):
        tolerations = [t for t in result.get("tolerations") or () if t.get("effect") == "NoExecute"]
        for taint in taints_of(result):
            limits = [t.get("tolerationSeconds") for t in tolerations if tolerates(t, taint)]
            if None not in limits:
                tolerated = min(max(min(limits, default=0), 0), LONGEST_SECONDS)
                waits.append(max(tolerated - (now - parse_time(taint["timeAdded"])).total_seconds(), 0.0))
    return min(waits, default=None)


def _evicting_taints(slices: Sequence[Object], device_name: str) -> list[Object]:
    """Return a device's NoExecute taints, according to the latest generation of its pool."""
    latest = max((_generation(resource_slice) for resource_slice in slices), default=0)
    return [
        taint
        for resource_slice in slices
        if _generation(resource_slice) == latest
        for device in resource_slice["spec"].get("devices") or ()
        if device["name"] == device_name
        for taint in device.get("taints") or ()
        if taint["effect"] == "NoExecute"
    ]


def _rule_taints(rules: Sequence[Object], result: Object) -> list[Object]:
    """Return the taints that rules add to an allocated device, as if their effect were NoExecute."""
    return [
        {"timeAdded": rule["metadata"]["creationTimestamp"], **rule["spec"]["taint"], "effect": "NoExecute"}
        for rule in rules
        if rule_selects(rule, result["driver"], result["pool"], result["device"])
    ]


def _evicts(rule: Object) -> bool:
    return bool(rule["spec"]["taint"]["effect"] == "NoExecute")


def _rule_condition(rule: Object, pods: set[Key], has_evicted: bool) -> Object:
    """Return a rule's condition. `pods` are the Pods that do not tolerate its taint forever."""
    count = f"{len(pods)} pod(s) in {len({key.namespace for key in pods})} namespace(s)"
    if not _evicts(rule):
        status, reason, message = "False", "NoEffect", f"{count} would be evicted if the effect was NoExecute."
    elif pods:
        status, reason, message = "True", "PodsPendingEviction", f"{count} need to be evicted."
    elif has_evicted or (condition(rule, _RULE_CONDITION) or {}).get("reason") == "Completed":
        status, reason, message = "False", "Completed", "All affected pods were evicted."
    else:
        status, reason, message = "False", "NotStarted", "No pods need to be evicted."
    observed = {"observedGeneration": rule["metadata"]["generation"]} if rule["metadata"].get("generation") else {}
    return {"type": _RULE_CONDITION, "status": status, "reason": reason, "message": message, **observed}


def _generation(resource_slice: Object) -> int:
    return int(resource_slice["spec"]["pool"].get("generation") or 0)


def _pool_of_result(result: Object) -> str:
    return f"{result['driver']}/{result['pool']}"


def _pool_of_slice(resource_slice: Object) -> str:
    return f"{resource_slice['spec']['driver']}/{resource_slice['spec']['pool']['name']}"


class DeviceTaintEvictionController:
    def __init__(self, context: Context) -> None:
        self._client = context.client
        self._events = context.events("device-taint-eviction-controller")
        self._pods = context.informers.of(resources.PODS)
        self._claims = context.informers.of(RESOURCE_CLAIMS)
        self._claims.add_index(_BY_POOL, lambda claim: sorted(set(map(_pool_of_result, allocation_results(claim)))))
        self._slices = context.informers.of(RESOURCE_SLICES)
        self._slices.add_index(_BY_POOL, lambda resource_slice: [_pool_of_slice(resource_slice)])
        self._waiting: set[Key] = set()
        """The claims whose tolerations have not expired yet."""
        self.controller = Controller("device-taint-eviction", self.reconcile, workers=8)
        enqueue_all(self.controller, self._claims)
        self._slices.add_handler(self._slice_changed, lambda _, new: self._slice_changed(new), self._slice_changed)
        self._pods.add_handler(self._pod_changed, lambda _, new: self._pod_changed(new))
        self._rules: Callable[[], Sequence[Object]] = tuple
        self._evicted_by: set[str] = set()
        """The UIDs of the rules that have evicted a Pod."""
        self._statuses = Controller("device-taint-rule-status", self._report_rule, workers=1)
        if enabled(Gate.DRA_DEVICE_TAINT_RULES):
            rules = context.informers.of(resources.DEVICE_TAINT_RULES)
            rules.add_handler(self._rule_changed, self._rule_updated, self._rule_changed)
            self._rules = rules.list

    async def run(self) -> None:
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(self.controller.run())
            tasks.create_task(self._statuses.run())

    def _rule_updated(self, old: Object, new: Object) -> None:
        if old["spec"] != new["spec"]:
            self._rule_changed(new)

    def _rule_changed(self, rule: Object) -> None:
        self._evicted_by.discard(rule["metadata"]["uid"])
        self._statuses.enqueue(rule)
        for claim in self._claims.list():
            self.controller.enqueue(claim)

    def _taints_of(self, result: Object) -> list[Object]:
        published = _evicting_taints(self._slices.by_index(_BY_POOL, _pool_of_result(result)), result["device"])
        return [*published, *_rule_taints(list(filter(_evicts, self._rules())), result)]

    async def _report_rule(self, key: Key) -> None:
        rule, now = next((rule for rule in self._rules() if key_of(rule) == key), None), utc_now()
        if rule is None:
            return
        taints_of = partial(_rule_taints, [rule])
        affected = [claim for claim in self._claims.list() if seconds_left(claim, taints_of, now) is not None]
        pods = {key_of(pod) for claim in affected for pod in self._consumers(claim)}
        changed = with_condition(rule, _rule_condition(rule, pods, rule["metadata"]["uid"] in self._evicted_by), now)
        if changed != rule:
            with contextlib.suppress(NotFound):
                await self._client.update(resources.DEVICE_TAINT_RULES, changed, subresource="status")

    def _slice_changed(self, resource_slice: Object) -> None:
        for claim in self._claims.by_index(_BY_POOL, _pool_of_slice(resource_slice)):
            self.controller.enqueue(claim)

    def _pod_changed(self, pod: Object) -> None:
        if pod["spec"].get("nodeName"):
            for key in claim_keys(pod):
                self.controller.queue.add(key)

    async def reconcile(self, key: Key) -> Requeue | None:
        claim, was_waiting = self._claims.get(key), key in self._waiting
        self._waiting.discard(key)
        for rule in self._rules():
            self._statuses.queue.add_after(key_of(rule), _STATUS_DELAY)
        if claim is None:
            return None
        now = utc_now()
        left = seconds_left(claim, self._taints_of, now)
        if left:
            self._waiting.add(key)
            return Requeue(left)
        for pod in self._consumers(claim):
            if left is not None:
                due = (rule for rule in self._rules() if seconds_left(claim, partial(_rule_taints, [rule]), now) == 0)
                self._evicted_by.update(rule["metadata"]["uid"] for rule in due)
                self._events.record(pod, "Normal", _EVENT_REASON, "Marking for deletion")
                message = "Device Taint manager: deleting due to NoExecute taint"
                await delete_as_disrupted(self._client, pod, "DeletionByDeviceTaintManager", message)
            elif was_waiting:
                self._events.record(pod, "Normal", _EVENT_REASON, "Cancelling deletion")
        return None

    def _consumers(self, claim: Object) -> list[Object]:
        """Return the bound Pods for which the claim is reserved, except those that are being deleted."""
        return [
            pod
            for consumer in (claim.get("status") or {}).get("reservedFor") or ()
            if (pod := self._pods.get(Key(key_of(claim).namespace, consumer["name"]))) is not None
            and pod["metadata"]["uid"] == consumer["uid"]
            and pod["spec"].get("nodeName")
            and not is_being_deleted(pod)
        ]
