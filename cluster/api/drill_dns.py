"""The Service with which a drill asks cluster DNS for a view in which production's names lead to the drill. Pure."""

from collections.abc import Mapping

from cluster.machinery.names import dns_label
from cluster.machinery.objects import Object, annotations_of, key_of

SERVICE = "hanse-drill-dns"
NAMESPACES = "backup.hanse.io/namespaces"
"""Annotation of that Service: `PRODUCTION=TEMPORARY` for each of the drill's namespaces, separated by commas."""
_PREFIXES = ("drill-", "preview-")
_MAX_NAMESPACES = 100
"""Each query is compared with all of them."""


def view_service(namespace: str, namespaces: Mapping[str, str]) -> Object:
    """Return the Service at whose address the cluster DNS of each node answers. Its label keeps kube-proxy away."""
    metadata = {
        "name": SERVICE,
        "namespace": namespace,
        "labels": {"service.kubernetes.io/service-proxy-name": "cluster-dns"},
        "annotations": {NAMESPACES: ",".join(map("=".join, namespaces.items()))},
    }
    ports = [{"name": protocol.lower(), "protocol": protocol, "port": 53} for protocol in ("UDP", "TCP")]
    return {"apiVersion": "v1", "kind": "Service", "metadata": metadata, "spec": {"ports": ports}}


def requested_view(service: Object) -> dict[str, str]:
    """
    Return the temporary namespace for each of production's, or nothing for any other Service.

    A view takes an address and two sockets on every node, so an ordinary namespace cannot ask for one.
    """
    namespace, name = key_of(service)
    if name != SERVICE or not namespace.startswith(_PREFIXES):
        return {}
    pairs = dict(pair.partition("=")[::2] for pair in annotations_of(service).get(NAMESPACES, "").split(","))
    return {} if len(pairs) > _MAX_NAMESPACES or any(map(dns_label, (*pairs, *pairs.values()))) else pairs
