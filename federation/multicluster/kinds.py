"""The Multi-Cluster Services API kinds, which the federation installs in members that lack them."""

import functools
import hashlib
from pathlib import Path

import yaml

from cluster.api.custom_resource import established
from cluster.api.resources import Resource
from cluster.dns.clusterset import CLUSTER_LABEL, SERVICE_LABEL
from cluster.machinery.objects import Key, Object, copy_object

GROUP = "multicluster.x-k8s.io"
EXPORTS = Resource(GROUP, "v1beta1", "serviceexports", "ServiceExport", True)
IMPORTS = Resource(GROUP, "v1beta1", "serviceimports", "ServiceImport", True)
IMPORTED = "federation.hanse.io/imported"
"""Label on every object created by an import. Its value is the name of the imported Service."""
THROUGH_GATEWAY = "federation.hanse.io/service-gateway"
"""Label on an imported EndpointSlice whose endpoints are the member's gateway Pods, which write them."""
MANAGED_BY = "endpointslice.kubernetes.io/managed-by"
SERVICE_NAME = "kubernetes.io/service-name"
NETWORK = "federation.hanse.io/network"
"""Cluster label. Pods can reach each other only across clusters with the same value."""
UNENCRYPTED = "federation.hanse.io/unencrypted-imports"
"""Annotation of a ServiceExport, or for all of them, of the federation's Namespace `federation-system`."""
ALLOW, FORBID = "Allow", "Forbid"
ALWAYS = "Always"
"""The value for a ServiceExport that takes the unencrypted paths even if gateways could carry it."""
UPGRADING = "Upgrading"
"""The value that `federate upgrade` gives a ServiceExport until its gateways work. It has the effect of `ALLOW`."""
GATEWAY, DISABLED = "federation.hanse.io/service-gateway", "Disabled"
"""Annotation of a Cluster, and the value that keeps its gateway from starting by itself."""

__all__ = ["CLUSTER_LABEL", "SERVICE_LABEL"]


@functools.cache
def definitions() -> tuple[Object, ...]:
    """Return the CRDs of ServiceExport and ServiceImport. The result is shared and must not be modified."""
    return tuple(yaml.safe_load(path.read_text()) for path in sorted(Path(__file__).parent.glob("*.yaml")))


def export_definition() -> Object:
    """Return the established CRD of ServiceExport, which the federation serves and propagates like any template."""
    return established(copy_object(definitions()[0]))


def lacks_v1beta1(present: Object, wanted: Object) -> bool:
    """Return whether a member has this CRD as 0.1.0 installed it. Its description identifies it."""
    first, *others = present["spec"]["versions"]
    description = schema_of(wanted["spec"]["versions"][0])["description"]
    return not others and first["name"] == "v1alpha1" and schema_of(first).get("description") == description


def schema_of(version: Object) -> Object:
    return (version.get("schema") or {}).get("openAPIV3Schema") or {}


def derived_name(key: Key) -> str:
    """Return the name of the Service that provides the import's IP."""
    return f"imported-{digest(key.name)}"


def slice_name(key: Key, cluster: str, source: str) -> str:
    return f"{key.name[:200]}-{digest(cluster, source)}"


def gateway_source(port: int) -> str:
    """Return the `source` in the name of the EndpointSlice for a Service port that the gateway carries."""
    return f"gateway:{port}"


def digest(*parts: str, size: int = 6) -> str:
    return hashlib.blake2b("\0".join(parts).encode(), digest_size=size).hexdigest()
