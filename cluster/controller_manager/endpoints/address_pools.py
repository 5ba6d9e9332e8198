"""
Choose an address for a Service of type LoadBalancer from the cluster's address pools. Pure.

A pool is a ConfigMap in kube-system with the label `hanse.io/address-pool`. Its values are addresses, CIDRs and ranges,
separated by commas or spaces: `192.0.2.200-192.0.2.220, 192.0.2.240/29`.
"""

import re
from collections.abc import Collection, Iterable, Iterator, Mapping
from ipaddress import IPv4Address, IPv6Address, ip_address, ip_network, summarize_address_range

from cluster.machinery.objects import Object
from cluster.net.families import IPV4, Family, Network

POOL_LABEL = "hanse.io/address-pool"
INVENTORY_POOL = "load-balancer-addresses"
"""The pool that `provision` writes. It is empty in a cluster whose inventory lists no addresses."""
LOAD_BALANCER_CLASS = "hanse.io/l2"
WANTED = "metallb.io/loadBalancerIPs"
SHARED = "metallb.io/allow-shared-ip"
"""Services with the same value of this annotation may share an address if their ports differ."""
POOL = "metallb.io/address-pool"
"""Restricts a Service to the pool with this name: that of a ConfigMap, or of one of its keys."""
ALLOCATED_FROM = "metallb.io/ip-allocated-from-pool"
"""MetalLB writes it and never reads it. Manifests that were exported from a cluster have it."""
_PREFIX, _OLDER_PREFIX = "metallb.io/", "metallb.universe.tf/"


class NoAddress(Exception):
    """No address can be assigned to a Service. The message gives the reason and the fix."""


def annotation_of(service: Object, name: str) -> str:
    """Return the value of a MetalLB annotation under its current or its older prefix, or ""."""
    noted = service["metadata"].get("annotations") or {}
    return str(noted.get(name) or noted.get(_OLDER_PREFIX + name.partition("/")[2]) or "")


def ignored_settings(service: Object) -> Iterator[str]:
    """Yield a message for each MetalLB annotation, or field that conflicts with one, that has no effect."""
    noted = service["metadata"].get("annotations") or {}
    for name in sorted(name for name in noted if name.startswith((_PREFIX, _OLDER_PREFIX))):
        current = _PREFIX + name.partition("/")[2]
        if current not in (WANTED, SHARED, POOL, ALLOCATED_FROM):
            yield f"{name}: not supported; the annotation is ignored"
        elif current != ALLOCATED_FROM and noted[name] and noted[name] != annotation_of(service, current):
            yield f"{name}: ignored, because {current} has another value"
    if service["spec"].get("loadBalancerIP") and annotation_of(service, WANTED):
        yield f"spec.loadBalancerIP: ignored, because the annotation {WANTED} is set too"


def read_pool(pool: Object, name: str = "") -> list[Network]:
    """Parse a pool, or only its part with this name. Raises ValueError for an invalid address, CIDR or range."""
    networks: list[Network] = []
    for key, text in (pool.get("data") or {}).items():
        if name and name not in (key, pool["metadata"]["name"]):
            continue
        for part in re.sub(" ?- ?", "-", " ".join(text.split())).replace(",", " ").split():
            first, dash, last = part.partition("-")
            if dash:
                networks += _range(ip_address(first), ip_address(last))
            else:
                networks.append(ip_network(part))
    return networks


def has_gap(pool: Object) -> bool:
    """Return whether a pool or one of its keys is empty, which a failed template leaves behind."""
    texts = (pool.get("data") or {}).values()
    return pool["metadata"]["name"] != INVENTORY_POOL and not (texts and all(text.strip() for text in texts))


def _range(first: IPv4Address | IPv6Address, last: IPv4Address | IPv6Address) -> list[Network]:
    if isinstance(first, IPv4Address) and isinstance(last, IPv4Address):
        return list(summarize_address_range(first, last))
    if isinstance(first, IPv6Address) and isinstance(last, IPv6Address):
        return list(summarize_address_range(first, last))
    raise ValueError(f"{first} and {last} are in different IP families")


def is_balanced(service: Object) -> bool:
    """Return whether the Service requests an address from the pools."""
    spec = service.get("spec") or {}
    return spec.get("type") == "LoadBalancer" and spec.get("loadBalancerClass") in (None, "", LOAD_BALANCER_CLASS)


def choose_address(
    service: Object,
    pools: Collection[Network],
    taken: Mapping[str, Iterable[Object]],
    barred: Collection[str],
    family: Family = IPV4,
) -> str:
    """
    Choose an address of one IP family.

    Args:
        taken: the other Services that use each address.
        barred: pool addresses that belong to hosts.

    Raises:
        NoAddress
    """

    def usable(address: str) -> bool:
        return address not in barred and all(may_share(service, other) for other in taken.get(address, ()))

    pools = [pool for pool in pools if pool.version == family.version]
    wanted = wanted_address(service, family)
    if wanted:
        if not any(ip_address(wanted) in pool for pool in pools):
            raise NoAddress(f"{wanted} is not in any address pool")
        if not usable(wanted):
            raise NoAddress(f"{wanted} is taken; request another address, or share it with the annotation {SHARED}")
        return wanted
    shared = [
        address
        for address, others in taken.items()
        if others and family.address(address) and usable(address) and any(ip_address(address) in pool for pool in pools)
    ]
    candidates = (str(address) for pool in pools for address in pool if not _is_router_anycast(address))
    free = (address for address in candidates if address not in taken and usable(address))
    chosen = next(iter(sorted(shared)), None) or next(free, None)
    if chosen is None:
        raise NoAddress(f"all addresses are taken; add some to a ConfigMap in kube-system with the label {POOL_LABEL}")
    return chosen


def _is_router_anycast(address: IPv4Address | IPv6Address) -> bool:
    """Return whether this is the IPv6 Subnet-Router anycast address (RFC 4291, 2.6.1)."""
    return address.version == 6 and int(address) % 2**64 == 0


def wanted_address(service: Object, family: Family = IPV4) -> str:
    """Return the address of this family that the Service requests, or "". Raises NoAddress if it is invalid."""
    return family.first_of(wanted_addresses(service))


def wanted_addresses(service: Object) -> list[str]:
    """Return the addresses that the Service requests. Raises NoAddress if it can never have them."""
    text = annotation_of(service, WANTED) or service["spec"].get("loadBalancerIP") or ""
    named = [part.strip() for part in text.split(",") if part.strip()]
    try:
        addresses = [ip_address(literal) for literal in named]
    except ValueError as error:
        raise NoAddress(f"{text!r} is not a valid IP address") from error
    families = [f"IPv{address.version}" for address in addresses]
    if len(set(families)) < len(families):
        raise NoAddress(f"{text!r} has more than one address of an IP family")
    if other := set(families).difference(service["spec"].get("ipFamilies") or families):
        raise NoAddress(f"{text!r} has an {other.pop()} address, but spec.ipFamilies does not list that family")
    return [str(address) for address in addresses]


def may_share(service: Object, other: Object) -> bool:
    keys = {annotation_of(candidate, SHARED) or None for candidate in (service, other)}
    if len(keys) > 1 or None in keys or _ports(service) & _ports(other):
        return False
    # With the Local policy, only nodes that run the Service's Pods can announce the address.
    local = "Local" in (service["spec"].get("externalTrafficPolicy"), other["spec"].get("externalTrafficPolicy"))
    return not local or service["spec"].get("selector") == other["spec"].get("selector")


def _ports(service: Object) -> set[tuple[str, int]]:
    return {(port.get("protocol") or "TCP", port["port"]) for port in service["spec"].get("ports") or ()}
