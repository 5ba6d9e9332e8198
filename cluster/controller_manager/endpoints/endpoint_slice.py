"""
The EndpointSlice controller: lists the Pods that a Service selects in slices of at most 100 endpoints.

`plan_slices` is pure and changes as few slices as possible, because every change is sent to every node.
Source: kube-controller-manager, pkg/controller/endpointslice; k8s.io/endpointslice/reconciler.go.
"""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, replace
from types import MappingProxyType

from cluster.api import resources
from cluster.client.controller import Controller, Requeue, is_being_emptied
from cluster.client.written_versions import WrittenVersions
from cluster.clock import utc_now
from cluster.controller_manager.context import CATCH_UP, Context, enqueue_all
from cluster.controller_manager.endpoints.service_endpoints import (
    Backend,
    ResolvedPort,
    backends_of,
    by_ports,
    families_of,
    is_headless,
    is_managed,
    selected_pods,
)
from cluster.controller_manager.endpoints.topology_hints import (
    NoFairHints,
    Shares,
    allocate_zones,
    distribution_hints,
    is_automatic,
    shares_of,
)
from cluster.machinery.objects import Key, Object, copy_object, is_being_deleted, is_ready, key_of
from cluster.machinery.status_errors import ApiError, NotFound
from cluster.machinery.timestamps import format_time

SERVICE_NAME = "kubernetes.io/service-name"
MANAGED_BY = "endpointslice.kubernetes.io/managed-by"
MANAGER = "endpointslice-controller.k8s.io"
HEADLESS = "service.kubernetes.io/headless"
TRIGGER_TIME = "endpoints.kubernetes.io/last-change-trigger-time"
MAX_ENDPOINTS = 100


@dataclass(frozen=True, slots=True)
class SlicePlan:
    create: tuple[Object, ...] = ()
    update: tuple[Object, ...] = ()
    delete: tuple[Object, ...] = ()


def endpoint_of(service: Object, backend: Backend, zones: Mapping[str, str]) -> Object:
    endpoint: Object = {
        "addresses": [backend.address],
        "conditions": {
            "ready": backend.ready,
            "serving": backend.serving,
            "terminating": backend.terminating,
        },
        "targetRef": backend.target_ref,
    }
    if backend.hostname:
        endpoint["hostname"] = backend.hostname
    if backend.node_name:
        endpoint["nodeName"] = backend.node_name
    if backend.zone:
        endpoint["zone"] = backend.zone
    if backend.address in zones:
        endpoint["hints"] = {"forZones": [{"name": zones[backend.address]}]}
    elif not is_automatic(service) and (hints := distribution_hints(service, backend)):
        endpoint["hints"] = hints
    return endpoint


def labels_of(service: Object) -> dict[str, str]:
    """Return a slice's labels: the Service's labels, the controller's, and `headless` if applicable."""
    labels = {
        key: value
        for key, value in (service["metadata"].get("labels") or {}).items()
        if key not in (SERVICE_NAME, MANAGED_BY, HEADLESS)
    }
    labels |= {SERVICE_NAME: service["metadata"]["name"], MANAGED_BY: MANAGER}
    if is_headless(service):
        labels[HEADLESS] = ""
    return labels


def _identity(endpoint: Object) -> tuple[str, str]:
    return endpoint["addresses"][0], (endpoint.get("targetRef") or {}).get("uid") or ""


def _ports_key(ports: Sequence[Object]) -> tuple[ResolvedPort, ...]:
    return tuple(
        ResolvedPort(p.get("name") or "", p.get("protocol") or "TCP", p.get("port"), p.get("appProtocol") or "")
        for p in ports
    )


def plan_slices(
    service: Object,
    backends: Sequence[Backend],
    existing: Sequence[Object],
    family: str,
    zones: Mapping[str, str] = MappingProxyType({}),
) -> SlicePlan:
    """
    Return the slices of one IP family to create, update and delete.

    Args:
        zones: The zone hint for each address, when topology-aware routing is enabled.
    """
    groups = by_ports(backends)
    if not groups:
        groups = {(): []}  # a placeholder slice shows that the Service has no endpoints
    left = {_slice_key(s): s for s in existing}
    create: list[Object] = []
    update: list[Object] = []
    for ports, members in groups.items():
        same = [s for s in existing if _slice_key(s) in left and _ports_key(s.get("ports") or ()) == ports]
        for obj in same:
            del left[_slice_key(obj)]
        created, changed, emptied = _distribute(service, ports, members, same, family, zones)
        create += created
        update += changed
        left |= {_slice_key(s): s for s in emptied}
    reusable = list(left.values())
    for position, made_slice in enumerate(create):  # on a port change, reuse a slice rather than replace it
        if not reusable:
            return SlicePlan(tuple(create[position:]), tuple(update), ())
        update.append(_updated_slice(reusable.pop(), made_slice))
    return SlicePlan((), tuple(update), tuple(reusable))


def _slice_key(obj: Object) -> str:
    return str(obj["metadata"]["name"])


def _distribute(
    service: Object,
    ports: tuple[ResolvedPort, ...],
    members: Sequence[Backend],
    same: Sequence[Object],
    family: str,
    zones: Mapping[str, str],
) -> tuple[list[Object], list[Object], list[Object]]:
    """Keep endpoints in their current slices, fill free slots, and create slices for the rest."""
    wanted = {_identity(endpoint): endpoint for endpoint in (endpoint_of(service, member, zones) for member in members)}
    contents: list[tuple[Object, list[Object]]] = []
    for obj in same:
        stay = [wanted.pop(_identity(e)) for e in obj.get("endpoints") or () if _identity(e) in wanted]
        contents.append((obj, stay))
    rest = list(wanted.values())
    for _, stay in sorted(contents, key=lambda entry: len(entry[1]), reverse=True):
        free = MAX_ENDPOINTS - len(stay)
        stay += rest[:free]
        rest = rest[free:]
    labels = labels_of(service)
    update, emptied = [], []
    for obj, stay in contents:
        if not stay and (members or len(contents) > 1):
            emptied.append(obj)
        elif stay != (obj.get("endpoints") or []) or labels != (obj["metadata"].get("labels") or {}):
            update.append(_with(obj, labels, stay))
    chunks = [rest[start : start + MAX_ENDPOINTS] for start in range(0, len(rest), MAX_ENDPOINTS)]
    if not chunks and not contents:
        chunks = [[]]
    return [_new_slice(service, labels, ports, chunk, family) for chunk in chunks], update, emptied


def _with(obj: Object, labels: Mapping[str, str], endpoints: list[Object]) -> Object:
    changed = copy_object(obj)
    changed["metadata"]["labels"] = dict(labels)
    changed["endpoints"] = endpoints
    return changed


def _updated_slice(old: Object, desired: Object) -> Object:
    changed = _with(old, desired["metadata"]["labels"], desired["endpoints"])
    changed["ports"] = desired["ports"]
    return changed


def _new_slice(
    service: Object, labels: Mapping[str, str], ports: tuple[ResolvedPort, ...], endpoints: list[Object], family: str
) -> Object:
    namespace, name = key_of(service)
    return {
        "apiVersion": "discovery.k8s.io/v1",
        "kind": "EndpointSlice",
        "metadata": {
            "namespace": namespace,
            "generateName": f"{name}-",
            "labels": dict(labels),
            "ownerReferences": [
                {
                    "apiVersion": "v1",
                    "kind": "Service",
                    "name": name,
                    "uid": service["metadata"]["uid"],
                    "controller": True,
                    "blockOwnerDeletion": True,
                }
            ],
        },
        "addressType": family,
        "endpoints": endpoints,
        "ports": [port.as_object() for port in ports],
    }


class EndpointSliceController:
    def __init__(self, context: Context) -> None:
        self._client = context.client
        self._services = context.informers.of(resources.SERVICES)
        self._pods = context.informers.of(resources.PODS)
        self._nodes = context.informers.of(resources.NODES)
        self._slices = context.informers.of(resources.ENDPOINT_SLICES)
        self._slices.add_index("by-service", service_of_slice)
        self._events = context.events("endpoint-slice-controller")
        self._written = WrittenVersions()
        self._hint_messages: dict[tuple[Key, str], str] = {}
        """The last topology hint Event message for each Service and IP family."""
        self.controller = Controller("endpoint-slice", self.reconcile, workers=5)
        enqueue_all(self.controller, self._services)
        watch_pods_of_services(context, self.controller)
        self._slices.add_handler(self._enqueue_service, self._slice_updated, self._enqueue_service)
        self._nodes.add_handler(self._node_count_changed, self._node_updated, self._node_count_changed)

    async def run(self) -> None:
        await self.controller.run()

    def _slice_updated(self, old: Object, new: Object) -> None:
        if old["metadata"].get("labels") != new["metadata"].get("labels"):
            self._enqueue_service(old)  # the slice may have been relabelled away from its Service
        self._enqueue_service(new)

    def _node_updated(self, old: Object, new: Object) -> None:
        moved = zones_of([old]) != zones_of([new])
        if moved or _capacity(old) != _capacity(new):
            self._enqueue_services(lambda service: moved or is_automatic(service))

    def _node_count_changed(self, _: Object) -> None:
        self._enqueue_services(is_automatic)

    def _enqueue_services(self, concerned: Callable[[Object], bool]) -> None:
        for service in self._services.list():
            if concerned(service):
                self.controller.enqueue(service)

    def _enqueue_service(self, obj: Object) -> None:
        labels = obj["metadata"].get("labels") or {}
        if labels.get(MANAGED_BY) == MANAGER and labels.get(SERVICE_NAME):
            self.controller.queue.add(Key(key_of(obj).namespace, labels[SERVICE_NAME]))

    async def reconcile(self, key: Key) -> Requeue | None:
        if not self._written.seen(key):
            return Requeue(CATCH_UP)
        existing = [
            s
            for s in self._slices.by_index("by-service", str(key))
            if (s["metadata"].get("labels") or {}).get(MANAGED_BY) == MANAGER
        ]
        service = self._services.get(key)
        if service is None:
            for family in ("IPv4", "IPv6"):
                self._hint_messages.pop((key, family), None)
            for obj in existing:
                await self._delete(key, obj)
            return None
        if not is_managed(service):
            return None
        families = families_of(service)
        pods = selected_pods(service, self._pods.list(key.namespace))
        nodes = (self._nodes.get(Key("", pod["spec"].get("nodeName") or "")) for pod in pods)
        zones = zones_of([node for node in nodes if node is not None])
        shares = shares_of(self._nodes.list()) if is_automatic(service) else None
        for family in families:
            own = [s for s in existing if s.get("addressType") == family]
            backends = backends_of(service, pods, family, zones)
            hints = self._zone_hints(service, backends, own, family, shares)
            plan = plan_slices(service, backends, own, family, hints)
            # A Service serves until its finalizers are removed, but a foreground deletion must be able to finish.
            await self._apply(key, replace(plan, create=()) if is_being_deleted(service) else plan)
        for obj in existing:
            if obj.get("addressType") not in families:
                await self._delete(key, obj)
        return None

    def _zone_hints(
        self,
        service: Object,
        backends: Sequence[Backend],
        existing: Sequence[Object],
        family: str,
        shares: Shares | None,
    ) -> dict[str, str]:
        """Return the zone hint for each address. `shares` is None if topology-aware routing is disabled."""
        zone_by_address: dict[str, str] = {}
        kind, reason, message = "Warning", "TopologyAwareHintsDisabled", "Topology Aware Hints has been disabled"
        if shares is not None:
            current = {
                endpoint["addresses"][0]: hints["forZones"][0]["name"]
                for obj in existing
                for endpoint in obj.get("endpoints") or ()
                if (hints := endpoint.get("hints") or {}).get("forZones")
            }
            try:
                zone_by_address = allocate_zones(backends, shares, current)
                kind, reason, message = "Normal", "TopologyAwareHintsEnabled", "Topology Aware Hints has been enabled"
            except NoFairHints as error:
                message = str(error)
        location = key_of(service), family
        before = self._hint_messages.pop(location, None)
        if shares is not None:
            self._hint_messages[location] = message
        if before != message and (shares is not None or before is not None):
            self._events.record(service, kind, reason, f"{message}, addressType: {family}")
        return zone_by_address

    async def _apply(self, key: Key, plan: SlicePlan) -> None:
        stamp = format_time(utc_now())
        for obj in (*plan.create, *plan.update):
            obj["metadata"].setdefault("annotations", {})[TRIGGER_TIME] = stamp
        for obj in plan.create:
            try:
                created = await self._client.create(resources.ENDPOINT_SLICES, obj)
            except ApiError as error:
                if is_being_emptied(error):
                    return
                raise
            self._written.wrote(key, self._slices, created)
        for obj in plan.update:
            self._written.wrote(key, self._slices, await self._client.update(resources.ENDPOINT_SLICES, obj))
        for obj in plan.delete:
            await self._delete(key, obj)

    async def _delete(self, key: Key, obj: Object) -> None:
        namespace, name = key_of(obj)
        try:
            last = await self._client.delete(resources.ENDPOINT_SLICES, name, namespace=namespace)
        except NotFound:
            return
        self._written.wrote(key, self._slices, last)


def _capacity(node: Object) -> object:
    return is_ready(node), ((node.get("status") or {}).get("allocatable") or {}).get("cpu")


def zones_of(nodes: Sequence[Object]) -> dict[str, str]:
    return {
        n["metadata"]["name"]: zone
        for n in nodes
        if (zone := (n["metadata"].get("labels") or {}).get("topology.kubernetes.io/zone"))
    }


def service_of_slice(obj: Object) -> list[str]:
    name = (obj["metadata"].get("labels") or {}).get(SERVICE_NAME)
    return [str(Key(key_of(obj).namespace, name))] if name else []


def watch_pods_of_services(context: Context, controller: Controller) -> None:
    """Enqueue the Services that select a Pod, before and after any change that affects endpoints."""
    services = context.informers.of(resources.SERVICES)

    def concerned(pod: Object) -> None:
        labels = (pod["metadata"].get("labels") or {}).items()
        for service in services.list(key_of(pod).namespace):
            if is_managed(service) and service["spec"]["selector"].items() <= labels:
                controller.enqueue(service)

    def updated(old: Object, new: Object) -> None:
        if _endpoint_fields(old) == _endpoint_fields(new):
            return
        if old["metadata"].get("labels") != new["metadata"].get("labels"):
            concerned(old)
        concerned(new)

    context.informers.of(resources.PODS).add_handler(concerned, updated, concerned)


def _endpoint_fields(pod: Object) -> object:
    status, metadata = pod.get("status") or {}, pod["metadata"]
    ready = next((c.get("status") for c in status.get("conditions") or () if c.get("type") == "Ready"), None)
    return (
        metadata.get("labels"),
        metadata.get("deletionTimestamp"),
        pod["spec"].get("nodeName"),
        status.get("podIPs") or status.get("podIP"),
        status.get("phase"),
        ready,
    )
