"""The NetworkPolicies of a drill's namespaces, and of a held copy. Pure."""

from collections.abc import Collection, Iterable

from cluster.api.confinement import CONFINES
from cluster.data.kinds import EXCLUDE, GROUP, NETWORK_POLICIES
from cluster.machinery.objects import Object, key_of

OUTSIDE = f"{GROUP}/outside-drill"
"""Label of a Pod that the others must not reach, like any Pod of production. The probe gives it to its target."""
_DNS_PORT = 53


def isolating_policy(
    namespace: str, namespaces: Collection[str], api_servers: Iterable[tuple[str, int]], name: str = "drill"
) -> Object:
    """Return the policy with which the Pods reach only those of the drill's `namespaces`, and these API servers."""
    inside = {"matchExpressions": [{"key": OUTSIDE, "operator": "DoesNotExist"}]}
    egress: list[Object] = [{"to": [_pods_in(namespaces, inside)]}]
    egress += [{"to": [_block(address)], "ports": [{"protocol": "TCP", "port": port}]} for address, port in api_servers]
    rules = {"ingress": [{"from": [_pods_in(namespaces, {})]}], "egress": egress}
    return _policy(name, namespace, {"policyTypes": ["Ingress", "Egress"], **rules})


def dns_policy_name(name: str) -> str:
    return f"{name}-dns"


def dns_policy(namespace: str, addresses: Iterable[str], services: Iterable[Object], name: str = "drill") -> Object:
    """
    Return the policy that lets the Pods ask the name servers at these addresses, and the Pods of these Services.

    Most plugins match a packet after its Service's address has been translated, so an address alone allows nothing.
    """
    usual = [{"protocol": protocol, "port": _DNS_PORT} for protocol in ("UDP", "TCP")]
    egress = [{"to": [_block(address)], "ports": usual} for address in addresses]
    for service in services:
        if selector := service["spec"].get("selector"):
            ports = [
                {"protocol": port.get("protocol", "TCP"), "port": port.get("targetPort") or _DNS_PORT}
                for port in dns_ports(service)
            ]
            egress.append({"to": [_pods_in([key_of(service).namespace], {"matchLabels": selector})], "ports": ports})
    return _policy(dns_policy_name(name), namespace, {"policyTypes": ["Egress"], "egress": egress})


def dns_ports(service: Object) -> list[Object]:
    return [port for port in service["spec"].get("ports") or () if port["port"] == _DNS_PORT]


def _block(address: str) -> Object:
    return {"ipBlock": {"cidr": f"{address}/{128 if ':' in address else 32}"}}


def _pods_in(namespaces: Collection[str], pods: Object) -> Object:
    names = {"key": "kubernetes.io/metadata.name", "operator": "In", "values": sorted(namespaces)}
    return {"namespaceSelector": {"matchExpressions": [names]}, "podSelector": pods}


def _policy(name: str, namespace: str, spec: Object) -> Object:
    return {
        "apiVersion": NETWORK_POLICIES.api_version,
        "kind": NETWORK_POLICIES.kind,
        "metadata": {
            "name": name,
            "namespace": namespace,
            "labels": {EXCLUDE: "true"},
            "annotations": {CONFINES: "true"},
        },
        "spec": {"podSelector": {}, **spec},
    }
