"""
Describes the shadow ReplicaSets of a Deployment, one for each revision. Pure.

The real ReplicaSets are in the members. kubectl reads a Deployment's history from the shadows, and Helm 3 considers a
Deployment ready only when the shadow of its Pod template has enough ready Pods. Shadows are labelled local, so they are
not propagated.
Source: helm, pkg/kube/ready.go; kubernetes, pkg/controller/deployment/util (GetNewReplicaSet).
"""

import hashlib

import orjson

from cluster.api.resources import REPLICA_SETS
from cluster.data.applications.carrying.table import LOCAL
from cluster.machinery.objects import Object, copy_object
from federation.placement.not_propagated import SHADOW

HASH = "pod-template-hash"
_COUNTS = ("replicas", "fullyLabeledReplicas", "readyReplicas", "availableReplicas")


def shadow_of(deployment: Object) -> Object:
    """Return the shadow ReplicaSet of a Deployment's current Pod template."""
    metadata, spec = deployment["metadata"], deployment["spec"]
    template = copy_object(spec["template"])
    digest = hashlib.blake2b(orjson.dumps(template, option=orjson.OPT_SORT_KEYS), digest_size=5).hexdigest()
    labels = {**((template.get("metadata") or {}).get("labels") or {}), HASH: digest}
    template["metadata"] = {**(template.get("metadata") or {}), "labels": labels}
    selector = copy_object(spec["selector"])
    selector["matchLabels"] = {**(selector.get("matchLabels") or {}), HASH: digest}
    return {
        "apiVersion": REPLICA_SETS.api_version,
        "kind": REPLICA_SETS.kind,
        "metadata": {
            "name": f"{metadata['name'][:240]}-{digest}",
            "namespace": metadata["namespace"],
            "labels": {**labels, LOCAL: "true", SHADOW: "true"},
            "ownerReferences": [owner_reference(deployment, "Deployment")],
        },
        "spec": {"replicas": spec.get("replicas", 1), "selector": selector, "template": template},
    }


def owner_reference(owner: Object, kind: str) -> Object:
    metadata = owner["metadata"]
    return {"apiVersion": "apps/v1", "kind": kind, "name": metadata["name"], "uid": metadata["uid"], "controller": True}


def status_for(deployment: Object, shadow: Object) -> Object:
    """Return the shadow's status. Only Pods of the current template count, once every member has observed it."""
    status = deployment.get("status") or {}
    current = status.get("observedGeneration") == deployment["metadata"].get("generation")
    updated = status.get("updatedReplicas") or 0 if current else 0
    old = max(0, (status.get("replicas") or 0) - updated)  # the ready Pods may be these
    ready = max(0, min(updated, (status.get("readyReplicas") or 0) - old))
    available = max(0, min(updated, (status.get("availableReplicas") or 0) - old))
    counts = dict(zip(_COUNTS, (updated, updated, ready, available), strict=True))
    new_status: Object = {name: count for name, count in counts.items() if count or name == "replicas"}
    return {**new_status, "observedGeneration": shadow["metadata"].get("generation") or 1}
