"""
The PersistentVolumes available to delayed claims, and assumed bindings that are not yet written.

Pure. Source: kube-scheduler, plugins/volumebinding/assume_cache.go.
"""

from collections import defaultdict
from dataclasses import dataclass, field

from cluster.api.storage.annotations import SELECTED_NODE
from cluster.api.storage.claims import annotation, class_of_claim, class_of_volume
from cluster.machinery.objects import Key, Object, key_of

_Volumes = dict[str, Object]


@dataclass(slots=True, eq=False)
class AssumedBinding:
    """An assumed binding of a claim. All Pods that use the claim share it, and the first one writes it."""

    claim: Object
    node_name: str
    volume: Object | None
    """None if a volume must be provisioned on the Node."""
    pods: set[str] = field(default_factory=set)
    """The UIDs of the Pods that share the binding."""
    written: bool = False
    version: int = 0
    """The resourceVersion of the claim or volume after the write."""
    fault: str = ""
    """Why the write failed."""


class FreeVolumes:
    def __init__(self) -> None:
        self._free: defaultdict[str, _Volumes] = defaultdict(dict)
        """Volumes without a claim, by class."""
        self._held: defaultdict[Key, _Volumes] = defaultdict(dict)
        """Volumes with a claimRef, by claim."""
        self._promises: dict[str, AssumedBinding] = {}
        """Assumed bindings by claim UID."""
        self._taken: dict[str, AssumedBinding] = {}
        """Assumed bindings by volume name."""

    # --- event handlers ---

    def set(self, volume: Object) -> None:
        self._bucket(volume)[volume["metadata"]["name"]] = volume

    def replace(self, old: Object, new: Object) -> None:
        self.remove(old)
        self.set(new)

    def remove(self, volume: Object) -> None:
        self._bucket(volume).pop(volume["metadata"]["name"], None)
        holder = volume["spec"].get("claimRef")
        key = _key_of(holder) if holder else None
        if key is not None and not self._held[key]:
            del self._held[key]

    def _bucket(self, volume: Object) -> _Volumes:
        holder = volume["spec"].get("claimRef")
        return self._held[_key_of(holder)] if holder else self._free[class_of_volume(volume)]

    # --- lookups ---

    def candidates(self, claim: Object) -> list[Object]:
        """Return the volumes reserved for the claim and the unclaimed volumes of its class."""
        name, key = class_of_claim(claim), key_of(claim)
        volumes = [volume for volume in self._held.get(key, {}).values() if class_of_volume(volume) == name]
        for volume in self._free.get(name, {}).values():
            taken = self._taken.get(volume["metadata"]["name"])
            if taken is None:
                volumes.append(volume)
            elif taken.claim["metadata"]["uid"] == claim["metadata"]["uid"]:
                volumes.append({**volume, "spec": {**volume["spec"], "claimRef": reference(claim)}})
        return volumes

    def selected_node(self, claim: Object) -> str | None:
        """Return the Node selected for provisioning the claim's volume, if any."""
        promise = self._promises.get(claim["metadata"]["uid"])
        if promise is None:
            return annotation(claim, SELECTED_NODE)
        return promise.node_name if promise.volume is None else None

    # --- assumed bindings ---

    def promise(self, claim: Object, node_name: str, volume: Object | None, pod_uid: str) -> AssumedBinding:
        uid = claim["metadata"]["uid"]
        assumed = self._promises.get(uid)
        if assumed is None:
            assumed = self._promises[uid] = AssumedBinding(claim, node_name, volume)
            if volume is not None:
                self._taken[volume["metadata"]["name"]] = assumed
        assumed.pods.add(pod_uid)
        return assumed

    def forget(self, promise: AssumedBinding, pod_uid: str) -> None:
        """Drop a Pod from an assumed binding once the Pod is bound or has failed."""
        promise.pods.discard(pod_uid)
        if promise.pods:
            return
        self._promises.pop(promise.claim["metadata"]["uid"], None)
        if promise.volume is not None:
            self._taken.pop(promise.volume["metadata"]["name"], None)


def reference(claim: Object) -> Object:
    """Return the claimRef for a claim."""
    metadata = claim["metadata"]
    return {
        "kind": "PersistentVolumeClaim",
        "apiVersion": "v1",
        "namespace": metadata["namespace"],
        "name": metadata["name"],
        "uid": metadata["uid"],
        "resourceVersion": metadata.get("resourceVersion") or "",
    }


def _key_of(holder: Object) -> Key:
    return Key(holder.get("namespace") or "", holder.get("name") or "")
