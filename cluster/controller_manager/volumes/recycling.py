"""
The rules of the Recycle reclaim policy, and the Pod that empties a volume. Pure; recycler.py applies them.

Source: upstream pkg/volume/plugins.go and pkg/volume/util/recyclerclient.
"""

import hashlib

from cluster.api.storage.claims import capacity_bytes
from cluster.machinery.objects import Object
from cluster.settings import WEB_DEMO_IMAGE

NAMESPACE = "kube-system"
LABEL = "hanse.io/recycles"
"""The label of a recycler Pod, with the UID of its volume."""
NO_RECYCLER = "No recycler plugin found for the volume!"
_LEAST_SECONDS = {"hostPath": 60, "nfs": 300}
_SECONDS_PER_GIB = 30
_SCRUB = r'find /scrub -mindepth 1 -maxdepth 1 -exec rm -rf {} \; && test -z "$(ls -A /scrub)"'
"""BusyBox's find has no -delete."""


def is_recyclable(volume: Object) -> bool:
    spec = volume["spec"]
    return spec.get("persistentVolumeReclaimPolicy") == "Recycle" and any(map(spec.get, _LEAST_SECONDS))


def is_due(volume: Object) -> bool:
    """Return whether the volume is released and waits to be emptied."""
    status = volume.get("status") or {}
    return (
        is_recyclable(volume)
        and bool((volume["spec"].get("claimRef") or {}).get("uid"))
        and not volume["metadata"].get("deletionTimestamp")
        and status.get("phase") in ("Released", "Failed")
        # A release that could not recycle kept this data, and an upgrade must not delete it.
        and status.get("message") != NO_RECYCLER
    )


def recycler_pod(volume: Object, node: str) -> Object:
    """Return the Pod that empties the volume on a Node, or on any suitable Node if `node` is empty."""
    spec, metadata = volume["spec"], volume["metadata"]
    source = next(field for field in _LEAST_SECONDS if spec.get(field))
    # The name depends on the claim, so that a Pod that is left from an earlier release never counts as done.
    suffix = hashlib.sha256(f"{metadata['uid']}/{spec['claimRef']['uid']}/{node}".encode()).hexdigest()[:10]
    required = (spec.get("nodeAffinity") or {}).get("required")
    affinity = {"affinity": {"nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": required}}}
    container = {
        "name": "pv-recycler",
        "image": WEB_DEMO_IMAGE,
        "command": ["/bin/sh", "-c", _SCRUB],
        "volumeMounts": [{"name": "volume", "mountPath": "/scrub"}],
        "terminationMessagePolicy": "FallbackToLogsOnError",
    }
    return {
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": {
            "name": f"recycler-for-{metadata['name'][:39].rstrip('.-')}-{suffix}",
            "namespace": NAMESPACE,
            "labels": {LABEL: metadata["uid"]},
            "ownerReferences": [
                {"apiVersion": "v1", "kind": "PersistentVolume", "name": metadata["name"], "uid": metadata["uid"]}
            ],
        },
        "spec": {
            "restartPolicy": "Never",
            "automountServiceAccountToken": False,
            "terminationGracePeriodSeconds": 0,
            "activeDeadlineSeconds": max(_LEAST_SECONDS[source], _SECONDS_PER_GIB * capacity_bytes(volume) // 2**30),
            "containers": [container],
            "volumes": [{"name": "volume", source: spec[source]}],
            **({"nodeName": node} if node else affinity if required else {}),
            **({"tolerations": [{"operator": "Exists"}]} if node or required else {}),
        },
    }


def failure_of(pod: Object) -> str:
    """Return why a recycler Pod failed."""
    status = pod["status"]
    states = [
        (container.get("state") or {}).get("terminated") or {} for container in status.get("containerStatuses") or ()
    ]
    detail = status.get("message") or next((state["message"] for state in states if state.get("message")), "")
    detail = detail.strip()[:500] or "it exited with an error"
    return f"Recycle failed: pod {NAMESPACE}/{pod['metadata']['name']}: {detail}"
