"""Convert the objects that Hetzner lists into a cluster's existing resources. Pure."""

import dataclasses
from collections.abc import Mapping, Sequence
from typing import Any

from provisioner.machines.cloud.driver import ExistingResource
from provisioner.machines.hetzner.cluster_resources import API_PORT

CLUSTER_LABEL, THING_LABEL, MASTER_LABEL = "hanse/cluster-id", "hanse/thing", "hanse/serves-api"
_STATES = {"running": "running", "off": "stopped", "deleting": "leaving"}
"""All other states pass by themselves."""


def observed(listed: Mapping[str, Sequence[Any]]) -> dict[str, ExistingResource]:
    """Return the resources by name. `listed` has the cluster's objects by kind, in creation order of the kinds."""
    found: dict[str, ExistingResource] = {}
    for kind, objects in listed.items():
        for one in objects:
            name = str(one.labels.get(THING_LABEL, "")).replace("_", "/")
            found[name] = dataclasses.replace(found_resource(kind, one), has=_parts(kind, one, found))
            if kind == "machine" and _is_attached(one, found):
                has = frozenset(["target"] if MASTER_LABEL in one.labels else ())
                found[f"attached/{name.partition('/')[2]}"] = ExistingResource(str(one.id), has=has)
    return found


def found_resource(kind: str, one: Any) -> ExistingResource:
    if kind == "machine":
        address = one.public_net.ipv4.ip if one.public_net and one.public_net.ipv4 else ""
        return ExistingResource(str(one.id), _STATES.get(one.status, "pending"), address, f"hcloud://{one.id}")
    if kind == "address":
        return ExistingResource(str(one.id), address=one.ip)
    if kind == "load-balancer":
        inside = one.private_net[0].ip if one.private_net else ""
        return ExistingResource(
            str(one.id), address=(one.public_net.ipv4.ip if one.public_net.enabled else inside) or ""
        )
    return ExistingResource(str(one.id))


def _parts(kind: str, one: Any, found: Mapping[str, ExistingResource]) -> frozenset[str] | None:
    if kind == "network":
        return frozenset(part.ip_range for part in one.subnets)
    if kind == "firewall":
        return frozenset(f"{rule.protocol} {rule.port}" for rule in one.rules if rule.direction == "in")
    if kind == "load-balancer":
        present = {
            "network": _is_attached(one, found),
            "service": any(service.listen_port == API_PORT for service in one.services),
            "masters": any(t.label_selector and MASTER_LABEL in t.label_selector.selector for t in one.targets),
            "address": bool(found_resource(kind, one).address),
        }
    elif kind == "machine" and one.status in _STATES:
        firewall, address = found.get("firewall"), found.get(f"address/{one.name}")
        present = {
            "firewall": bool(firewall and firewall.id in {str(each.firewall.id) for each in one.public_net.firewalls}),
            "address": bool(address and address.address == found_resource(kind, one).address),
        }
    else:
        return None
    return frozenset(part for part, is_present in present.items() if is_present)


def _is_attached(one: Any, found: Mapping[str, ExistingResource]) -> bool:
    return "network" in found and found["network"].id in {str(part.network.id) for part in one.private_net or ()}
