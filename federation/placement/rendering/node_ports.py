"""
Chooses the node ports of a Service template, so that its DNS name has the same ports in every member. Pure.

A template without the annotation was stored when each member chose its own ports, and its clients still use those.
"""

import zlib
from collections.abc import Collection

from cluster.machinery.objects import Object

NODE_PORTS = "federation.hanse.io/node-ports"
"""Annotation on a Service: who chooses the node ports that it does not specify."""
SHARED, PER_MEMBER = "Shared", "PerMember"
CHOSEN_RANGE = range(30_086, 32_768)
"""The default node port range, without the band that Kubernetes keeps for ports that users choose."""


class NoFreePortError(Exception):
    """Every port in CHOSEN_RANGE belongs to a Service."""


def mode_of(service: Object | None) -> str | None:
    mode: str | None = (((service or {}).get("metadata") or {}).get("annotations") or {}).get(NODE_PORTS)
    return mode


def free_port(seed: str, taken: Collection[int], ports: range = CHOSEN_RANGE) -> int:
    """Return a free port. It depends on the seed, so that a dry run predicts it. Raises NoFreePortError."""
    start = zlib.crc32(seed.encode())
    for offset in range(len(ports)):
        if (port := ports[(start + offset) % len(ports)]) not in taken:
            return port
    raise NoFreePortError


def keep_per_member(template: Object) -> None:
    """Mark the template of a Service that already runs with ports of its member's choice, so that they stay."""
    if not _is_service(template) or not _may_have_node_ports(template):
        return
    if not all(port.get("nodePort") for port in template["spec"].get("ports") or ()):
        metadata = template["metadata"]
        metadata["annotations"] = {**(metadata.get("annotations") or {}), NODE_PORTS: PER_MEMBER}


def drop_unused(obj: Object) -> None:
    """Remove the node ports of a Service to which an override gave a type without any."""
    if _is_service(obj) and isinstance(obj.get("spec"), dict) and not _may_have_node_ports(obj):
        ports = obj["spec"].get("ports")
        for port in ports if isinstance(ports, list) else ():
            if isinstance(port, dict):
                port.pop("nodePort", None)


def _is_service(obj: Object) -> bool:
    return (obj.get("apiVersion"), obj.get("kind")) == ("v1", "Service")


def _may_have_node_ports(service: Object) -> bool:
    return (service.get("spec") or {}).get("type") in ("NodePort", "LoadBalancer")
