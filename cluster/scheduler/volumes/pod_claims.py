"""
Classify a Pod's PersistentVolumeClaims as missing, bound or waiting for delayed binding.

Pure. Source: kube-scheduler, plugins/volumebinding (podHasPVCs, GetPodVolumeClaims).
"""

from dataclasses import dataclass

from cluster.api.storage.claims import class_of_claim, is_fully_bound, requested_bytes
from cluster.api.storage.classes import binds_late
from cluster.machinery.objects import Key, Object
from cluster.machinery.pod_claims import claim_names
from cluster.scheduler.plugins.claims import Lookup, belongs

_UNBOUND = "pod has unbound immediate PersistentVolumeClaims"


@dataclass(frozen=True, slots=True)
class PodClaims:
    bound: tuple[Object, ...] = ()
    late: tuple[Object, ...] = ()
    """Claims to bind once the Pod has a Node, smallest first."""
    fault: str = ""
    """Why the Pod cannot be scheduled on any Node."""


def claims_of(pod: Object, claim: Lookup, storage_class: Lookup) -> PodClaims:
    bound, late, immediate = [], [], False
    for name, ephemeral in claim_names(pod):
        pod_claim = claim(Key(pod["metadata"]["namespace"], name))
        error = _claim_error(pod, pod_claim, name, ephemeral=ephemeral)
        if pod_claim is None or error:
            return PodClaims(fault=error)
        if is_fully_bound(pod_claim):
            bound.append(pod_claim)
        elif not pod_claim["spec"].get("volumeName") and binds_late(storage_class(Key("", class_of_claim(pod_claim)))):
            late.append(pod_claim)
        else:
            immediate = True
    if immediate:
        return PodClaims(fault=_UNBOUND)
    return PodClaims(tuple(bound), tuple(sorted(late, key=requested_bytes)))


def _claim_error(pod: Object, claim: Object | None, name: str, *, ephemeral: bool) -> str:
    if claim is None:
        if ephemeral:
            return f'waiting for ephemeral volume controller to create the persistentvolumeclaim "{name}"'
        return f'persistentvolumeclaim "{name}" not found'
    if (claim.get("status") or {}).get("phase") == "Lost":
        volume = claim["spec"].get("volumeName") or ""
        return f'persistentvolumeclaim "{name}" bound to non-existent persistentvolume "{volume}"'
    if claim["metadata"].get("deletionTimestamp"):
        return f'persistentvolumeclaim "{name}" is being deleted'
    if ephemeral and not belongs(claim, pod):
        namespace = pod["metadata"]["namespace"]
        owner = f"{namespace}/{pod['metadata']['name']}"
        return f"PVC {namespace}/{name} was not created for pod {owner} (pod is not owner)"
    return ""
