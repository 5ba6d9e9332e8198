"""A workload with data, for the tests of recovery and upgrades."""

from federation.api.resources import PLACEMENTS
from federation.placement.secret_uses import NEEDED_IN

WIKI = """
apiVersion: v1
kind: Namespace
metadata: {name: wiki}
---
apiVersion: federation.hanse.io/v1beta1
kind: PropagationPolicy
metadata: {name: east-else-west, namespace: wiki}
spec:
  resourceSelectors: [{apiVersion: apps/v1, kind: Deployment}, {apiVersion: v1, kind: PersistentVolumeClaim}]
  placement:
    clusterAffinities: [{affinityName: home, clusterNames: [east]}, {affinityName: spare, clusterNames: [west]}]
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: pages, namespace: wiki}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: wiki, namespace: wiki}
spec:
  selector: {matchLabels: {app: wiki}}
  template:
    metadata: {labels: {app: wiki}}
    spec:
      containers: [{name: wiki, image: registry.test/wiki:1, volumeMounts: [{name: pages, mountPath: /data}]}]
      volumes: [{name: pages, persistentVolumeClaim: {claimName: pages}}]
"""


def secret(word):
    metadata = {"name": "password", "namespace": "default", "annotations": {NEEDED_IN: "east,west"}}
    return {"apiVersion": "v1", "kind": "Secret", "metadata": metadata, "stringData": {"word": word}}


def is_settled(api):
    """Return whether every member has applied the current generation of every Placement."""
    for one in api.items(PLACEMENTS):
        status = one.get("status") or {}
        if one["spec"].get("tombstones") or one["spec"].get("evicting"):
            return False
        reasons = [each["reason"] for each in status.get("conditions") or () if each["type"] == "Applied"]
        if reasons not in (["Everywhere"], ["NoCluster"]):
            return False
    return True
