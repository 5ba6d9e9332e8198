"""Helpers that create already bound claims, as the binder would."""

from pathlib import Path
from typing import Any

from cluster.api import resources
from cluster.client.rest import ApiClient
from cluster.machinery.objects import Object

CLAIMS, VOLUMES = resources.named("persistentvolumeclaims"), resources.named("persistentvolumes")


async def bound_claim(client: ApiClient, namespace: str, name: str, source: Object, **spec: Any) -> str:
    """Create a claim and its PersistentVolume, and return the volume's name."""
    volume = f"{namespace}-{name}"
    common = {"accessModes": ["ReadWriteOnce"], "storageClassName": "", **spec}
    claim = await client.create(
        CLAIMS,
        {
            "metadata": {"name": name},
            "spec": {**common, "volumeName": volume, "resources": {"requests": {"storage": "1Gi"}}},
        },
        namespace=namespace,
    )
    reference = {"kind": "PersistentVolumeClaim", "namespace": namespace, "name": name, "uid": claim["metadata"]["uid"]}
    await client.create(
        VOLUMES,
        {
            "metadata": {"name": volume},
            "spec": {**common, "capacity": {"storage": "1Gi"}, "claimRef": reference, **source},
        },
    )
    status = {"status": {"phase": "Bound", "capacity": {"storage": "1Gi"}, "accessModes": common["accessModes"]}}
    await client.patch(CLAIMS, name, status, namespace=namespace, subresource="status")
    return volume


def local(path: Path, node: str) -> Object:
    """Return the PersistentVolume spec for a local directory on a node."""
    term = {"matchExpressions": [{"key": "kubernetes.io/hostname", "operator": "In", "values": [node]}]}
    return {"local": {"path": str(path)}, "nodeAffinity": {"required": {"nodeSelectorTerms": [term]}}}
