"""The room for new volumes on a Node's own disks, which a driver publishes only after the Node has joined. Pure."""

from collections import defaultdict

from cluster.api.storage.claims import capacity_bytes, class_of_claim, class_of_volume
from cluster.api.storage.classes import LOCAL_PROVISIONER
from cluster.machinery.objects import Key, Object, key_of, name_of
from cluster.machinery.pod_claims import claim_names
from cluster.node_autoscaler.local_data import selected_values
from cluster.node_autoscaler.snapshot import Snapshot, by_name
from cluster.scheduler.volumes.capacity import largest_volume


class NodeStorage:
    def __init__(self, snapshot: Snapshot) -> None:
        self._volumes = [volume for volume in snapshot.volumes if volume["spec"].get("nodeAffinity")]
        self._records = snapshot.replica_records
        self._provisioners = {name: obj["provisioner"] for name, obj in by_name(snapshot.storage_classes).items()}
        self.local_classes = [name for name, driver in self._provisioners.items() if driver == LOCAL_PROVISIONER]
        """The StorageClasses that every Node serves."""
        self._unbound = {
            key_of(claim)
            for claim in snapshot.volume_claims
            if not claim["spec"].get("volumeName") and class_of_claim(claim) in self.local_classes
        }
        self.free: defaultdict[str, dict[str, int]] = defaultdict(dict)
        """Bytes by Node and StorageClass. A driver's own topology label has the Node's name as its value."""
        for capacity in snapshot.capacities:
            for value in ((capacity.get("nodeTopology") or {}).get("matchLabels") or {}).values():
                self.free[value][capacity["storageClassName"]] = largest_volume(capacity)

    def creates_local_volume(self, pod: Object) -> bool:
        """Return whether the Pod has a claim that outlives it and will get a volume on its Node's own disk."""
        namespace = key_of(pod).namespace
        return any(Key(namespace, name) in self._unbound for name, is_ephemeral in claim_names(pod) if not is_ephemeral)

    def when_empty(self, node: str) -> dict[str, int]:
        """Return the bytes that each StorageClass would offer on the Node without its volumes."""
        used: defaultdict[str | None, int] = defaultdict(int)
        for volume in self._volumes:
            record = self._records.get(name_of(volume))
            if node in selected_values(volume) or (record and node in record.others):
                used[self._provisioners.get(class_of_volume(volume))] += capacity_bytes(volume)
        return {name: free + used[self._provisioners.get(name)] for name, free in self.free[node].items()}
