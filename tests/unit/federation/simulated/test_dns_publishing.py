"""The federation's name server publishes a Service placed in two members and follows their state."""

import asyncio
import contextlib
import dataclasses
from collections.abc import AsyncIterator, Callable
from dataclasses import dataclass, field
from typing import Any

import dns.asyncquery
import dns.exception
import dns.message
import dns.rcode

from cluster.api import resources
from cluster.api.gateway_api.kinds import HTTP_ROUTES
from cluster.api.resources import Resource
from cluster.client.informer import Informer
from cluster.client.rest import ApiClient
from cluster.client.served_kinds import ServedKinds
from cluster.machinery.objects import Key
from federation.api.kinds import GROUP
from federation.api.resources import DNS_RECORD_SETS
from federation.controllers.dns.member_view import INGRESSES
from federation.controllers.dns.name_owners import certified_hosts
from federation.controllers.dns.record_set_publisher import (
    PublishSettings,
    RecordSetPublisher,
    Sources,
)
from federation.dns.addresses import ServiceFacts
from federation.dns.request_paths import Host
from federation.dns.routes import record_key
from federation.dns_server.service import DnsServerSettings, serve
from tests.federations.simulated.stack import background
from tests.integration.federation.name_servers import until_resolves
from tests.ports import free_port

WEB = "web.shop.fed.svc.example.com"
KEY = Key("shop", "web")


def kind(plural: str, name: str, *, group: str = GROUP, namespaced: bool = True) -> Resource:
    return dataclasses.replace(DNS_RECORD_SETS, group=group, plural=plural, kind=name, namespaced=namespaced)


PLACEMENTS = kind("placements", "Placement")
POLICIES = kind("dnspolicies", "DNSPolicy")
CLUSTER_POLICIES = kind("clusterdnspolicies", "ClusterDNSPolicy", namespaced=False)
CLUSTERS = kind("clusters", "Cluster", group="federation", namespaced=False)


@dataclass
class Members:
    """Fake Service facts, in place of the members' informers."""

    known: dict[str, ServiceFacts] = field(default_factory=dict)
    calls: list[Callable[[Key], None]] = field(default_factory=list)

    def facts(self, cluster: str, service: Key, source: str, host: Host | None = None) -> ServiceFacts | None:
        return self.known.get(cluster) if service in (KEY, record_key("Ingress", KEY)) else None

    def on_change(self, call: Callable[[Key], None]) -> None:
        self.calls.append(call)

    def set_facts(self, cluster: str, ready: int, *addresses: str) -> None:
        self.known[cluster] = ServiceFacts(addresses, (), ready)
        for call in self.calls:
            call(KEY)
            call(record_key("Ingress", KEY))


@contextlib.asynccontextmanager
async def publishing(client: ApiClient, members: Members) -> AsyncIterator[None]:
    kinds = (resources.SERVICES, PLACEMENTS, CLUSTERS, POLICIES, CLUSTER_POLICIES, DNS_RECORD_SETS, INGRESSES)
    routes = ServedKinds(client, (HTTP_ROUTES,), lambda route: publish.route_changed(route))
    sources = Sources(*(Informer(client, resource) for resource in kinds), routes, certified_hosts(client))
    publish = RecordSetPublisher(PublishSettings("fed", "uid-1", "example.com"), client, sources, members)
    tasks = [asyncio.create_task(each.run()) for each in (*sources.informers, routes, publish)]
    try:
        yield
    finally:
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)


async def create_service(client: ApiClient, clusters: list[str]) -> None:
    def obj(resource: Resource, name: str, spec: dict[str, Any], namespace: str = "") -> dict[str, Any]:
        metadata = {"name": name, **({"namespace": namespace} if namespace else {})}
        return {"apiVersion": resource.api_version, "kind": resource.kind, "metadata": metadata, "spec": spec}

    for number, name in enumerate(clusters):
        address = {"clientCIDR": "0.0.0.0/0", "serverAddress": "https://192.0.2.1:6443"}
        spec = {"serverAddressByClientCIDRs": [address], "region": f"r{number}", "zones": [f"z{number}"]}
        created = await client.create(CLUSTERS, obj(CLUSTERS, name, spec))
        await client.update(CLUSTERS, {**created, "status": {"phase": "Ready"}}, subresource="status")
    await client.create(resources.NAMESPACES, obj(resources.NAMESPACES, "shop", {}))
    ports = [{"port": 80, "protocol": "TCP"}]
    await client.create(resources.SERVICES, obj(resources.SERVICES, "web", {"ports": ports}, "shop"))
    template = {"apiVersion": "v1", "kind": "Service", "namespace": "shop", "name": "web"}
    placed = {"template": template, "clusters": [{"name": name} for name in clusters]}
    await client.create(PLACEMENTS, obj(PLACEMENTS, "service-web", placed, "shop"))


async def create_ingress(client: ApiClient, clusters: list[str]) -> None:
    backend = {"service": {"name": "web", "port": {"number": 80}}}
    path = {"path": "/", "pathType": "Prefix", "backend": backend}
    metadata = {"name": "web", "namespace": "shop"}
    spec = {"rules": [{"host": "www.example.com", "http": {"paths": [path]}}]}
    await client.create(INGRESSES, {"metadata": metadata, "spec": spec})
    template = {"apiVersion": "networking.k8s.io/v1", "kind": "Ingress", "namespace": "shop", "name": "web"}
    placed = {"template": template, "clusters": [{"name": name} for name in clusters]}
    about = {"name": "ingress-web", "namespace": "shop"}
    kind = {"apiVersion": PLACEMENTS.api_version, "kind": PLACEMENTS.kind}
    await client.create(PLACEMENTS, {**kind, "metadata": about, "spec": placed})


async def test_service_resolves_to_serving_members_until_it_is_deleted(stack) -> None:
    client, port, members = stack.api, free_port(), Members()
    settings = DnsServerSettings("127.0.0.1", port, "example.com", {"ns1.example.com": ["127.0.0.1"]}, rate_limit=0)
    async with background(serve(settings, client)), publishing(client, members):
        await create_service(client, ["a", "b"])
        members.set_facts("a", 1, "192.0.2.1")
        members.set_facts("b", 2, "192.0.2.2")
        await until_resolves(port, WEB, ["192.0.2.1", "192.0.2.2"])
        await until_resolves(port, "web.shop.fed.svc.z0.r0.example.com", ["192.0.2.1"])
        await create_ingress(client, ["a", "b"])
        await until_resolves(port, "www.example.com", ["192.0.2.1", "192.0.2.2"])
        members.set_facts("a", 0, "192.0.2.1")
        await until_resolves(port, WEB, ["192.0.2.2"])
        # A zone without endpoints falls back to one that has some.
        await until_resolves(port, "web.shop.fed.svc.z0.r0.example.com", ["192.0.2.2"])
        members.set_facts("a", 1, "192.0.2.1")
        await until_resolves(port, WEB, ["192.0.2.1", "192.0.2.2"])
        # A drained cluster gets traffic only while no other cluster serves.
        drain = {"name": "upgrade", "since": "2026-01-02T03:04:05Z", "traffic": "Drain"}
        await client.patch(CLUSTERS, "b", {"status": {"remedies": [drain]}}, subresource="status")
        await until_resolves(port, WEB, ["192.0.2.1"])
        members.set_facts("a", 0, "192.0.2.1")
        await until_resolves(port, WEB, ["192.0.2.2"])
        members.set_facts("a", 1, "192.0.2.1")
        await until_resolves(port, WEB, ["192.0.2.1"])
        await client.patch(CLUSTERS, "b", {"status": {"remedies": []}}, subresource="status")
        await until_resolves(port, WEB, ["192.0.2.1", "192.0.2.2"])
        # A ClusterRemedy stops its traffic.
        remedy = {"name": "names", "since": "2026-01-02T03:04:05Z", "traffic": "Stop"}
        await client.patch(CLUSTERS, "a", {"status": {"remedies": [remedy]}}, subresource="status")
        await until_resolves(port, WEB, ["192.0.2.2"])
        await client.patch(CLUSTERS, "a", {"status": {"remedies": []}}, subresource="status")
        cluster = await client.get(CLUSTERS, "b")
        lost = {**cluster, "status": {**cluster["status"], "phase": "Unreachable"}}
        await client.update(CLUSTERS, lost, subresource="status")
        await until_resolves(port, WEB, ["192.0.2.1"])
        members.set_facts("a", 0, "192.0.2.1")
        members.set_facts("a", 1, "192.0.2.1")
        await until_resolves(port, WEB, ["192.0.2.1"])
        await client.delete(INGRESSES, "web", namespace="shop")
        await until_resolves(port, "www.example.com", [], dns.rcode.NXDOMAIN)
        await client.delete(resources.SERVICES, "web", namespace="shop")
        await until_resolves(port, WEB, [], dns.rcode.NXDOMAIN)
        assert not (await client.list(DNS_RECORD_SETS))["items"]
