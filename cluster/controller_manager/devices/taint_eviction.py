"""
Delete Pods whose allocated devices have NoExecute taints, immediately or when their tolerationSeconds expire.

`seconds_left` is pure. Source: kube-controller-manager, pkg/controller/devicetainteviction.
"""

import datetime
from collections.abc import Callable, Sequence

from cluster.api import resources
from cluster.client.controller import Controller, Requeue
from cluster.clock import utc_now
from cluster.controller_manager.context import Context, enqueue_all
from cluster.controller_manager.devices.resource_claim import RESOURCE_CLAIMS, claims_of
from cluster.controller_manager.ownership import is_being_deleted
from cluster.controller_manager.pod_disruption import delete_as_disrupted
from cluster.controller_manager.pods import LONGEST_SECONDS
from cluster.machinery.objects import Key, Object, key_of
from cluster.machinery.timestamps import parse_time
from cluster.machinery.tolerations import tolerates

RESOURCE_SLICES = resources.named("resourceslices.resource.k8s.io")
_BY_POOL = "by-device-pool"
_EVENT_REASON = "DeviceTaintManagerEviction"


def seconds_left(claim: Object, slices_of: Callable[[str], Sequence[Object]], now: datetime.datetime) -> float | None:
    """Return the seconds until the claim's Pods are evicted, or None for never. `slices_of` finds a pool's slices."""
    waits = []
    for result in _results(claim):
        tolerations = [t for t in result.get("tolerations") or () if t.get("effect") == "NoExecute"]
        for taint in _evicting_taints(slices_of(_pool_of_result(result)), result["device"]):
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


def _generation(resource_slice: Object) -> int:
    return int(resource_slice["spec"]["pool"].get("generation") or 0)


def _results(claim: Object) -> Sequence[Object]:
    allocation = (claim.get("status") or {}).get("allocation") or {}
    return (allocation.get("devices") or {}).get("results") or ()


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
        self._claims.add_index(_BY_POOL, lambda claim: sorted(set(map(_pool_of_result, _results(claim)))))
        self._slices = context.informers.of(RESOURCE_SLICES)
        self._slices.add_index(_BY_POOL, lambda resource_slice: [_pool_of_slice(resource_slice)])
        self._waiting: set[Key] = set()
        """The claims whose tolerations have not expired yet."""
        self.controller = Controller("device-taint-eviction", self.reconcile, workers=8)
        enqueue_all(self.controller, self._claims)
        self._slices.add_handler(self._slice_changed, lambda _, new: self._slice_changed(new), self._slice_changed)
        self._pods.add_handler(self._pod_changed, lambda _, new: self._pod_changed(new))

    async def run(self) -> None:
        await self.controller.run()

    def _slice_changed(self, resource_slice: Object) -> None:
        for claim in self._claims.by_index(_BY_POOL, _pool_of_slice(resource_slice)):
            self.controller.enqueue(claim)

    def _pod_changed(self, pod: Object) -> None:
        if pod["spec"].get("resourceClaims") and pod["spec"].get("nodeName"):
            for _, name in claims_of(pod):
                if name:
                    self.controller.queue.add(Key(key_of(pod).namespace, name))

    async def reconcile(self, key: Key) -> Requeue | None:
        claim, was_waiting = self._claims.get(key), key in self._waiting
        self._waiting.discard(key)
        if claim is None:
            return None
        now = utc_now()
        left = seconds_left(claim, lambda pool: self._slices.by_index(_BY_POOL, pool), now)
        if left:
            self._waiting.add(key)
            return Requeue(left)
        for pod in self._consumers(claim):
            if left is not None:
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
