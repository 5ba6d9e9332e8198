"""Finds the NetworkPolicies that may admit a connection between clusters, but not one through gateways. Pure."""

from cluster.machinery.objects import Object
from federation.multicluster.gateway.settings import NAME


def may_block_at_exporter(policy: Object) -> bool:
    """Return whether the policy limits the clients of its Pods, and does not name the gateway."""
    spec = policy["spec"]
    rules = spec.get("ingress") or ()
    is_open = any(not rule.get("from") or _names_gateway(rule["from"]) for rule in rules)
    return "Ingress" in spec["policyTypes"] and not is_open


def may_block_at_importer(policy: Object) -> bool:
    """Return whether the policy lets its Pods leave the cluster by address or by port. A gateway has other ones."""
    spec = policy["spec"]
    rules = (spec.get("egress") or ()) if "Egress" in spec["policyTypes"] else ()
    if any(not rule.get("ports") and (not rule.get("to") or _names_gateway(rule["to"])) for rule in rules):
        return False
    return any(
        (not rule.get("to") or any("ipBlock" in peer for peer in rule["to"]))
        and {port.get("port") for port in rule.get("ports") or ()} != {53}
        for rule in rules
    )


def _names_gateway(peers: list[Object]) -> bool:
    return any(NAME in ((peer.get("podSelector") or {}).get("matchLabels") or {}).values() for peer in peers)
