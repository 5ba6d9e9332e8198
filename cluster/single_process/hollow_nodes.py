"""
Simulated Nodes: they are Ready, and Pods bound to them are reported as Running until deleted.

No containers are started. Intended for tests of scheduling, controllers and operators.
"""

import asyncio
import datetime as dt
import logging

from cluster.api import resources
from cluster.client.controller import Controller
from cluster.client.informer import Informer
from cluster.client.rest import ApiClient
from cluster.machinery.objects import Key, Object, copy_object, key_of
from cluster.machinery.status_errors import AlreadyExists, ApiError, NotFound
from cluster.machinery.timestamps import format_micro_time, format_time

log = logging.getLogger(__name__)

RENEW_SECONDS = 10.0
"""The kubelet's Lease renewal interval."""
LEASE_SECONDS = 40
LEASES_NAMESPACE = "kube-node-lease"
_CAPACITY = {"cpu": "32", "memory": "256Gi", "pods": "110", "ephemeral-storage": "1Ti"}


class HollowNodes:
    """The simulated Nodes node-1, node-2, … Call `register` once, then start `run` in a task."""

    def __init__(self, client: ApiClient, number: int) -> None:
        self._client = client
        self._names = [f"node-{index + 1}" for index in range(number)]
        self._pods = Informer(client, resources.PODS)
        self._controller = Controller("hollow-nodes", self._reconcile)
        self._pods.add_handler(self._controller.enqueue, lambda _, new: self._controller.enqueue(new))

    async def register(self) -> None:
        """Create the Nodes and mark them Ready. Raises ApiError."""
        for name in self._names:
            await self._register(name)

    async def run(self) -> None:
        """Renew the Leases and update Pod statuses until cancelled."""
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(self._pods.run(), name="hollow pods")
            tasks.create_task(self._controller.run(), name="hollow kubelets")
            tasks.create_task(self._renew_leases(), name="hollow leases")

    async def _register(self, name: str) -> None:
        try:
            await self._client.create(resources.NODES, node(name))
        except AlreadyExists:
            log.debug("node %s already exists", name)
        await self._client.patch(
            resources.NODES, name, {"status": node_status(name, dt.datetime.now(dt.UTC))}, subresource="status"
        )

    async def _renew_leases(self) -> None:
        while True:
            for name in self._names:
                try:
                    await self._renew(name)
                except ApiError as error:
                    log.warning("cannot renew the Lease of node %s: %s", name, error)
            await asyncio.sleep(RENEW_SECONDS)

    async def _renew(self, name: str) -> None:
        spec: Object = {
            "holderIdentity": name,
            "leaseDurationSeconds": LEASE_SECONDS,
            "renewTime": format_micro_time(dt.datetime.now(dt.UTC)),
        }
        try:
            await self._client.patch(resources.LEASES, name, {"spec": spec}, namespace=LEASES_NAMESPACE)
        except NotFound:
            metadata = {"name": name, "namespace": LEASES_NAMESPACE}
            lease = {"apiVersion": "coordination.k8s.io/v1", "kind": "Lease", "metadata": metadata, "spec": spec}
            await self._client.create(resources.LEASES, lease)

    async def _reconcile(self, key: Key) -> None:
        pod = self._pods.get(key)
        if pod is None or pod["spec"].get("nodeName") not in self._names:
            return
        namespace, name = key_of(pod)
        try:
            if "deletionTimestamp" in pod["metadata"]:
                options = {"gracePeriodSeconds": 0, "preconditions": {"uid": pod["metadata"]["uid"]}}
                await self._client.delete(resources.PODS, name, namespace=namespace, options=options)
            elif (pod.get("status") or {}).get("phase", "Pending") == "Pending":
                running = copy_object(pod)
                running["status"] = {**(pod.get("status") or {}), **running_status(pod, dt.datetime.now(dt.UTC))}
                await self._client.update(resources.PODS, running, subresource="status")
        except NotFound:
            log.debug("pod %s/%s is already deleted", namespace, name)


def node(name: str) -> Object:
    labels = {"kubernetes.io/hostname": name, "kubernetes.io/os": "linux", "kubernetes.io/arch": "amd64"}
    return {"apiVersion": "v1", "kind": "Node", "metadata": {"name": name, "labels": labels}}


def node_status(name: str, now: dt.datetime) -> Object:
    moment = format_time(now)
    times = {"lastHeartbeatTime": moment, "lastTransitionTime": moment}
    healthy = [
        {"type": kind, "status": "False", "reason": "HollowNode", "message": "this node is simulated", **times}
        for kind in ("MemoryPressure", "DiskPressure", "PIDPressure")
    ]
    ready = {"type": "Ready", "status": "True", "reason": "HollowNode", "message": "this node is simulated", **times}
    return {
        "capacity": _CAPACITY,
        "allocatable": _CAPACITY,
        "conditions": [*healthy, ready],
        "addresses": [{"type": "Hostname", "address": name}],
    }


def running_status(pod: Object, now: dt.datetime) -> Object:
    """Return the status that a kubelet would report for a Pod whose containers have all started."""
    moment = format_time(now)
    conditions = [
        {"type": kind, "status": "True", "lastTransitionTime": moment}
        for kind in ("PodScheduled", "Initialized", "ContainersReady", "Ready")
    ]
    containers = [
        {
            "name": container["name"],
            "image": container.get("image", ""),
            "imageID": container.get("image", ""),
            "ready": True,
            "started": True,
            "restartCount": 0,
            "state": {"running": {"startedAt": moment}},
        }
        for container in pod["spec"]["containers"]
    ]
    return {"phase": "Running", "startTime": moment, "conditions": conditions, "containerStatuses": containers}
