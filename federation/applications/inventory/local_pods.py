"""Tells the Pods that belong to a member from those that a deletion at the federation has yet to reach. Pure."""

from collections.abc import Iterable

from cluster.data.applications.workloads import mounted_claims
from cluster.data.kinds import WORKLOADS
from cluster.machinery.objects import Object
from federation.membership.retention.marks import is_managed

_KINDS = {(kind.api_version, kind.kind) for kind in WORKLOADS}


def claims_of_local_pods(objects: Iterable[Object]) -> set[str]:
    """
    Return the claims of the Pods that exist only in the member and will stay, given its Pods and built-in workloads.

    After `helm uninstall`, Pods still run until the federation has deleted their workload's copy, and the garbage
    collector has noticed that.
    """
    by_uid = {obj["metadata"]["uid"]: obj for obj in objects}

    def stays(obj: Object | None, seen: frozenset[str] = frozenset()) -> bool:
        if obj is None or is_managed(obj) or obj["metadata"].get("deletionTimestamp"):
            return False
        return all(
            stays(by_uid.get(owner["uid"]), seen | {owner["uid"]})
            for owner in obj["metadata"].get("ownerReferences") or ()
            if owner.get("controller") and (owner["apiVersion"], owner["kind"]) in _KINDS and owner["uid"] not in seen
        )

    pods = (obj for obj in by_uid.values() if obj["kind"] == "Pod" and stays(obj))
    return {name for pod in pods for name in mounted_claims(pod).values()}
