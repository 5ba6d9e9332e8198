"""Client configuration, re-exported from `cluster.machinery.kubeconfig`, which the API server also uses."""

from cluster.machinery.kubeconfig.client_config import (
    ClientConfig,
    in_cluster_config,
    load_default_kubeconfig,
    load_kubeconfig,
    parse_kubeconfig,
)
from cluster.machinery.kubeconfig.documents import KubeconfigError

__all__ = [
    "ClientConfig",
    "KubeconfigError",
    "in_cluster_config",
    "load_default_kubeconfig",
    "load_kubeconfig",
    "parse_kubeconfig",
]
