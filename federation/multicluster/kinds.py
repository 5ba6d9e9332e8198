"""The Multi-Cluster Services API kinds, which the federation installs in members that lack them."""

import functools
import hashlib
from pathlib import Path

import yaml

from cluster.api.resources import Resource
from cluster.dns.clusterset import CLUSTER_LABEL, SERVICE_LABEL
from cluster.machinery.objects import Key, Object

GROUP = "multicluster.x-k8s.io"
VERSION = f"{GROUP}/v1alpha1"
EXPORTS = Resource(GROUP, "v1alpha1", "serviceexports", "ServiceExport", True)
IMPORTS = Resource(GROUP, "v1alpha1", "serviceimports", "ServiceImport", True)
IMPORTED = "federation.hanse.io/imported"
"""Label on every object created by an import. Its value is the name of the imported Service."""
MANAGED_BY = "endpointslice.kubernetes.io/managed-by"
SERVICE_NAME = "kubernetes.io/service-name"
NETWORK = "federation.hanse.io/network"
"""Cluster label. Pods can reach each other only across clusters with the same value."""

__all__ = ["CLUSTER_LABEL", "SERVICE_LABEL"]


@functools.cache
def definitions() -> tuple[Object, ...]:
    """Return the CRDs. The result is shared and must not be modified."""
    return tuple(yaml.safe_load(path.read_text()) for path in sorted(Path(__file__).parent.glob("*.yaml")))


def derived_name(key: Key) -> str:
    """Return the name of the Service that provides the import's IP."""
    return f"imported-{digest(key.name)}"


def slice_name(key: Key, cluster: str, source: str) -> str:
    return f"{key.name[:200]}-{digest(cluster, source)}"


def digest(*parts: str) -> str:
    return hashlib.blake2b("\0".join(parts).encode(), digest_size=6).hexdigest()
