"""The client CIDRs that a Service's load balancer allows."""

import contextlib
from collections.abc import Iterable, Iterator, Mapping
from ipaddress import IPv4Network, IPv6Network, collapse_addresses, ip_network
from typing import Any

from cluster.net.families import IPV4, Family, Network

ANNOTATION = "service.beta.kubernetes.io/load-balancer-source-ranges"
"""The older annotation, which `loadBalancerSourceRanges` overrides."""


def source_ranges(service: Mapping[str, Any], family: Family) -> tuple[str, ...] | None:
    """
    Return the allowed non-overlapping CIDRs of one IP family, or None to allow all clients.

    If only CIDRs of the other family are listed, no client of this family is allowed.
    """
    configured = (service.get("spec") or {}).get("loadBalancerSourceRanges")
    if not configured:
        noted = ((service.get("metadata") or {}).get("annotations") or {}).get(ANNOTATION) or ""
        configured = [text for text in noted.split(",") if text.strip()]
    if not configured:
        return None
    networks = list(_networks(configured))
    ranges: Iterable[Network]
    if family is IPV4:
        ranges = collapse_addresses(network for network in networks if isinstance(network, IPv4Network))
    else:
        ranges = collapse_addresses(network for network in networks if isinstance(network, IPv6Network))
    cidrs = tuple(map(str, ranges))
    return None if cidrs in (("0.0.0.0/0",), ("::/0",)) else cidrs


def _networks(texts: Iterable[str]) -> Iterator[Network]:
    for text in texts:
        if "%" in text:  # Python would keep any text after it as an IPv6 zone
            continue
        with contextlib.suppress(ValueError):  # stored before validation existed
            yield ip_network(text.strip(), strict=False)
