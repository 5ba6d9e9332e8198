"""
Check whether a Pod's ResourceClaims exist and are allocated.

Pure. An unallocated claim makes every Node infeasible unless the allocator (devices/) can satisfy it. Messages are
upstream's: plugins/dynamicresources.
"""

from collections.abc import Callable, Iterable
from dataclasses import dataclass

from cluster.api.device_claims import claims_of
from cluster.machinery.objects import Key, Object
from cluster.scheduler.plugins.filters import Rejection
from cluster.scheduler.pod_info import PodInfo

NO_DEVICE = Rejection("DynamicResources", ("cannot allocate all claims",), True)

MAX_CONSUMERS = 256
"""Maximum number of Pods that may share one ResourceClaim."""

Lookup = Callable[[Key], Object | None]


@dataclass(frozen=True, slots=True)
class Unmet:
    """A claim that keeps a Pod waiting."""

    plugin: str
    reason: str = ""
    """Why the Pod is rejected regardless of the Node."""
    refusal: Rejection | None = None
    """Alternatively, the rejection for each otherwise feasible Node."""


WITHOUT_DEVICE = Unmet("DynamicResources", refusal=NO_DEVICE)


@dataclass(frozen=True, slots=True)
class Claims:
    """Looks up ResourceClaims and DeviceClasses in the informer caches."""

    resource_claim: Lookup
    device_class: Lookup

    def unmet(self, pod: PodInfo, filters: frozenset[str]) -> Unmet | None:
        """Return the claim that the Pod is waiting for, considering only enabled plugins, or None."""
        if "DynamicResources" in filters and pod.pod["spec"].get("resourceClaims"):
            return self._devices(pod.pod)
        return None

    def missing_device_claim(self, pod: Object) -> str:
        """Return why the Pod cannot be queued (a claim is missing or unusable), or ""."""
        namespace = pod["metadata"]["namespace"]
        for name, generated in _device_claims(pod):
            if name is None:
                return f'pod "{namespace}/{pod["metadata"]["name"]}": ResourceClaim not created yet'
            claim = self.resource_claim(Key(namespace, name))
            if claim is None:
                return f'resourceclaim.resource.k8s.io "{name}" not found'
            if claim["metadata"].get("deletionTimestamp"):
                return f'resourceclaim "{name}" is being deleted'
            if generated and not belongs(claim, pod):
                own = f"{namespace}/{pod['metadata']['name']}"
                return f"ResourceClaim {namespace}/{name} was not created for Pod {own} (Pod is not owner)"
        return ""

    def _devices(self, pod: Object) -> Unmet | None:
        for name, _ in _device_claims(pod):
            claim = self.resource_claim(Key(pod["metadata"]["namespace"], name or ""))
            if claim is None:
                return Unmet("DynamicResources", self.missing_device_claim(pod))
            status = claim.get("status") or {}
            if status.get("allocation"):
                users = status.get("reservedFor") or ()
                if len(users) < MAX_CONSUMERS or any(user.get("uid") == pod["metadata"]["uid"] for user in users):
                    continue
                return Unmet("DynamicResources", "resourceclaim in use")
            for request, device_class in _requested_classes(claim):
                if self.device_class(Key("", device_class)) is None:
                    text = f"request {request}: device class {device_class} does not exist"
                    return Unmet("DynamicResources", text)
            return WITHOUT_DEVICE
        return None


def belongs(claim: Object, pod: Object) -> bool:
    """Return whether the Pod owns the claim."""
    owners = claim["metadata"].get("ownerReferences") or ()
    return any(owner.get("controller") and owner.get("uid") == pod["metadata"]["uid"] for owner in owners)


def _device_claims(pod: Object) -> Iterable[tuple[str | None, bool]]:
    """Yield each ResourceClaim name (None if not yet created) and whether it was generated for this Pod."""
    return ((name, not entry.get("resourceClaimName")) for entry, name in claims_of(pod) if name != "")


def _requested_classes(claim: Object) -> Iterable[tuple[str, str]]:
    for request in ((claim.get("spec") or {}).get("devices") or {}).get("requests") or ():
        if request.get("exactly"):
            yield request["name"], request["exactly"].get("deviceClassName") or ""
        for alternative in request.get("firstAvailable") or ():
            yield f"{request['name']}/{alternative['name']}", alternative.get("deviceClassName") or ""
