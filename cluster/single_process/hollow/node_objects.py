"""The Node object of a simulated Node. No I/O."""

import datetime as dt
import ipaddress
import uuid

from cluster import settings
from cluster.api import versions
from cluster.kubelet.node import status as kubelet
from cluster.kubelet.runtime.interface import RuntimeStatus, RuntimeVersion
from cluster.machinery.objects import Object
from cluster.machinery.timestamps import format_time
from cluster.version import NODE_ANNOTATION, VERSION

_CAPACITY = {"cpu": "32", "memory": "256Gi", "pods": "110", "ephemeral-storage": "1Ti"}
_NODE_NETWORK = ipaddress.IPv4Network("198.18.0.0/15")
"""Reserved for tests by RFC 2544."""
_SPARE_POD_NETWORK = ipaddress.IPv4Network("100.64.0.0/10")


def host_ip(index: int) -> str:
    return str(_NODE_NETWORK[index + 1])


def spare_pod_cidr(index: int) -> str:
    """Return the Pod range of a Node for which the cluster's range has no room."""
    return f"{_SPARE_POD_NETWORK[index * 256]}/24"


def node(name: str, pod_cidr: str | None) -> Object:
    metadata = {
        "name": name,
        "labels": kubelet.default_labels(name, "amd64"),
        "annotations": {NODE_ANNOTATION: VERSION},
    }
    spec = {"podCIDR": pod_cidr, "podCIDRs": [pod_cidr]} if pod_cidr else {}
    return {"apiVersion": "v1", "kind": "Node", "metadata": metadata, "spec": spec}


def node_status(name: str, index: int, kubelet_port: int, now: dt.datetime) -> Object:
    identifier = uuid.uuid5(uuid.NAMESPACE_DNS, name)
    machine = kubelet.MachineFacts(
        cpus=0,
        memory_bytes=0,
        disk_bytes=0,
        kernel="0.0.0",
        os_image="Simulated node",
        machine_id=identifier.hex,
        system_uuid=str(identifier),
        boot_id=str(identifier),
    )
    runtime = RuntimeVersion(settings.HOLLOW_RUNTIME, versions.full_version(), "v1")
    return {
        "capacity": _CAPACITY,
        "allocatable": _CAPACITY,
        "conditions": kubelet.conditions((), "", False, (), format_time(now), ()),
        "addresses": [
            {"type": "InternalIP", "address": host_ip(index)},
            {"type": "Hostname", "address": name},
            # The apiserver prefers this address, so that it never connects to the other two.
            {"type": "InternalDNS", "address": "localhost"},
        ],
        "daemonEndpoints": {"kubeletEndpoint": {"Port": kubelet_port}},
        "nodeInfo": kubelet.node_info(machine, runtime),
        **kubelet.runtime_features(RuntimeStatus(supplemental_groups_policy=True)),
    }
