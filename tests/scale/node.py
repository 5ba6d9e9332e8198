"""
A simulated node with its own certificate and connections.

It uses the kubelet's client, informer, intervals, tokens, Events and status code, so it retries and relists as a
kubelet does.
"""

import asyncio
import datetime as dt
import ipaddress
import logging
import random
import time
from collections.abc import Awaitable, Callable, Sequence

from cluster.api import resources
from cluster.api.resources import NODE_LEASE_NAMESPACE
from cluster.client.events import EventRecorder
from cluster.client.informer import Informer
from cluster.client.rest import ApiClient
from cluster.kubelet.pods.accessors import all_containers, uid_of
from cluster.kubelet.pods.api_objects import ApiObjects
from cluster.kubelet.pods.plan import Observation, Waiting
from cluster.kubelet.pods.status import StatusInputs, build_status
from cluster.kubelet.pods.status_manager import RETRY_SECONDS, status_patch
from cluster.machinery.objects import Key, Object, is_being_deleted, key_of
from cluster.machinery.status_errors import ApiError, Conflict, NotFound
from cluster.machinery.timestamps import format_micro_time
from cluster.single_process.hollow import node_objects
from cluster.single_process.hollow.pod_status import simulate
from cluster.single_process.hollow_nodes import LEASE_SECONDS, RENEW_SECONDS
from tests.scale.control_plane import POD_CIDR

log = logging.getLogger(__name__)

ADDRESS = "127.0.0.1"
"""The address of every node. The API server connects to it for resource metrics."""
_STATUS_READS = 30
"""A kubelet reads its Node every 10 seconds, and writes an unchanged status every 5 minutes."""
_IMAGES = [
    {"names": [f"registry.invalid/app-{at}@sha256:{at:064x}", f"registry.invalid/app-{at}:1"], "sizeBytes": 10**8}
    for at in range(20)
]


class SimulatedNode:
    def __init__(
        self, client: ApiClient, name: str, index: int, kubelet_port: int, watches: Sequence[Informer]
    ) -> None:
        """`watches` are the node's informers other than that of the kubelet's Pods."""
        self._client, self._name, self._index, self._kubelet_port = client, name, index, kubelet_port
        self._node: Object = {}
        self._lease: Object | None = None
        self._reads = random.randrange(_STATUS_READS)
        self._started = 0
        self._work: asyncio.Queue[Key] = asyncio.Queue()
        self._pods = Informer(client, resources.PODS, field_selector=f"spec.nodeName={name}", keep=_until_started)
        self._pods.add_handler(lambda pod: self._work.put_nowait(key_of(pod)), self._changed)
        self._informers = (self._pods, *watches)
        self._objects, self._events = ApiObjects(client), EventRecorder(client, "kubelet", host=name)
        self.renewed_at = 0.0
        """The monotonic time of the last successful heartbeat."""

    @property
    def is_watching(self) -> bool:
        return all(informer.is_watching for informer in self._informers)

    async def register(self) -> None:
        """Create the Node. Raises ApiError."""
        node = node_objects.node(self._name, None) | {"status": self._status()}
        node["metadata"]["labels"]["topology.kubernetes.io/zone"] = f"zone-{self._index % 3}"
        self._node = await self._client.create(resources.NODES, node)

    async def run(self) -> None:
        async with asyncio.TaskGroup() as tasks:
            for informer in self._informers:
                tasks.create_task(informer.run())
            tasks.create_task(self._events.run())
            tasks.create_task(self._repeat(self._renew_lease))
            tasks.create_task(self._repeat(self._report_status))
            tasks.create_task(self._run_pods())

    async def _repeat(self, step: Callable[[], Awaitable[None]]) -> None:
        await asyncio.sleep(random.uniform(0, RENEW_SECONDS))
        while True:
            try:
                await step()
            except ApiError as error:
                log.warning("%s: %s", self._name, error)
            await asyncio.sleep(RENEW_SECONDS)

    async def _renew_lease(self) -> None:
        now = format_micro_time(dt.datetime.now(dt.UTC))
        spec = {"holderIdentity": self._name, "leaseDurationSeconds": LEASE_SECONDS, "renewTime": now}
        lease, self._lease = self._lease, None
        try:
            lease = lease or await self._client.get(resources.LEASES, self._name, namespace=NODE_LEASE_NAMESPACE)
        except NotFound:
            owner = {"apiVersion": "v1", "kind": "Node", "name": self._name, "uid": self._node["metadata"]["uid"]}
            metadata = {"name": self._name, "namespace": NODE_LEASE_NAMESPACE, "ownerReferences": [owner]}
            lease = {"apiVersion": "coordination.k8s.io/v1", "kind": "Lease", "metadata": metadata, "spec": spec}
            self._lease = await self._client.create(resources.LEASES, lease)
        else:
            self._lease = await self._client.update(resources.LEASES, lease | {"spec": spec})
        self.renewed_at = time.monotonic()

    async def _report_status(self) -> None:
        await self._client.request("GET", resources.NODES.path("", self._name))
        self._reads += 1
        if self._reads >= _STATUS_READS:
            patch = {"status": self._status()}
            await self._client.patch(resources.NODES, self._name, patch, patch_type="strategic", subresource="status")
            self._reads = 0

    def _status(self) -> Object:
        status = node_objects.node_status(self._name, self._index, self._kubelet_port, dt.datetime.now(dt.UTC))
        return status | {"addresses": [{"type": "InternalIP", "address": ADDRESS}], "images": _IMAGES}

    def _changed(self, old: Object, new: Object) -> None:
        if is_being_deleted(new) and not is_being_deleted(old):
            self._work.put_nowait(key_of(new))

    async def _run_pods(self) -> None:
        while True:
            key = await self._work.get()
            try:
                if (pod := self._pods.get(key)) is not None:
                    await (self._delete(pod) if is_being_deleted(pod) else self._start(pod))
            except (NotFound, Conflict):
                log.debug("%s: pod %s is already deleted", self._name, key)
            except ApiError as error:
                log.warning("%s: %s", self._name, error)
                await asyncio.sleep(RETRY_SECONDS)
                self._work.put_nowait(key)

    async def _start(self, pod: Object) -> None:
        """Report the Pod as ContainerCreating, then as Running and Ready."""
        if "spec" not in pod:
            return  # an earlier write succeeded, but its response was lost
        waiting = {container.name: Waiting("ContainerCreating", "") for container in all_containers(pod)}
        inputs = StatusInputs(dt.datetime.now(dt.UTC), (ADDRESS,), waiting=waiting)
        pod = await self._write_status(pod, build_status(pod, Observation(), inputs))
        await self._objects.snapshot(pod)
        await self._objects.token(pod, {})
        self._objects.forget(uid_of(pod))
        for reason in ("Pulled", "Created", "Started"):
            self._record(pod, reason)
        self._started += 1
        address = ipaddress.ip_network(POD_CIDR)[256 * self._index + 2 + self._started % 250]
        now = time.time()
        await self._write_status(pod, simulate(pod, host_ip=ADDRESS, pod_ip=str(address), started=now, now=now)[0])

    def _record(self, pod: Object, reason: str) -> None:
        subject = {"kind": "Pod", "apiVersion": "v1", "metadata": pod["metadata"]}
        self._events.record(subject, "Normal", reason, f"{reason} container web", field_path="spec.containers{web}")

    async def _write_status(self, pod: Object, status: Object) -> Object:
        namespace, name = key_of(pod)
        patch = status_patch(pod, status)
        return await self._client.patch(
            resources.PODS, name, patch, namespace=namespace, patch_type="strategic", subresource="status"
        )

    async def _delete(self, pod: Object) -> None:
        namespace, name = key_of(pod)
        self._record(pod, "Killing")
        options = {"gracePeriodSeconds": 0, "preconditions": {"uid": uid_of(pod)}}
        await self._client.delete(resources.PODS, name, namespace=namespace, options=options)


def _until_started(pod: Object) -> Object:
    """Keep only the identity of a running Pod."""
    if pod["status"].get("phase") != "Running":
        return pod
    kept = ("namespace", "name", "uid", "resourceVersion", "deletionTimestamp")
    return {"metadata": {name: value for name, value in pod["metadata"].items() if name in kept}}
