"""
Additional cluster IP ranges from ServiceCIDRs that are ready and not being deleted.

Source: k8s.io/kubernetes, pkg/registry/core/service/ipallocator/cidrallocator.go.
"""

import ipaddress
from collections.abc import Iterable

from cluster.api import resources
from cluster.machinery.objects import Object
from cluster.net.families import Network

SERVICE_CIDRS = resources.named("servicecidrs.networking.k8s.io")


def ready_ranges(service_cidrs: Iterable[Object], own: Network) -> list[Network]:
    """Return the ready ranges in the IP family of `own`, excluding `own`."""
    networks = {
        ipaddress.ip_network(cidr, strict=False)
        for service_cidr in service_cidrs
        if not service_cidr["metadata"].get("deletionTimestamp")
        and any(
            condition["type"] == "Ready" and condition["status"] == "True"
            for condition in (service_cidr.get("status") or {}).get("conditions") or ()
        )
        for cidr in service_cidr["spec"].get("cidrs") or ()
    }
    return sorted((network for network in networks if network.version == own.version and network != own), key=str)
