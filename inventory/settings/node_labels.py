"""Which labels a Node has according to the inventory, and which of them its kubelet may set."""

from collections.abc import Mapping
from typing import Final

RUNTIME_LABEL_PREFIX: Final = "runtime.hanse.io/"
"""Followed by the name of an additional runtime that the node has. The RuntimeClass selects nodes by this label."""

_RESERVED_DOMAINS = (".kubernetes.io", ".k8s.io")
_KUBELET_DOMAINS = (".kubelet.kubernetes.io", ".node.kubernetes.io")
_KUBELET_LABELS = ("topology.kubernetes.io/region", "topology.kubernetes.io/zone")


def kubelet_labels(labels: Mapping[str, str]) -> dict[str, str]:
    """Return the labels that NodeRestriction lets a kubelet register with. The others are set through the API."""

    def is_allowed(key: str) -> bool:
        domain = f".{key.rpartition('/')[0]}"
        return key in _KUBELET_LABELS or domain.endswith(_KUBELET_DOMAINS) or not domain.endswith(_RESERVED_DOMAINS)

    return {key: value for key, value in labels.items() if is_allowed(key)}
