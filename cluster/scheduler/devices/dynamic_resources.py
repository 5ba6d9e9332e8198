"""
Dynamic resource allocation: find the Nodes that can satisfy a Pod's claims, and reserve their devices.

Allocations are assumed until the watch shows them, so that no device is allocated twice.
Source: kube-scheduler, framework/plugins/dynamicresources.
"""

from collections import Counter
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence, Set
from dataclasses import dataclass

from cluster.api.cel.device_selectors import selects
from cluster.api.device_claims import allocation_results, claims_of
from cluster.api.node_terms import node_term
from cluster.clock import utc_now
from cluster.machinery.memo import MIB, Memo
from cluster.machinery.objects import Key, Object, key_of
from cluster.machinery.quantity import Quantity
from cluster.scheduler.devices import binding_conditions, extended_resources
from cluster.scheduler.devices.allocator import Alternative, CannotAllocate, alternatives_of, solve
from cluster.scheduler.devices.capacity import Share
from cluster.scheduler.devices.inventory import Device, DeviceId, Inventory
from cluster.scheduler.node_info import NodeInfo
from cluster.scheduler.plugins.claims import NO_DEVICE
from cluster.scheduler.plugins.filters import Rejection
from cluster.scheduler.pod_info import PodInfo
from cluster.scheduler.what_if import Veto

Lookup = Callable[[Key], Object | None]


@dataclass(frozen=True, slots=True)
class Reservation:
    """The update that a Pod's binding makes to one claim."""

    claim: Object
    allocation: Object | None
    """None if the claim is already allocated."""
    mappings: Sequence[Object] = ()
    """The request mappings of a claim for extended resources, which does not exist yet."""


def claim_names(pod: Object) -> Iterator[str]:
    """Yield the names of the Pod's ResourceClaims, which all exist once the Pod is queued."""
    return (name for _, name in claims_of(pod) if name)


def allocated_devices(claim: Object) -> list[DeviceId]:
    """Return the devices that the claim holds exclusively."""
    return [_device_id(r) for r in allocation_results(claim) if not r.get("adminAccess") and not r.get("shareID")]


def allocated_shares(claim: Object) -> list[tuple[DeviceId, Share]]:
    """Return the claim's shares of devices that allow multiple allocations."""
    return [
        (_device_id(r), {name: Quantity.parse(amount) for name, amount in (r.get("consumedCapacity") or {}).items()})
        for r in allocation_results(claim)
        if r.get("shareID") and not r.get("adminAccess")
    ]


def _device_id(result: Object) -> DeviceId:
    return DeviceId(result["driver"], result["pool"], result["device"])


@dataclass(slots=True)
class _Plan:
    """One Pod's device requirements, shared across Nodes."""

    waiting: Sequence[Object]
    """Unallocated claims."""
    wanted: Sequence[Sequence[Sequence[Alternative]]]
    terms: Sequence[Sequence[Object]]
    """The node selector terms of each allocated claim. One term of each must match."""
    pod: PodInfo
    in_use: Set[DeviceId]
    shares: Mapping[DeviceId, Sequence[Share]]


class DynamicResources:
    def __init__(
        self,
        claim: Lookup,
        device_class: Lookup,
        slices: Callable[[], Iterable[Object]],
        taint_rules: Callable[[], Sequence[Object]] = tuple,
    ) -> None:
        self._taint_rules = taint_rules
        self._claim, self._class, self._slices = claim, device_class, slices
        self._inventory: Inventory | None = None
        self._in_use: Counter[DeviceId] = Counter()
        self._of: dict[Key, list[DeviceId]] = {}
        self._assumed: dict[str, tuple[str, Object]] = {}
        """The Pod UID and assumed allocation, by claim UID. A claim that does not exist yet has its Pod's UID."""
        self._shares: dict[Key, list[tuple[DeviceId, Share]]] = {}
        self._classes_by_resource: dict[str, str] = {}
        self._extended_claims: dict[str, set[Key]] = {}
        """The claims for extended resources, by Pod UID."""
        self._selector_results: Memo[tuple[str, DeviceId], bool] = Memo("device_selector_results", 32 * MIB)

    # --- event handlers ---

    def slices_changed(self) -> None:
        self._inventory = None
        self._selector_results.clear()

    def classes_changed(self, device_classes: Iterable[Object]) -> None:
        self._classes_by_resource = extended_resources.classes_by_resource(device_classes)

    def claim_created(self, pod: PodInfo, claim: Object) -> None:
        """Move the assumed allocation for a Pod's extended resources to their new claim."""
        self._assumed[claim["metadata"]["uid"]] = self._assumed.pop(pod.uid)

    def claim_changed(self, claim: Object) -> None:
        if (claim.get("status") or {}).get("allocation"):
            self._assumed.pop(claim["metadata"]["uid"], None)
        self._note(key_of(claim), allocated_devices(claim), allocated_shares(claim))
        if owner := extended_resources.owner_uid(claim):
            self._extended_claims.setdefault(owner, set()).add(key_of(claim))

    def claim_deleted(self, claim: Object) -> None:
        self._assumed.pop(claim["metadata"]["uid"], None)
        self._note(key_of(claim), [], [])
        owner = extended_resources.owner_uid(claim)
        if remaining := self._extended_claims.pop(owner, set()) - {key_of(claim)}:
            self._extended_claims[owner] = remaining

    def _note(self, key: Key, devices: list[DeviceId], shares: list[tuple[DeviceId, Share]]) -> None:
        self._shares.pop(key, None)
        if shares:
            self._shares[key] = shares
        for device in self._of.pop(key, ()):
            self._in_use[device] -= 1
            if not self._in_use[device]:
                del self._in_use[device]
        if devices:
            self._of[key] = devices
            self._in_use.update(devices)

    # --- deciding ------------------------------------------------------------------------------------------

    def backed_resources(self, pod: PodInfo) -> list[str]:
        """Return the Pod's extended resources that a DeviceClass can provide."""
        classes = self._classes_by_resource
        return [name for name, _ in pod.shape.wanted if name in classes] if classes else []

    def concerns(self, pod: PodInfo) -> bool:
        return bool(pod.pod["spec"].get("resourceClaims") or self.backed_resources(pod))

    def abandoned_claims(self, pod: PodInfo, timeout: float) -> list[Object]:
        """Return the claims that a failed attempt left, which must be released before the next one."""
        if pod.uid not in self._extended_claims and not pod.pod["spec"].get("resourceClaims"):
            return []
        # Anyone can name the Pod as the owner of a claim in another namespace.
        created = [
            self._claim(key) for key in self._extended_claims.get(pod.uid, ()) if key.namespace == pod.key.namespace
        ]
        return [
            *(claim for claim in created if claim is not None and not claim["metadata"].get("deletionTimestamp")),
            *(claim for claim in self._claims_of(pod) if binding_conditions.failure(claim, timeout, utc_now())),
        ]

    def veto(self, pod: PodInfo) -> Veto:
        """Return the Pod's filter for one attempt. This method and the filter raise CannotAllocate."""
        plan = self._plan(pod)
        results: dict[str, Rejection | None] = {}

        def refusal(node: NodeInfo, _: Collection[str]) -> Rejection | None:
            if node.name not in results:
                results[node.name] = NO_DEVICE if self._solve(plan, node) is None else None
            return results[node.name]

        return refusal

    def reserve(self, pod: PodInfo, node: NodeInfo) -> list[Reservation]:
        """Reserve the Pod's devices on the selected Node. Raises CannotAllocate."""
        reservations = self._solve(self._plan(pod), node)
        if reservations is None:
            raise CannotAllocate("cannot allocate all claims")
        for reserved in reservations:
            self._assumed[reserved.claim["metadata"].get("uid", pod.uid)] = (pod.uid, reserved.allocation or {})
        allocated = [claim for claim in self._claims_of(pod) if (claim.get("status") or {}).get("allocation")]
        return [*reservations, *(Reservation(claim, None) for claim in allocated)]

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
                wanted.append(self._alternatives(claim))
            elif selector := allocation.get("nodeSelector"):
                terms.append(selector.get("nodeSelectorTerms") or ())
        assumed = [_with(allocation) for _, allocation in self._assumed.values()]
        in_use = self._in_use.keys() | {device for claim in assumed for device in allocated_devices(claim)}
        shares: dict[DeviceId, list[Share]] = {}
        for claim_shares in (*self._shares.values(), *map(allocated_shares, assumed)):
            for device, share in claim_shares:
                shares.setdefault(device, []).append(share)
        return _Plan(waiting, wanted, terms, pod, in_use, shares)

    def _alternatives(self, claim: Object) -> list[list[Alternative]]:
        return alternatives_of(claim, lambda name: self._class(Key("", name)))

    def _solve(self, plan: _Plan, node: NodeInfo) -> list[Reservation] | None:
        """Return the allocations that the Pod needs on a Node, or None if the Node lacks the devices."""
        for terms in plan.terms:
            if not any(node_term(term).matches(node.name, node.labels) for term in terms):
                return None
        claims, wanted = list(plan.waiting), list(plan.wanted)
        mappings: list[Sequence[Object]] = [()] * len(claims)
        # A resource that the Node itself advertises belongs to a device plugin.
        if names := [name for name in self.backed_resources(plan.pod) if not node.allocatable.get(name)]:
            classes = {name: self._classes_by_resource[name] for name in names}
            claim, request_mappings = extended_resources.claim_for(plan.pod.pod, classes)
            if not request_mappings:
                return None  # only the Pod's overhead has the resource
            claims.append(claim)
            wanted.append(self._alternatives(claim))
            mappings.append(request_mappings)
        if not claims:
            return []
        inventory, location = self._current_inventory(), (node.name, node.labels)
        allocations = solve(claims, wanted, inventory, plan.in_use, self._matches_selector, location, plan.shares)
        return None if allocations is None else list(map(Reservation, claims, allocations, mappings))

    def _current_inventory(self) -> Inventory:
        if self._inventory is None:
            self._inventory = Inventory(self._slices(), self._taint_rules())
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
