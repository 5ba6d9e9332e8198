"""
Build the LoadBalancer Service that gives each Gateway its own address. No I/O.

Its target ports are the node ports on which HAProxy listens for the Gateway. They are stored only in the Service, so
that all nodes agree. Names and labels follow GEP-1762.
"""

import hashlib
from collections.abc import Collection, Iterable, Mapping

from cluster.api.gateway_api.kinds import GATEWAYS, GROUP
from cluster.api.ingress_names import GATEWAY_MANAGER, GATEWAY_SERVICE_LABEL, MANAGER_LABEL, SERVICE_LABEL
from cluster.ingress.gateway.snapshot import ServiceBinding
from cluster.ingress.gateway.translation import TranslatedGateway, refusal
from cluster.ingress.node_endpoints import slice_name
from cluster.machinery.objects import Key, Object, key_of
from cluster.net.families import family_of

FIRST_PORT = 17000
"""Below the NodePort range and the kernel's ephemeral port range."""
GATEWAY_LABEL = f"{GROUP}/gateway-name"
_LONGEST_NAME = 63


def service_name(gateway: Object) -> str:
    """Derive a valid Service name from a Gateway: at most 63 characters, no dots, starting with a letter."""
    name = f"{gateway['metadata']['name']}-{gateway['spec']['gatewayClassName']}".replace(".", "-")
    if not name[0].isalpha():
        name = f"gateway-{name}"
    if len(name) <= _LONGEST_NAME:
        return name
    return f"{name[: _LONGEST_NAME - 9]}-{hashlib.sha256(name.encode()).hexdigest()[:8]}"


def bindings(services: Iterable[Object]) -> dict[Key, ServiceBinding]:
    """Return the addresses and port mappings of Gateway Services, keyed by Gateway."""
    found = {}
    for service in services:
        owner = next(
            (one for one in service["metadata"].get("ownerReferences") or () if one["kind"] == "Gateway"), None
        )
        if owner is None or GATEWAY_SERVICE_LABEL not in (service["metadata"].get("labels") or {}):
            continue
        ingress = ((service.get("status") or {}).get("loadBalancer") or {}).get("ingress") or ()
        found[Key(service["metadata"]["namespace"], owner["name"])] = ServiceBinding(
            tuple(one["ip"] for one in ingress if one.get("ip")),
            {port["port"]: port["targetPort"] for port in service["spec"].get("ports") or ()},
        )
    return found


def desired_services(gateways: Iterable[TranslatedGateway], present: Mapping[Key, ServiceBinding]) -> list[Object]:
    """Return a Service for each Gateway that has a usable listener. Existing target ports are kept."""
    taken = {port for binding in present.values() for port in binding.ports.values()}
    found = []
    for translated in sorted(gateways, key=lambda one: key_of(one.gateway)):
        ports = sorted({listener.port for listener in translated.listeners if listener.is_served})
        if not ports or refusal(translated.gateway) is not None:
            continue
        binding = present.get(key_of(translated.gateway)) or ServiceBinding()
        target_ports = {port: binding.ports.get(port) or _free_port(taken) for port in ports}
        found.append(_service(translated.gateway, target_ports))
    return found


def _free_port(taken: set[int]) -> int:
    port = FIRST_PORT
    while port in taken:
        port += 1
    taken.add(port)
    return port


def _service(gateway: Object, target_ports: Mapping[int, int]) -> Object:
    metadata, spec = gateway["metadata"], gateway["spec"]
    infrastructure = spec.get("infrastructure") or {}
    name = metadata["name"]
    labels = {**(infrastructure.get("labels") or {}), GATEWAY_SERVICE_LABEL: "", GATEWAY_LABEL: name[:_LONGEST_NAME]}
    address = next((one.get("value") for one in spec.get("addresses") or ()), None)
    return {
        "apiVersion": "v1",
        "kind": "Service",
        "metadata": {
            "name": service_name(gateway),
            "namespace": metadata["namespace"],
            "labels": labels,
            "annotations": dict(infrastructure.get("annotations") or {}),
            "ownerReferences": [
                {
                    "apiVersion": GATEWAYS.api_version,
                    "kind": "Gateway",
                    "name": name,
                    "uid": metadata["uid"],
                    "controller": True,
                }
            ],
        },
        "spec": {
            "type": "LoadBalancer",
            "ipFamilyPolicy": "PreferDualStack",
            "allocateLoadBalancerNodePorts": False,
            # Preserves client IPs and keeps traffic away from nodes without HAProxy.
            "externalTrafficPolicy": "Local",
            "ports": [
                {"name": f"port-{port}", "port": port, "targetPort": location, "protocol": "TCP"}
                for port, location in target_ports.items()
            ],
            **({"loadBalancerIP": address} if address else {}),
        },
    }


def differs(have: Object, wanted: Object) -> bool:
    """Return whether the Service lacks part of the desired state. Fields added by others are ignored."""
    ports = [{key: port.get(key) for key in ("name", "port", "targetPort")} for port in have["spec"].get("ports") or ()]
    desired = [{key: port[key] for key in ("name", "port", "targetPort")} for port in wanted["spec"]["ports"]]
    same_address = (have["spec"].get("loadBalancerIP") or "") == wanted["spec"].get("loadBalancerIP", "")
    return (
        ports != desired
        or not same_address
        or any(
            not (wanted["metadata"][key].items() <= (have["metadata"].get(key) or {}).items())
            for key in ("labels", "annotations")
        )
    )


def stale_services(services: Iterable[Object], gateways: Collection[Key]) -> list[Object]:
    """
    Return Services of Gateways that this controller no longer manages.

    Services of deleted Gateways are garbage collected.
    """
    found = []
    for service in services:
        owned = bindings([service])
        if owned and next(iter(owned)) not in gateways:
            found.append(service)
    return found


# --- per-node EndpointSlices ---


def slice_of_node(service: Object, node: str, address: str, ready: bool) -> Object:
    """Build the EndpointSlice that registers a node's HAProxy as an endpoint of the Service."""
    metadata = service["metadata"]
    return {
        "apiVersion": "discovery.k8s.io/v1",
        "kind": "EndpointSlice",
        "metadata": {
            "name": slice_name(metadata["name"], node, address),
            "namespace": metadata["namespace"],
            "labels": {
                SERVICE_LABEL: metadata["name"],
                MANAGER_LABEL: GATEWAY_MANAGER,
            },
            "ownerReferences": [
                {"apiVersion": "v1", "kind": "Service", "name": metadata["name"], "uid": metadata["uid"]}
            ],
        },
        "addressType": family_of(address).name,
        "endpoints": [{"addresses": [address], "nodeName": node, "conditions": {"ready": ready}}],
        "ports": [
            {"name": port["name"], "port": port["targetPort"], "protocol": "TCP"} for port in service["spec"]["ports"]
        ],
    }
