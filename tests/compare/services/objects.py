"""Create the objects of the scenarios, and find the addresses to probe."""

from dataclasses import dataclass, field
from typing import Any

from cluster.api import resources
from cluster.client.rest import ApiClient
from tests.compare.services.network import NODE_OF, PLANS, PORT
from tests.compare.services.probes import Probe

_CONDITIONS = {
    "ready": {"ready": True, "serving": True, "terminating": False},
    "unready": {"ready": False, "serving": False, "terminating": False},
    "terminating": {"ready": False, "serving": True, "terminating": True},
    "stopped": {"ready": False, "serving": False, "terminating": True},
    "unknown": {},
    "ready-and-terminating": {"ready": True, "serving": False, "terminating": True},
    "only-terminating": {"ready": False, "terminating": True},
}
_FIRST_HOST_PORT = 20_000


@dataclass
class Exposed:
    """The objects of one scenario. `number` gives them their names, addresses and ports."""

    number: int
    input: dict[str, Any]
    targets: dict[str, tuple[str, int]] = field(default_factory=dict)
    health_port: int = 0

    @property
    def is_sticky(self) -> bool:
        return "sessionAffinity" in self.input.get("spec", {})

    def probes(self) -> dict[str, Probe]:
        """Return a probe for each client and target, by a description."""
        usual = ("client", "outside") if self.is_sticky else ("client", "n1", "outside")
        clients = self.input.get("clients") or (usual if "spec" in self.input else (*usual, "local"))
        return {
            f"{client} to {target}": Probe(client, address, port, self.input["protocol"])
            for client in clients
            for target, (address, port) in self.targets.items()
            if client == "n1" or "localhost" not in target
        }


async def create_nodes(client: ApiClient) -> None:
    for index, (name, zone) in enumerate({"n1": "a", "n2": "b"}.items()):
        node = {
            "metadata": {"name": name, "labels": {"topology.kubernetes.io/zone": zone}},
            "spec": {"podCIDRs": [f"{plan.pods[index]}/{plan.bits[1]}" for plan in PLANS.values()]},
            "status": {"addresses": [{"type": "InternalIP", "address": plan.address(name)} for plan in PLANS.values()]},
        }
        await client.create(resources.NODES, node)
    await client.create(resources.SERVICE_ACCOUNTS, {"metadata": {"name": "default", "namespace": "default"}})


async def create_service(client: ApiClient, exposed: Exposed) -> None:
    given, plan = exposed.input, PLANS[exposed.input["family"]]
    external, balanced = (plan.external_address(2 * exposed.number + offset) for offset in (0, 1))
    is_balanced = given["spec"]["type"] == "LoadBalancer"
    ports = [{"name": "main", "port": 80, "protocol": given["protocol"]}]
    service = {
        "metadata": {**_metadata(exposed), **{key: given.get(key, {}) for key in ("labels", "annotations")}},
        "spec": {**given["spec"], "ports": ports, "ipFamilies": [given["family"]], "externalIPs": [external]},
    }
    service = await client.create(resources.SERVICES, service)
    spec, node = service["spec"], plan.address("n1")
    exposed.health_port = spec.get("healthCheckNodePort", 0)
    exposed.targets = {"cluster IP": (spec["clusterIP"], 80), "external IP": (external, 80)}
    if node_port := spec["ports"][0].get("nodePort"):
        exposed.targets["node port"] = (node, node_port)
    if is_balanced:
        exposed.targets["load balancer"] = (balanced, 80)
        service["status"] = {"loadBalancer": {"ingress": [{"ip": balanced, **given.get("ingress", {})}]}}
        await client.update(resources.SERVICES, service, subresource="status")
    if given.get("more_targets"):
        exposed.targets = {
            "another port": (spec["clusterIP"], 81),
            "an unused cluster IP": ("10.96.0.2", 80),
            "node port on localhost": ("127.0.0.1", node_port),
            "node port on another address": (plan.address("n1-second"), node_port),
        }
    await client.create(resources.ENDPOINT_SLICES, endpoint_slice(exposed, given["endpoints"]))


def endpoint_slice(exposed: Exposed, endpoints: list[str]) -> dict[str, Any]:
    given, metadata = exposed.input, _metadata(exposed)
    port = {"name": given.get("slice_port", "main"), "protocol": given.get("slice_protocol", given["protocol"])}
    return {
        "metadata": {**metadata, "labels": {**given.get("labels", {}), "kubernetes.io/service-name": metadata["name"]}},
        "addressType": given["family"],
        "ports": [{**port, "port": PORT}],
        "endpoints": [_endpoint(text, given["family"]) for text in endpoints],
    }


def _endpoint(text: str, family: str) -> dict[str, Any]:
    pod, state, *hint = text.replace("@", ":").split(":")
    endpoint = {"addresses": [PLANS[family].address(pod)], "nodeName": NODE_OF[pod], "conditions": _CONDITIONS[state]}
    if hint:
        endpoint["hints"] = {"forNodes" if hint[0] in NODE_OF.values() else "forZones": [{"name": hint[0]}]}
    return endpoint


def _metadata(exposed: Exposed) -> dict[str, str]:
    return {"name": f"scenario-{exposed.number}", "namespace": "default"}


def host_port(exposed: Exposed) -> dict[str, Any]:
    """Return a port of the Pod `local`. The Pod API and the portmap plugin use the same field names."""
    port = _FIRST_HOST_PORT + exposed.number
    exposed.targets = {"localhost": ("127.0.0.1", port), "another localhost": ("127.0.0.53", port)}
    for family, plan in PLANS.items():
        exposed.targets |= {f"{name} ({family})": (plan.address(name), port) for name in ("n1", "n1-second")}
    return {**exposed.input, "hostPort": port, "containerPort": PORT}
