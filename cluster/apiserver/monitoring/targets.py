"""
Prometheus HTTP service discovery (http_sd_configs). The reader needs no permission to read Nodes or Pods.

- /metrics/nodes: the kubelet of every node
- /metrics/pods: Pods whose prometheus.io/scrape annotation is "true"
"""

import re
from collections.abc import Callable, Iterable, Iterator

import orjson

from cluster.machinery.objects import Object
from cluster.machinery.status_errors import ApiError
from cluster.net.families import host_and_port

NODES_PATH, PODS_PATH = "/metrics/nodes", "/metrics/pods"
_ANNOTATION = "prometheus.io/"
SCRAPE_ANNOTATION = f"{_ANNOTATION}scrape"
_PORT = re.compile(r"[0-9]{1,5}")


def node_targets(nodes: Iterable[Object], address_of: Callable[[str], tuple[str, int]]) -> bytes:
    """
    Return the kubelet scrape targets.

    Args:
        address_of: Returns the host and port of a node's kubelet, or raises ApiError if it has reported none.
    """
    targets = []
    for node in nodes:
        name = node["metadata"]["name"]
        try:
            host, port = address_of(name)
        except ApiError:
            continue  # the node is joining or being deleted
        targets.append({"targets": [host_and_port(host, port)], "labels": {"instance": name, "node": name}})
    return orjson.dumps(targets)


def pod_targets(pods: Iterable[Object]) -> bytes:
    """Return the Pod scrape targets. Annotations can set port, path and scheme; the default is the first TCP port."""
    targets = []
    for pod in pods:
        annotations, status = pod["metadata"].get("annotations") or {}, pod.get("status") or {}
        if annotations.get(SCRAPE_ANNOTATION) != "true" or status.get("phase") != "Running":
            continue
        port = str(annotations.get(f"{_ANNOTATION}port") or next(_ports(pod), ""))
        if not status.get("podIP") or not _PORT.fullmatch(port):
            continue
        labels = {
            "namespace": pod["metadata"]["namespace"],
            "pod": pod["metadata"]["name"],
            "node": pod["spec"].get("nodeName") or "",
            "__metrics_path__": annotations.get(f"{_ANNOTATION}path") or "/metrics",
            "__scheme__": "https" if annotations.get(f"{_ANNOTATION}scheme") == "https" else "http",
        }
        targets.append({"targets": [host_and_port(status["podIP"], int(port))], "labels": labels})
    return orjson.dumps(targets)


def _ports(pod: Object) -> Iterator[int]:
    for container in pod["spec"].get("containers") or ():
        for port in container.get("ports") or ():
            if port.get("protocol", "TCP") == "TCP":
                yield port["containerPort"]
