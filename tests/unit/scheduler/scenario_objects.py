"""Build Nodes and Pods from their short descriptions in tests/scenarios/scheduler."""

from typing import Any

from cluster.scheduler.pod_info import PodInfo

_serial = iter(range(100_000))


def node_of(given: dict[str, Any]) -> dict[str, Any]:
    amounts = {"cpu": given.get("cpu", "4"), "memory": given.get("memory", "8Gi"), "pods": str(given.get("pods", 110))}
    return {
        "metadata": {
            "name": given["name"],
            "labels": {"kubernetes.io/hostname": given["name"], **given.get("labels", {})},
        },
        "spec": {"taints": given.get("taints", []), "unschedulable": given.get("unschedulable", False)},
        "status": {
            "allocatable": amounts | given.get("resources", {}),
            "declaredFeatures": given.get("features", []),
            "images": [{"names": [name], "sizeBytes": size} for name, size in given.get("images", {}).items()],
        },
    }


def pod_of(given: dict[str, Any]) -> PodInfo:
    number = next(_serial)
    requests = {key: given[key] for key in ("cpu", "memory") if key in given} | given.get("requests", {})
    container: dict[str, Any] = {
        "name": "c",
        "image": given.get("image", "web:1"),
        "resources": {"requests": requests},
    }
    if "hostPort" in given:
        container["ports"] = [{"containerPort": given["hostPort"], "hostPort": given["hostPort"]}]
    owner = [{"uid": given.get("owner"), "kind": "ReplicaSet", "name": "rs", "controller": True}]
    return PodInfo.of(
        {
            "metadata": {
                "name": given.get("name", f"p{number}"),
                "namespace": given.get("namespace", "default"),
                "uid": f"u{number}",
                "labels": given.get("labels", {}),
                "ownerReferences": owner if "owner" in given else [],
                **({"deletionTimestamp": "2026-01-01T00:00:00Z"} if given.get("leaving") else {}),
            },
            "spec": {
                "containers": [container],
                "priority": given.get("priority", 0),
                **({"nodeName": given["node"]} if "node" in given else {}),
                **given.get("spec", {}),
            },
            "status": {"startTime": given.get("started"), "conditions": given.get("conditions", [])}
            | given.get("status", {}),
        }
    )
