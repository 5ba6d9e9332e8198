"""
The Endpoints controller: lists the Pods that a Service selects, for clients of the legacy API.

`plan_subsets` is pure. Source: kube-controller-manager, pkg/controller/endpoint.
"""

from collections.abc import Sequence

from cluster.api import resources
from cluster.client.controller import Controller, is_being_emptied
from cluster.clock import utc_now
from cluster.controller_manager.context import Context, enqueue_all
from cluster.controller_manager.endpoints.endpoint_slice import HEADLESS, TRIGGER_TIME, watch_pods_of_services
from cluster.controller_manager.endpoints.service_endpoints import (
    Backend,
    backends_of,
    by_ports,
    families_of,
    is_headless,
    is_managed,
    repacked,
    selected_pods,
)
from cluster.controller_manager.workloads.template_hash import without_empty
from cluster.machinery.objects import Key, Object, copy_object, key_of
from cluster.machinery.status_errors import AlreadyExists, ApiError, NotFound
from cluster.machinery.timestamps import format_time

MANAGED_BY = "endpoints.kubernetes.io/managed-by"
MANAGER = "endpoint-controller"
MAX_ADDRESSES = 1000
OVER_CAPACITY = "endpoints.kubernetes.io/over-capacity"
"""Annotation that marks truncated Endpoints. The EndpointSlices list all addresses."""


def _address(backend: Backend) -> Object:
    address: Object = {"ip": backend.address, "targetRef": backend.target_ref}
    if backend.hostname:
        address["hostname"] = backend.hostname
    if backend.node_name:
        address["nodeName"] = backend.node_name
    return address


def plan_subsets(backends: Sequence[Backend]) -> list[Object]:
    """Return canonical subsets: grouped by ports, sorted, and limited to 1000 addresses."""
    counted = [b for b in backends if b.ready or not b.terminating]
    kept = sorted(counted, key=lambda b: not b.ready)[:MAX_ADDRESSES]
    subsets = repacked(
        [
            {
                "addresses": [_address(b) for b in members if b.ready],
                "notReadyAddresses": [_address(b) for b in members if not b.ready],
                "ports": [_without_blanks(port.as_object()) for port in sorted(ports, key=lambda port: port.name)],
            }
            for ports, members in by_ports(sorted(kept, key=lambda b: (b.address, b.uid))).items()
        ]
    )
    return [_without_blanks(subset) for subset in subsets]


def _without_blanks(obj: Object) -> Object:
    return {name: value for name, value in obj.items() if value}


class EndpointsController:
    def __init__(self, context: Context) -> None:
        self._client = context.client
        self._services = context.informers.of(resources.SERVICES)
        self._pods = context.informers.of(resources.PODS)
        self._endpoints = context.informers.of(resources.ENDPOINTS)
        self.controller = Controller("endpoint", self.reconcile, workers=5)
        enqueue_all(self.controller, self._services)
        watch_pods_of_services(context, self.controller)
        self._endpoints.add_handler(on_delete=self.controller.enqueue)

    async def run(self) -> None:
        await self.controller.run()

    async def reconcile(self, key: Key) -> None:
        service = self._services.get(key)
        current = self._endpoints.get(key)
        if service is None:
            if current is not None:
                try:
                    await self._client.delete(resources.ENDPOINTS, key.name, namespace=key.namespace)
                except NotFound:
                    return
            return
        if not is_managed(service):
            return
        pods = selected_pods(service, self._pods.list(key.namespace))
        backends = backends_of(service, pods, families_of(service)[0], {})
        if service["spec"].get("ports"):  # a Pod that has none of the named ports serves nothing
            backends = [backend for backend in backends if backend.ports]
        wanted = self._desired_endpoints(service, plan_subsets(backends), current)
        if sum(backend.ready or not backend.terminating for backend in backends) > MAX_ADDRESSES:
            wanted["metadata"].setdefault("annotations", {})[OVER_CAPACITY] = "truncated"
        else:
            (wanted["metadata"].get("annotations") or {}).pop(OVER_CAPACITY, None)
        if current is not None and without_empty(wanted) == without_empty(current):
            return
        annotations = wanted["metadata"].setdefault("annotations", {})
        annotations[TRIGGER_TIME] = format_time(utc_now())
        try:
            if current is None:
                await self._client.create(resources.ENDPOINTS, wanted)
            else:
                await self._client.update(resources.ENDPOINTS, wanted)
        except AlreadyExists:
            return  # just created; the watch will deliver it
        except ApiError as error:
            if not is_being_emptied(error):
                raise

    def _desired_endpoints(self, service: Object, subsets: list[Object], current: Object | None) -> Object:
        namespace, name = key_of(service)
        labels = {k: v for k, v in (service["metadata"].get("labels") or {}).items() if k != HEADLESS}
        labels[MANAGED_BY] = MANAGER
        if is_headless(service):
            labels[HEADLESS] = ""
        wanted: Object = (
            copy_object(current)
            if current is not None
            else {"apiVersion": "v1", "kind": "Endpoints", "metadata": {"namespace": namespace, "name": name}}
        )
        wanted["metadata"]["labels"] = labels
        wanted["subsets"] = subsets
        if not subsets:
            del wanted["subsets"]
        return wanted
