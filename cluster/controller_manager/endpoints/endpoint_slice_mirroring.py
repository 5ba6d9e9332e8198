"""
Mirror manually created Endpoints to EndpointSlices, which are all that kube-proxy and DNS read.

Applies to Services without a selector, such as one for an external database. `mirrored` is pure.
Source: kube-controller-manager, pkg/controller/endpointslicemirroring.
"""

import ipaddress
from collections.abc import Sequence

from cluster.api import resources
from cluster.client.controller import Controller, Requeue, is_being_emptied
from cluster.client.written_versions import WrittenVersions
from cluster.controller_manager.context import CATCH_UP, Context, enqueue_all
from cluster.controller_manager.endpoints.endpoint_slice import MANAGED_BY, SERVICE_NAME, TRIGGER_TIME, service_of_slice
from cluster.controller_manager.endpoints.service_endpoints import repacked
from cluster.controller_manager.ownership import owner_reference
from cluster.controller_manager.workloads.template_hash import without_empty
from cluster.machinery.objects import Key, Object, copy_object, is_being_deleted, key_of
from cluster.machinery.status_errors import ApiError, NotFound

MANAGER = "endpointslicemirroring-controller.k8s.io"
SKIP = "endpointslice.kubernetes.io/skip-mirror"
LEADER = "control-plane.alpha.kubernetes.io/leader"
MAX_ADDRESSES = 1000  # per subset
_NOT_MIRRORED = frozenset({TRIGGER_TIME, "kubectl.kubernetes.io/last-applied-configuration"})


def should_mirror(endpoints: Object) -> bool:
    metadata = endpoints["metadata"]
    return (metadata.get("labels") or {}).get(SKIP) != "true" and LEADER not in (metadata.get("annotations") or {})


def _family(address: Object) -> str | None:
    """Return the address's IP family, or None if it is invalid."""
    try:
        return f"IPv{ipaddress.ip_address(address.get('ip') or '').version}"
    except ValueError:
        return None


def _endpoint(address: Object, *, ready: bool) -> Object:
    endpoint: Object = {"addresses": [str(ipaddress.ip_address(address["ip"]))], "conditions": {"ready": ready}}
    return endpoint | {name: address[name] for name in ("hostname", "nodeName", "targetRef") if address.get(name)}


def _ports(subset: Object) -> list[Object]:
    return [
        {
            "name": port.get("name") or "",
            "port": port["port"],
            "protocol": port.get("protocol") or "TCP",
            **({"appProtocol": port["appProtocol"]} if port.get("appProtocol") else {}),
        }
        for port in subset.get("ports") or ()
    ]


def mirrored(endpoints: Object) -> tuple[list[Object], int, int]:
    """
    Build the equivalent slices, one per subset and IP family.

    Return the unnamed slices, the number of invalid addresses, and the number of addresses over the limit.
    """
    metadata = endpoints["metadata"]
    namespace, name = key_of(endpoints)
    annotations = {k: v for k, v in (metadata.get("annotations") or {}).items() if k not in _NOT_MIRRORED}
    slices: dict[tuple[str, str], Object] = {}
    invalid = surplus = 0
    for subset in repacked(endpoints.get("subsets") or ()):
        ports = _ports(subset)
        ready = [(address, True) for address in subset.get("addresses") or ()]
        unready = [(address, False) for address in subset.get("notReadyAddresses") or ()]
        valid = [(address, is_ready) for address, is_ready in (*ready, *unready) if _family(address) is not None]
        invalid += len(ready) + len(unready) - len(valid)
        surplus += max(len(valid) - MAX_ADDRESSES, 0)
        for address, is_ready in valid[:MAX_ADDRESSES]:
            family = str(_family(address))
            mirror = slices.get((family, repr(ports)))
            if mirror is None:
                mirror = slices[family, repr(ports)] = {
                    "apiVersion": resources.ENDPOINT_SLICES.api_version,
                    "kind": resources.ENDPOINT_SLICES.kind,
                    "metadata": {
                        "namespace": namespace,
                        "generateName": f"{name}-",
                        "labels": {**(metadata.get("labels") or {}), SERVICE_NAME: name, MANAGED_BY: MANAGER},
                        "annotations": annotations,
                        "ownerReferences": [owner_reference(endpoints, resources.ENDPOINTS)],
                    },
                    "addressType": family,
                    "ports": ports,
                    "endpoints": [],
                }
            mirror["endpoints"].append(_endpoint(address, ready=is_ready))
    return list(slices.values()), invalid, surplus


def _same_content(wanted: Object, existing: Object) -> bool:
    def content(obj: Object) -> object:
        metadata = obj["metadata"]
        kept = {name: obj.get(name) for name in ("addressType", "ports", "endpoints")}
        return without_empty([kept, metadata.get("labels"), metadata.get("annotations"), metadata["ownerReferences"]])

    return bool(content(wanted) == content(existing))


class EndpointSliceMirroringController:
    def __init__(self, context: Context) -> None:
        self._client = context.client
        self._events = context.events("endpoint-slice-mirroring-controller")
        self._written = WrittenVersions()
        self._endpoints = context.informers.of(resources.ENDPOINTS)
        self._services = context.informers.of(resources.SERVICES)
        self._slices = context.informers.of(resources.ENDPOINT_SLICES)
        self._slices.add_index("by-service", service_of_slice)
        self.controller = Controller("endpoint-slice-mirroring", self.reconcile, workers=5)
        enqueue_all(self.controller, self._endpoints)
        enqueue_all(self.controller, self._services)
        self._slices.add_handler(None, lambda _, new: self._slice_changed(new), self._slice_changed)

    async def run(self) -> None:
        await self.controller.run()

    def _slice_changed(self, obj: Object) -> None:
        labels = obj["metadata"].get("labels") or {}
        if labels.get(MANAGED_BY) == MANAGER and labels.get(SERVICE_NAME):
            self.controller.queue.add(Key(key_of(obj).namespace, labels[SERVICE_NAME]))

    async def reconcile(self, key: Key) -> Requeue | None:
        if not self._written.seen(key):
            return Requeue(CATCH_UP)
        existing = [
            s
            for s in self._slices.by_index("by-service", str(key))
            if s["metadata"]["labels"].get(MANAGED_BY) == MANAGER
        ]
        endpoints, service = self._endpoints.get(key), self._services.get(key)
        wanted: list[Object] = []
        if (
            endpoints is not None
            and service is not None
            and not service["spec"].get("selector")
            and should_mirror(endpoints)
            and not is_being_deleted(endpoints)
        ):
            wanted, invalid, surplus = mirrored(endpoints)
            self._report_skipped(endpoints, invalid, surplus)
        await self._apply(key, wanted, existing)
        return None

    def _report_skipped(self, endpoints: Object, invalid: int, surplus: int) -> None:
        if invalid:
            message = f"Skipped {invalid} invalid IP addresses when mirroring to EndpointSlices"
            self._events.record(endpoints, "Warning", "InvalidIPAddress", message)
        if surplus:
            message = (
                f"A max of {MAX_ADDRESSES} addresses can be mirrored to EndpointSlices per Endpoints subset. "
                f"{surplus} addresses were skipped"
            )
            self._events.record(endpoints, "Warning", "TooManyAddressesToMirror", message)

    async def _apply(self, key: Key, wanted: Sequence[Object], existing: Sequence[Object]) -> None:
        left = list(existing)
        for desired in wanted:
            if (same := next((s for s in left if _same_content(desired, s)), None)) is not None:
                left.remove(same)
                continue
            alike = next((s for s in left if s["addressType"] == desired["addressType"]), None)
            if alike is not None:  # update in place, so that the endpoints never disappear
                left.remove(alike)
                await self._rewrite(key, alike, desired)
            elif not await self._create(key, desired):
                return
        for surplus in left:
            try:
                name = surplus["metadata"]["name"]
                last = await self._client.delete(resources.ENDPOINT_SLICES, name, namespace=key.namespace)
            except NotFound:
                continue
            self._written.wrote(key, self._slices, last)

    async def _rewrite(self, key: Key, old: Object, desired: Object) -> None:
        changed = copy_object(old) | {name: desired[name] for name in ("ports", "endpoints")}
        changed["metadata"] |= {
            name: desired["metadata"][name] for name in ("labels", "annotations", "ownerReferences")
        }
        self._written.wrote(key, self._slices, await self._client.update(resources.ENDPOINT_SLICES, changed))

    async def _create(self, key: Key, desired: Object) -> bool:
        """Create a slice. Return False if the namespace is terminating."""
        try:
            created = await self._client.create(resources.ENDPOINT_SLICES, desired)
        except ApiError as error:
            if is_being_emptied(error):
                return False
            raise
        self._written.wrote(key, self._slices, created)
        return True
