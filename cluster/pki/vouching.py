"""
The Node label with which the operator confirms that a host belongs to the cluster, and which addresses it has.

A kubelet writes its Node's addresses itself, so they cannot authorize a serving certificate. NodeRestriction stops it
from changing this label or setting it when it registers again, so a removed host stays unconfirmed.
"""

import ipaddress
from collections.abc import Mapping

LABEL = "node-restriction.kubernetes.io/hanse-address"


def address_label(*addresses: str) -> str:
    """Encode a host's addresses (one per IP family) as a label value, which must not contain colons."""
    return "_".join(ipaddress.ip_address(address).exploded.replace(":", "-") for address in addresses)


def vouched_addresses(labels: Mapping[str, str]) -> tuple[str, ...]:
    """Return the addresses that a Node's label confirms, or nothing if the label is missing or invalid."""
    try:
        reported = labels.get(LABEL, "").replace("-", ":").split("_")
        return tuple(str(ipaddress.ip_address(address)) for address in reported)
    except ValueError:
        return ()
