"""Nodes, local volumes and their claims."""

from typing import Any

from cluster.machinery.objects import Object

HOST = "kubernetes.io/hostname"


def node(name: str, zone: str = "a") -> Object:
    return {"metadata": {"name": name, "labels": {"kubernetes.io/hostname": name, "zone": zone}}}


def volume(name: str, key: str, value: str, **spec: Any) -> Object:
    expression = {"key": key, "operator": "In", "values": [value]}
    affinity = {"required": {"nodeSelectorTerms": [{"matchExpressions": [expression]}]}}
    holder = {"namespace": "shop", "name": name, "uid": f"uid-{name}"}
    return {"metadata": {"name": name, "uid": name}, "spec": {"nodeAffinity": affinity, "claimRef": holder, **spec}}


def claim(name: str, **metadata: str) -> Object:
    return {"metadata": {"namespace": "shop", "name": name, "uid": f"uid-{name}", **metadata}}
