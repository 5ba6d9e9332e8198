"""The addresses at which nodes reach each other."""

from collections.abc import Mapping
from typing import Any

from cluster.net.families import FAMILIES

PROVIDED_IPS = "alpha.kubernetes.io/provided-node-ip"
"""The kubelet's --node-ip. Cloud controller managers write only lists of addresses that contain it."""


def internal_ips(status: Mapping[str, Any]) -> list[str]:
    return [entry["address"] for entry in status.get("addresses") or () if entry.get("type") == "InternalIP"]


def node_ips(node: Mapping[str, Any]) -> list[str]:
    """Return the addresses that the kubelet was given, or else those in the status, which others may rewrite."""
    provided = ((node.get("metadata") or {}).get("annotations") or {}).get(PROVIDED_IPS) or ""
    valid = [text for text in provided.split(",") if text and any(family.address(text) for family in FAMILIES)]
    return valid or internal_ips(node.get("status") or {})
