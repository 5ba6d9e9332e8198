"""Accessors for the objects of dynamic resource allocation that several components read. Pure."""

from collections.abc import Iterator, Sequence

from cluster.machinery.objects import Object

FINALIZER = "resource.kubernetes.io/delete-protection"


def allocation_results(claim: Object) -> Sequence[Object]:
    """Return one entry for each device that is allocated to a ResourceClaim."""
    allocation = (claim.get("status") or {}).get("allocation") or {}
    return (allocation.get("devices") or {}).get("results") or ()


def extended_claim_name(pod: Object) -> str:
    """Return the name of the ResourceClaim that the scheduler created for the Pod's extended resources, or ""."""
    return str(_extended_status(pod).get("resourceClaimName") or "")


def extended_requests(pod: Object) -> Sequence[Object]:
    """Return which request of that claim provides each extended resource of each container."""
    return _extended_status(pod).get("requestMappings") or ()


def _extended_status(pod: Object) -> Object:
    return (pod.get("status") or {}).get("extendedResourceClaimStatus") or {}


def rule_selects(rule: Object, driver: str, pool: str, device: str) -> bool:
    """Return whether a DeviceTaintRule applies to a device. An empty selector matches all, and a missing one none."""
    selector = rule["spec"].get("deviceSelector")
    values = {"driver": driver, "pool": pool, "device": device}
    return selector is not None and all(selector.get(field) in (None, value) for field, value in values.items())


def claims_of(pod: Object) -> Iterator[tuple[Object, str | None]]:
    """Yield each Pod claim with its ResourceClaim name: None if not yet created, "" if none is needed."""
    claim_names = {
        status["name"]: status.get("resourceClaimName") or ""
        for status in (pod.get("status") or {}).get("resourceClaimStatuses") or ()
    }
    for pod_claim in pod["spec"].get("resourceClaims") or ():
        yield pod_claim, pod_claim.get("resourceClaimName") or claim_names.get(pod_claim["name"])
