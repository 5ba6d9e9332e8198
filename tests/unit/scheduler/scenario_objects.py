"""Build Nodes and Pods from their short descriptions in tests/scenarios/scheduler."""

from typing import Any

from cluster.scheduler.pod_info import PodInfo

_serial = iter(range(100_000))


def node_of(description: dict[str, Any]) -> dict[str, Any]:
    amounts = {
        "cpu": description.get("cpu", "4"),
        "memory": description.get("memory", "8Gi"),
        "pods": str(description.get("pods", 110)),
    }
    return {
        "metadata": {
            "name": description["name"],
            "labels": {"kubernetes.io/hostname": description["name"], **description.get("labels", {})},
        },
        "spec": {"taints": description.get("taints", []), "unschedulable": description.get("unschedulable", False)},
        "status": {
            "allocatable": amounts | description.get("resources", {}),
            "declaredFeatures": description.get("features", []),
            "images": [{"names": [name], "sizeBytes": size} for name, size in description.get("images", {}).items()],
        },
    }


def pod_of(description: dict[str, Any]) -> PodInfo:
    number = next(_serial)
    requests = {key: description[key] for key in ("cpu", "memory") if key in description} | description.get(
        "requests", {}
    )
    container: dict[str, Any] = {
        "name": "c",
        "image": description.get("image", "web:1"),
        "resources": {"requests": requests},
    }
    if "hostPort" in description:
        container["ports"] = [{"containerPort": description["hostPort"], "hostPort": description["hostPort"]}]
    owner = [{"uid": description.get("owner"), "kind": "ReplicaSet", "name": "rs", "controller": True}]
    return PodInfo.of(
        {
            "metadata": {
                "name": description.get("name", f"p{number}"),
                "namespace": description.get("namespace", "default"),
                "uid": f"u{number}",
                "labels": description.get("labels", {}),
                "ownerReferences": owner if "owner" in description else [],
                **({"deletionTimestamp": "2026-01-01T00:00:00Z"} if description.get("leaving") else {}),
            },
            "spec": {
                "containers": [container],
                "priority": description.get("priority", 0),
                **({"nodeName": description["node"]} if "node" in description else {}),
                **description.get("spec", {}),
            },
            "status": {"startTime": description.get("started"), "conditions": description.get("conditions", [])}
            | description.get("status", {}),
        }
    )
