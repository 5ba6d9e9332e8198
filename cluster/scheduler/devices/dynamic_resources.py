"""
Dynamic resource allocation: find the Nodes that can satisfy a Pod's claims, and update the claims on binding.

Allocations are assumed until the watch shows them, so that no device is allocated twice.
Source: kube-scheduler, framework/plugins/dynamicresources.
"""

from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass

from cluster.api import resources
from cluster.api.cel.device_selectors import selects
from cluster.api.node_terms import node_term
from cluster.client.rest import ApiClient
from cluster.machinery.memo import MIB, Memo
from cluster.machinery.objects import Key, Object, key_of
from cluster.scheduler.devices.allocator import Alternative, CannotAllocate, alternatives_of, solve
from cluster.scheduler.devices.inventory import Device, DeviceId, Inventory
from cluster.scheduler.node_info import NodeInfo
from cluster.scheduler.pod_info import PodInfo

RESOURCE_CLAIMS = resources.named("resourceclaims.resource.k8s.io")
FINALIZER = "resource.kubernetes.io/delete-protection"

Lookup = Callable[[Key], Object | None]


@dataclass(frozen=True, slots=True)
class Reservation:
    """The update that a Pod's binding makes to one claim."""

    claim: Object
    allocation: Object | None
    """None if the claim is already allocated."""


def claim_names(pod: Object) -> Iterator[str]:
    """Yield the names of the Pod's ResourceClaims, which all exist once the Pod is queued."""
    statuses = {
        s["name"]: s.get("resourceClaimName") for s in (pod.get("status") or {}).get("resourceClaimStatuses") or ()
    }
    for requested in pod["spec"].get("resourceClaims") or ():
        if name := requested.get("resourceClaimName") or statuses.get(requested["name"]):
            yield name


def allocated_devices(claim: Object) -> list[DeviceId]:
    """Return the devices that the claim holds exclusively."""
    results = (((claim.get("status") or {}).get("allocation") or {}).get("devices") or {}).get("results") or ()
    return [DeviceId(r["driver"], r["pool"], r["device"]) for r in results if not r.get("adminAccess")]


@dataclass(slots=True)
class _Plan:
    """One Pod's device requirements, shared across Nodes."""

    waiting: Sequence[Object]
    """Unallocated claims."""
    wanted: Sequence[Sequence[Sequence[Alternative]]]
    terms: Sequence[Sequence[Object]]
    """The node selector terms of each allocated claim. One term of each must match."""


class DynamicResources:
    def __init__(self, claim: Lookup, device_class: Lookup, slices: Callable[[], Iterable[Object]]) -> None:
        self._claim, self._class, self._slices = claim, device_class, slices
        self._inventory: Inventory | None = None
        self._in_use: Counter[DeviceId] = Counter()
        self._of: dict[Key, list[DeviceId]] = {}
        self._assumed: dict[str, tuple[str, Object]] = {}
        """The Pod UID and assumed allocation, by claim UID."""
        self._selector_results: Memo[tuple[str, DeviceId], bool] = Memo("device_selector_results", 32 * MIB)

    # --- event handlers ---

    def slices_changed(self) -> None:
        self._inventory = None
        self._selector_results.clear()

    def claim_changed(self, claim: Object) -> None:
        if (claim.get("status") or {}).get("allocation"):
            self._assumed.pop(claim["metadata"]["uid"], None)
        self._note(key_of(claim), allocated_devices(claim))

    def claim_deleted(self, claim: Object) -> None:
        self._assumed.pop(claim["metadata"]["uid"], None)
        self._note(key_of(claim), [])

    def _note(self, key: Key, devices: list[DeviceId]) -> None:
        for device in self._of.pop(key, ()):
            self._in_use[device] -= 1
            if not self._in_use[device]:
                del self._in_use[device]
        if devices:
            self._of[key] = devices
            self._in_use.update(devices)

    # --- deciding ------------------------------------------------------------------------------------------

    def places(self, pod: PodInfo, nodes: Mapping[str, NodeInfo], takes: Callable[[str], bool], most: int) -> set[str]:
        """
        Return Nodes that can satisfy all of the Pod's claims. Raises CannotAllocate if none ever can.

        Args:
            takes: whether a Node passes the other filters.
            most: stop after finding this many Nodes.
        """
        plan, node_names = self._plan(pod), set[str]()
        near = self._current_inventory().candidates() if plan.waiting else None
        for name in nodes if near is None else near:
            node = nodes.get(name)
            if node is not None and takes(name) and self._solve(plan, node) is not None:
                node_names.add(name)
                if len(node_names) >= most:
                    break
        return node_names

    def reserve(self, pod: PodInfo, node: NodeInfo) -> list[Reservation]:
        """Reserve the Pod's devices on the selected Node. Raises CannotAllocate."""
        plan = self._plan(pod)
        allocations = self._solve(plan, node)
        if allocations is None:
            raise CannotAllocate("cannot allocate all claims")
        by_uid = {
            claim["metadata"]["uid"]: allocation for claim, allocation in zip(plan.waiting, allocations, strict=True)
        }
        self._assumed |= {uid: (pod.uid, allocation) for uid, allocation in by_uid.items()}
        return [Reservation(claim, by_uid.get(claim["metadata"]["uid"])) for claim in self._claims_of(pod)]

    def forget(self, pod: PodInfo) -> None:
        """Drop the assumed allocations of a Pod that was not bound."""
        self._assumed = {uid: kept for uid, kept in self._assumed.items() if kept[0] != pod.uid}

    def _claims_of(self, pod: PodInfo) -> list[Object]:
        claims = {name: self._claim(Key(pod.key.namespace, name)) for name in claim_names(pod.pod)}
        return [claim for claim in claims.values() if claim is not None]

    def _plan(self, pod: PodInfo) -> _Plan:
        waiting, wanted, terms = [], [], []
        for claim in self._claims_of(pod):
            allocation = (claim.get("status") or {}).get("allocation")
            if allocation is None and claim["metadata"]["uid"] in self._assumed:
                raise CannotAllocate(f"resourceclaim {claim['metadata']['name']} is being allocated for another pod")
            if allocation is None:
                waiting.append(claim)
                wanted.append(alternatives_of(claim, lambda name: self._class(Key("", name))))
            elif selector := allocation.get("nodeSelector"):
                terms.append(selector.get("nodeSelectorTerms") or ())
        return _Plan(waiting, wanted, terms)

    def _solve(self, plan: _Plan, node: NodeInfo) -> list[Object] | None:
        for terms in plan.terms:
            if not any(node_term(term).matches(node.name, node.labels) for term in terms):
                return None
        if not plan.waiting:
            return []
        assumed = {
            device for _, allocation in self._assumed.values() for device in allocated_devices(_with(allocation))
        }
        in_use = self._in_use.keys() | assumed
        location = (node.name, node.labels)
        return solve(plan.waiting, plan.wanted, self._current_inventory(), in_use, self._matches_selector, location)

    def _current_inventory(self) -> Inventory:
        if self._inventory is None:
            self._inventory = Inventory(self._slices())
        return self._inventory

    def _matches_selector(self, expression: str, device: Device) -> bool:
        """Evaluate a CEL selector for a device, with caching. Raises CannotAllocate."""
        key = (expression, device.id)
        result = self._selector_results.get(key)
        if result is None:
            try:
                result = self._selector_results.put(key, selects(expression, device.id.driver, device.spec))
            except ValueError as error:
                raise CannotAllocate(f"selector {expression!r}: CEL runtime error: {error}") from error
        return result


def _with(allocation: Object) -> Object:
    return {"status": {"allocation": allocation}}


async def write(client: ApiClient, pod: PodInfo, reservations: Iterable[Reservation]) -> None:
    """
    Write the allocations and reservations to the claims, before the Pod is bound.

    Raises ApiError, or Conflict if a claim changed since it was read.
    """
    user = {"resource": "pods", "name": pod.key.name, "uid": pod.uid}
    for reserved in reservations:
        metadata, status = reserved.claim["metadata"], reserved.claim.get("status") or {}
        if any(other.get("uid") == pod.uid for other in status.get("reservedFor") or ()):
            continue
        version = metadata["resourceVersion"]
        patches: list[tuple[str, Object]] = [("status", {"status": {"reservedFor": [user]}})]
        if reserved.allocation is not None:
            patches = [
                ("", {"metadata": {"finalizers": [FINALIZER]}}),
                ("status", {"status": {"reservedFor": [user], "allocation": reserved.allocation}}),
            ]
        for subresource, patch in patches:
            patch["metadata"] = {**patch.get("metadata", {}), "uid": metadata["uid"], "resourceVersion": version}
            response = await client.patch(
                RESOURCE_CLAIMS, metadata["name"], patch, namespace=metadata["namespace"], patch_type="strategic",
                subresource=subresource,
            )  # fmt: skip
            version = response["metadata"]["resourceVersion"]
