"""
Combine upstream's four volume plugins into one filter.

Pure. Runs only for Pods with claims or inline disks (`PodShape.has_disks`).
"""

from collections.abc import Callable, Collection, Iterable
from dataclasses import dataclass

from cluster.api.versions import Gate, enabled
from cluster.machinery.objects import Key, Object
from cluster.scheduler.cluster_state import ClusterState
from cluster.scheduler.node_info import NodeInfo
from cluster.scheduler.plugins.claims import Lookup, Unmet
from cluster.scheduler.plugins.filters import Rejection
from cluster.scheduler.pod_info import PodInfo
from cluster.scheduler.profile import Profile
from cluster.scheduler.volumes.binding import Binding, Supply
from cluster.scheduler.volumes.free_volumes import AssumedBinding
from cluster.scheduler.volumes.limits import Attached, Limits
from cluster.scheduler.volumes.pod_claims import PodClaims, claims_of
from cluster.scheduler.volumes.restrictions import Restrictions
from cluster.scheduler.volumes.zones import Zones

Check = Callable[[NodeInfo, Collection[str]], Rejection | None]


@dataclass(frozen=True, slots=True)
class PodVolumes:
    """The volume checks for one scheduling attempt of a Pod."""

    checks: tuple[Check, ...] = ()
    """Empty if every Node is acceptable."""

    def refusal(self, node: NodeInfo, gone: Collection[str] = ()) -> Rejection | None:
        """Return the first rejection for this Node, assuming that the Pods in `gone` were removed."""
        for check in self.checks:
            rejected = check(node, gone)
            if rejected is not None:
                return rejected
        return None


@dataclass(frozen=True, slots=True)
class Volumes:
    state: ClusterState
    claim: Lookup
    supply: Supply
    attached: Attached

    def of(self, pod: PodInfo, filters: Collection[str]) -> PodVolumes | Unmet:
        """Return the Pod's volume checks, or Unmet if it cannot be scheduled on any Node."""
        claims = claims_of(pod.pod, self.claim, self.supply.storage_class)
        if claims.fault and "VolumeBinding" in filters:
            return Unmet("VolumeBinding", claims.fault)
        all_claims = (*claims.bound, *claims.late)
        plugins: Iterable[tuple[str, Callable[[], Restrictions | Limits | Binding | Zones]]] = (
            ("VolumeRestrictions", lambda: Restrictions(pod.pod, all_claims, self.state)),
            ("NodeVolumeLimits", lambda: Limits(pod.pod, self.attached)),
            ("VolumeBinding", lambda: Binding(claims, self.supply)),
            ("VolumeZone", lambda: Zones(self._volumes_of(claims.bound))),
        )
        enabled = (make() for name, make in plugins if name in filters)
        return PodVolumes(tuple(plugin.refusal for plugin in enabled if plugin.matters))

    def reach(self, pod: PodInfo) -> Callable[[NodeInfo], bool]:
        """Return whether a Node can use the Pod's bound volumes."""
        binding = Binding(PodClaims(claims_of(pod.pod, self.claim, self.supply.storage_class).bound), self.supply)
        return lambda node: binding.refusal(node) is None

    def scorer(self, pod: PodInfo, profile: Profile) -> Callable[[NodeInfo], int] | None:
        """Return the weighted VolumeBinding score for a Pod, or None if it is the same on all Nodes."""
        weight = profile.weights.get("VolumeBinding", 0)
        if not pod.shape.has_disks or not weight or not enabled(Gate.STORAGE_CAPACITY_SCORING):
            return None
        claims = claims_of(pod.pod, self.claim, self.supply.storage_class)
        if not claims.late:
            return None
        binding = Binding(claims, self.supply)
        return lambda node: weight * binding.score(node, profile.storage_shape)

    def _volumes_of(self, claims: Iterable[Object]) -> Iterable[Object]:
        volumes = (self.supply.volume(Key("", claim["spec"]["volumeName"])) for claim in claims)
        return (volume for volume in volumes if volume is not None)

    def reserve(self, pod: PodInfo, node: NodeInfo) -> list[AssumedBinding]:
        """Assume the Pod's volume bindings on the selected Node. They are written when the Pod is bound."""
        claims = claims_of(pod.pod, self.claim, self.supply.storage_class)
        if not claims.late:
            return []
        choices = Binding(claims, self.supply).choices(node)
        if isinstance(choices, str):
            raise ValueError(f"cannot bind the volumes of {pod.key} on the selected node {node.name}: {choices}")
        return [self.supply.free.promise(claim, node.name, volume, pod.uid) for claim, volume in choices]

    def forget(self, pod: PodInfo, promises: Iterable[AssumedBinding]) -> None:
        """Drop a Pod's assumed bindings once it is bound or has failed."""
        for promise in promises:
            self.supply.free.forget(promise, pod.uid)
