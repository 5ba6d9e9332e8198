"""The link from an EndpointSlice to its Service."""

from cluster.machinery.objects import Key, Object

SERVICE_LABEL = "kubernetes.io/service-name"
"""The EndpointSlice label that names its Service."""
ROUTED_LABEL = "hanse.io/routed"
"""If "true", hosts outside the cluster may connect to the slice's Pods. A federation sets it for direct imports."""


def service_of(endpoint_slice: Object) -> Key:
    """
    Return the key of the Service that an EndpointSlice names.

    The label is optional and may have any value, so the name may be empty or invalid for a Service.
    """
    metadata = endpoint_slice.get("metadata") or {}
    return Key(metadata.get("namespace") or "", (metadata.get("labels") or {}).get(SERVICE_LABEL) or "")
