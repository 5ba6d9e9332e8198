"""
The ClusterProfile kind, and the profile that describes a Cluster. Pure, except for reading the definition.

Source: KEP-4322 (ClusterProfile API) and KEP-2149 (the property that identifies a cluster).
"""

import functools
from pathlib import Path

import yaml

from cluster.api.custom_resource import established
from cluster.api.resources import Resource
from cluster.machinery.objects import Object, condition_of
from federation.api.kinds import SYSTEM_NAMESPACE

CLUSTER_PROFILES = Resource("multicluster.x-k8s.io", "v1alpha1", "clusterprofiles", "ClusterProfile", True)
MANAGER_LABEL = "x-k8s.io/cluster-manager"
MANAGER = "hanse"
SET_LABEL = "multicluster.x-k8s.io/clusterset"
"""On the namespace of the profiles. Its value is the name of the cluster set."""
_MAX_VALUE = 1024


@functools.cache
def definition() -> Object:
    """Return the established CRD. The result is shared and must not be modified."""
    return established(yaml.safe_load((Path(__file__).parent / "clusterprofiles.yaml").read_text()))


def profile_of(cluster: Object) -> Object:
    """Return the profile without its status."""
    name = cluster["metadata"]["name"]
    labels = {**(cluster["metadata"].get("labels") or {}), MANAGER_LABEL: MANAGER}
    return {
        "apiVersion": CLUSTER_PROFILES.api_version,
        "kind": CLUSTER_PROFILES.kind,
        "metadata": {"name": name, "namespace": SYSTEM_NAMESPACE, "labels": labels},
        "spec": {"displayName": name, "clusterManager": {"name": MANAGER}},
    }


def status_of(cluster: Object) -> Object:
    """Return the profile's status. It has no probe times, so it changes only when the cluster does."""
    spec, status = cluster.get("spec") or {}, cluster.get("status") or {}
    properties = {
        "cluster.clusterset.k8s.io": cluster["metadata"]["name"],
        "topology.kubernetes.io/region": spec.get("region") or status.get("region"),
        "federation.hanse.io/zones": ",".join(spec.get("zones") or status.get("zones") or ()),
        "federation.hanse.io/provider": spec.get("provider"),
        "federation.hanse.io/sync-mode": spec.get("syncMode"),
    }
    fields = {
        "conditions": [_health(cluster)],
        "version": {"kubernetes": version} if (version := status.get("kubernetesVersion")) else None,
        "properties": [{"name": name, "value": value[:_MAX_VALUE]} for name, value in properties.items() if value],
        "accessProviders": _access_providers(spec),
    }
    return {field: value for field, value in fields.items() if value}


def _health(cluster: Object) -> Object:
    ready = condition_of(cluster, "Ready")
    return {
        "type": "ControlPlaneHealthy",
        "status": ready.get("status") or "Unknown",
        "reason": ready.get("reason") or "NotProbed",
        "message": ready.get("message") or "",
        "lastTransitionTime": ready.get("lastTransitionTime") or cluster["metadata"]["creationTimestamp"],
    }


def _access_providers(spec: Object) -> list[Object]:
    addresses = spec.get("serverAddressByClientCIDRs")
    if not addresses or spec.get("syncMode") == "Pull":
        return []
    address = addresses[0]["serverAddress"]
    connection = {"server": address if "://" in address else f"https://{address}"}
    if spec.get("caBundle"):
        connection["certificate-authority-data"] = spec["caBundle"]
    return [{"name": MANAGER, "cluster": connection}]
