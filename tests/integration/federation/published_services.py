"""Creates Services and endpoints in real members, and resolves their names."""

import functools
import json
from dataclasses import dataclass
from typing import Any

import dns.exception
import dns.message
import dns.query
import dns.rcode

from tests.integration.federation.processes import Endpoint
from tests.waiting import TIMEOUT, eventually

ZONE = "world.example"
WEB = f"web.shop.world.svc.{ZONE}"
MANAGED = {"federation.hanse.io/managed": "true"}
MANAGED_LABEL = "federation.hanse.io/managed=true"


@dataclass(frozen=True, slots=True)
class World:
    host: Endpoint
    dns_port: int
    members: dict[str, Endpoint]

    def answer(self, name: str = WEB, rtype: str = "A") -> list[str]:
        """Return the addresses, or the rcode name."""
        try:
            reply = dns.query.udp(dns.message.make_query(name, rtype), "127.0.0.1", 1, self.dns_port)
        except dns.exception.Timeout:
            return ["timeout"]
        found = sorted(one.to_text() for rrset in reply.answer if rrset.rdtype in (1, 28) for one in rrset)
        return found or [dns.rcode.to_text(reply.rcode())]

    def answers(self, wanted: list[str], name: str = WEB, seconds: float = TIMEOUT) -> None:
        eventually(
            lambda: self.answer(name) == wanted,
            f"{name} is {wanted}, not {self.answer(name)}",
            timeout=seconds,
        )


def apply(endpoint: Endpoint, *objects: dict[str, Any]) -> None:
    endpoint.did(
        "apply", "--server-side", "-f", "-", stdin=json.dumps({"apiVersion": "v1", "kind": "List", "items": objects})
    )


def obj(api: str, kind: str, name: str, namespace: str = "", **rest: Any) -> dict[str, Any]:
    metadata: dict[str, Any] = {"name": name, **rest.pop("metadata", {})}
    return {
        "apiVersion": api,
        "kind": kind,
        "metadata": metadata | ({"namespace": namespace} if namespace else {}),
        **rest,
    }


def template(world: World, name: str, kind: str) -> None:
    """Create a Service and wait until every member has it."""
    service = obj("v1", "Service", name, "shop", spec={"type": kind, "ports": [{"port": 80}]})
    apply(world.host, obj("v1", "Namespace", "shop"), service)
    for member, endpoint in world.members.items():
        eventually(functools.partial(has, endpoint, name), f"{name} is in {member}")


def has(member: Endpoint, name: str) -> bool:
    found = member.kubectl("get", "services", "-n", "shop", "-l", MANAGED_LABEL, "-o", "name").stdout
    return f"service/{name}" in found.split()


def endpoint_slice(name: str, *, ready: bool = True) -> dict[str, Any]:
    """Return an EndpointSlice with one endpoint for the Service."""
    return obj(
        "discovery.k8s.io/v1",
        "EndpointSlice",
        f"{name}-x",
        "shop",
        metadata={"labels": {**MANAGED, "kubernetes.io/service-name": name}},
        addressType="IPv4",
        ports=[{"port": 80}],
        endpoints=[{"addresses": ["10.0.0.7"], "conditions": {"ready": ready}}],
    )


def serve(world: World, member: str, name: str, *, ready: bool = True) -> None:
    """Create one endpoint for the Service in a member."""
    apply(world.members[member], endpoint_slice(name, ready=ready))


def balance(world: World, member: str, name: str, *addresses: str) -> None:
    """Set the Service's load balancer status in a member."""
    status = {"status": {"loadBalancer": {"ingress": [{"ip": one} for one in addresses]}}}
    world.members[member].did(
        "patch", "service", name, "-n", "shop", "--subresource=status", "--type=merge", "-p", json.dumps(status)
    )
