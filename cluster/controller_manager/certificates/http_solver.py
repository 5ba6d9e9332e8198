"""
Proves control of hosts with HTTP challenges, which HAProxy answers on every node.

A challenge is served only on the port of the Ingress or Gateway that requests it. So a namespace gets no certificate
for a host whose requests it could not also receive.
"""

import asyncio
from collections.abc import Sequence
from http import HTTPStatus

import aiohttp
from yarl import URL

from cluster.acme.orders import Challenge
from cluster.acme.requests import Request, title_of
from cluster.acme.solver import Probe, first_obstacle
from cluster.acme.sources import Sources
from cluster.acme.tls_secrets import Issued
from cluster.api import resources
from cluster.api.acme.http_challenges import CONFIG_MAP, INGRESS_PORT, MAX_BYTES, HttpChallenge, challenge_data
from cluster.api.gateway_api.kinds import GATEWAY_CLASSES, managed_class_names
from cluster.api.ingress_classes import is_managed_ingress
from cluster.api.ingress_names import (
    GATEWAY_PORTS,
    HOST_RESERVATIONS,
    INGRESS_MANAGER,
    MANAGER_LABEL,
    SERVICE,
    ready_http_ports,
    reserved_for,
)
from cluster.client.informer import Informer
from cluster.controller_manager.context import Context
from cluster.machinery.objects import Object, key_of
from cluster.shares.tables import fair_part

FEDERATED = "federation.hanse.io/managed"
HTTP_PORT = 80
_TIMEOUT = aiohttp.ClientTimeout(sock_connect=2, sock_read=3)


class HttpSolver:
    """The caller runs `classes`."""

    challenge_type = "http-01"

    def __init__(self, context: Context, sources: Sources) -> None:
        self._client, self._sources = context.client, sources
        self._services = context.informers.of(resources.SERVICES)
        self._slices = context.informers.of(resources.ENDPOINT_SLICES)
        self.config_maps = context.informers.of(resources.CONFIG_MAPS, namespace=CONFIG_MAP.namespace)
        self.classes = Informer(context.client, resources.named("ingressclasses.networking.k8s.io"))
        sources.follow(self.classes)

    def is_delivered(self, obj: Object) -> bool:
        return (obj["metadata"].get("labels") or {}).get(FEDERATED) == "true"

    def refusal(self, request: Request, issuer: Object) -> str:
        for use in request.uses:
            if wildcard := next((host for host in use.hosts if host.startswith("*.")), ""):
                return f"{wildcard} needs a DNS challenge, which only a federation can answer; list each host instead"
            is_ingress = use.user["kind"] == "Ingress"
            if problem := self._ingress_problem(use.user, use.hosts) if is_ingress else self._gateway_problem(use.user):
                return f"{title_of(use.user)} {problem}"
        return ""

    def _ingress_problem(self, ingress: Object, hosts: Sequence[str]) -> str:
        if not is_managed_ingress(ingress, {key_of(known).name: known for known in self.classes.list()}):
            return "is not served by the built-in ingress, which answers the challenges"
        holders = (self.config_maps.get(HOST_RESERVATIONS) or {}).get("data") or {}
        for host in hosts:
            if reserved_for(holders, host) not in (None, key_of(ingress).namespace):
                return f"lists {host}, which is reserved by another namespace"
        return ""

    def _gateway_problem(self, gateway: Object) -> str:
        spec = gateway["spec"]
        if spec["gatewayClassName"] not in managed_class_names(self._sources.gateway_api.list(GATEWAY_CLASSES)):
            return "is not served by the built-in ingress, which answers the challenges"
        if not any((listener["protocol"], listener["port"]) == ("HTTP", HTTP_PORT) for listener in spec["listeners"]):
            return f"needs an HTTP listener on port {HTTP_PORT} for the challenges"
        return ""

    async def check(self, request: Request, issuer: Object) -> None:
        """Only the certificate authority can tell whether the hosts lead to this cluster."""

    async def record(self, request: Request, issuer: Object, issued: Issued) -> None:
        """A certificate reserves no host in a cluster."""

    async def publish(self, challenges: Sequence[tuple[Request, Challenge]]) -> None:
        served = dict.fromkeys(
            _served(user, challenge) for request, challenge in challenges for user in _users(request, challenge)
        )
        entries = ((challenge.namespace, challenge) for challenge in served)
        data = challenge_data(fair_part(entries, MAX_BYTES, lambda challenge: len(" ".join(challenge)) + 1))
        if data != (self.config_maps.get(CONFIG_MAP) or {}).get("data", challenge_data(())):
            config_map = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": CONFIG_MAP._asdict(), "data": data}
            await self._client.apply(resources.CONFIG_MAPS, config_map, field_manager="managed-certificates")

    async def waiting_for(self, request: Request, issuer: Object, challenges: Sequence[Challenge], age: float) -> str:
        # All challenges of an order reach a node together, so one for each object is enough.
        samples = {title_of(user): (user, challenge) for challenge in challenges for user in _users(request, challenge)}
        async with aiohttp.ClientSession(timeout=_TIMEOUT) as session:
            for title, (user, challenge) in samples.items():
                served, proxies = _served(user, challenge), self._proxies(user)
                if not proxies:
                    return f"no node serves {title} yet"
                probes = await asyncio.gather(*(_probe(session, *proxy, served) for proxy in proxies))
                if obstacle := first_obstacle(probes, age):
                    return obstacle
        return ""

    def _proxies(self, user: Object) -> list[tuple[str, int]]:
        """Return the address and port at which each node receives the HTTP requests for an Ingress or Gateway."""
        nodes = sorted(
            ready_http_ports(
                endpoint_slice
                for endpoint_slice in self._slices.list(SERVICE.namespace)
                if (endpoint_slice["metadata"].get("labels") or {}).get(MANAGER_LABEL) == INGRESS_MANAGER
            )
        )
        if user["kind"] == "Ingress":
            return nodes
        return [
            (address, port["targetPort"])
            for service in self._services.list(key_of(user).namespace)
            if any(
                owner["uid"] == user["metadata"]["uid"] for owner in service["metadata"].get("ownerReferences") or ()
            )
            for port in service["spec"].get("ports") or ()
            if port["port"] == HTTP_PORT and port["targetPort"] in GATEWAY_PORTS
            for address, _ in nodes
        ]


def _users(request: Request, challenge: Challenge) -> list[Object]:
    return [use.user for use in request.uses if challenge.host in use.hosts]


def _served(user: Object, challenge: Challenge) -> HttpChallenge:
    key = key_of(user)
    port = INGRESS_PORT if user["kind"] == "Ingress" else str(key)
    return HttpChallenge(key.namespace, port, challenge.host, challenge.value)


async def _probe(session: aiohttp.ClientSession, address: str, port: int, challenge: HttpChallenge) -> Probe:
    url = URL.build(scheme="http", host=address, port=port, path=challenge.path)
    expected = challenge.response.encode()
    try:
        async with session.get(url, headers={"Host": challenge.host}, allow_redirects=False) as response:
            # Until HAProxy has the challenge, the response comes from an application and may be endless.
            is_plausible = response.status == HTTPStatus.OK and response.content_length == len(expected)
            if is_plausible and await response.content.read(len(expected)) == expected:
                return Probe()
    except (aiohttp.ClientError, TimeoutError):
        return Probe(f"the ingress on {address} does not respond on port {port}", responded=False)
    return Probe(f"the ingress on {address} does not serve the challenge for {challenge.host} yet")
