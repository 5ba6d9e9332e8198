"""Read the Pod fields that NetworkPolicies need, from a complete Pod or one reduced by `trimmed`."""

from collections.abc import Iterator

from cluster.kube_proxy.pod_address import address_in
from cluster.machinery.objects import Object
from cluster.net.families import IPV4, Family

_METADATA = ("name", "namespace", "uid", "resourceVersion", "labels")


def trimmed(pod: Object) -> Object:
    """Reduce a Pod to the fields that are cached for every Pod in the cluster."""
    spec, status = pod.get("spec") or {}, pod.get("status") or {}
    metadata = pod["metadata"]
    kept: Object = {
        "metadata": {name: metadata[name] for name in _METADATA if name in metadata},
        "spec": {"nodeName": spec.get("nodeName") or ""},
        "status": {"phase": status.get("phase") or "", "podIP": status.get("podIP") or ""},
    }
    if len(status.get("podIPs") or ()) > 1:
        kept["status"]["podIPs"] = status["podIPs"]
    if spec.get("hostNetwork"):
        kept["spec"]["hostNetwork"] = True
    ports = [port for port in _ports(pod) if port.get("name")]
    if ports:
        kept["spec"]["containers"] = [{"ports": ports}]
    return kept


def address_of(pod: Object, family: Family = IPV4) -> str:
    """Return the Pod's IP, or an empty string if it has none, has finished or uses the host network."""
    status = pod.get("status") or {}
    finished = status.get("phase") in ("Succeeded", "Failed")  # its IP may be reassigned
    return "" if finished or (pod.get("spec") or {}).get("hostNetwork") else address_in(status, family)


def ports_named(pod: Object, name: str, protocol: str) -> list[int]:
    """Container ports with this name. `protocol` in lower case."""
    return [
        int(port["containerPort"])
        for port in _ports(pod)
        if port.get("name") == name and (port.get("protocol") or "TCP").lower() == protocol
    ]


def _ports(pod: Object) -> Iterator[Object]:
    spec = pod.get("spec") or {}
    for container in (*(spec.get("containers") or ()), *(spec.get("initContainers") or ())):
        yield from container.get("ports") or ()
