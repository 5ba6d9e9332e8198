"""DNS names and Service imports follow the endpoints of two real members. `one` is in pull mode."""

import asyncio

import pytest
import pytest_asyncio

from cluster.api.resources import ENDPOINT_SLICES, NAMESPACES, NODES, SERVICES
from federation.api.cluster_profiles import CLUSTER_PROFILES
from federation.api.kinds import SYSTEM_NAMESPACE
from federation.api.resources import CLUSTERS, PLACEMENTS
from federation.dns_server.service import DnsServerSettings, serve
from federation.multicluster.kinds import EXPORTS, SERVICE_LABEL
from federation.placement.rendering.node_ports import NODE_PORTS, PER_MEMBER
from tests.federations.names import Names
from tests.federations.simulated.installed import agent, installed_apiserver
from tests.federations.simulated.objects import Objects
from tests.federations.simulated.stack import background, real_member
from tests.integration.federation.published_services import ZONE, endpoint_slice, obj
from tests.ports import free_port
from tests.waiting import until, until_equal, until_passes

pytestmark = pytest.mark.asyncio(loop_scope="module")


class Shop:
    """The namespace `shop` in the federation and in its members."""

    def __init__(self, names, api, members):
        self.names, self.api, self.members = names, api, members

    async def create_service(self, name, service_type):
        await self.api.put(obj("v1", "Service", name, spec={"type": service_type, "ports": [{"port": 80}]}))
        for member in self.members.values():
            await until(lambda member=member: member.get(SERVICES, name), f"the copy of {name}")

    async def serve(self, member, name, *, ready=True):
        await self.members[member].put(endpoint_slice(name, ready=ready))

    async def balance(self, member, name, address):
        status = {"status": {"loadBalancer": {"ingress": [{"ip": address}]}}}
        await self.members[member].patch(SERVICES, name, status, subresource="status")

    async def resolves(self, name, *expected):
        await until_equal(lambda: self.names.ask(f"{name}.shop.world.svc.{ZONE}"), list(expected))


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def shop(tmp_path_factory):
    dns = DnsServerSettings("127.0.0.1", free_port(), ZONE, {f"ns1.{ZONE}": ["127.0.0.1"]}, rate_limit=0)
    settings = {"hollow_nodes": 1, "controllers": "", "scheduler": False}
    async with installed_apiserver(tmp_path_factory.mktemp("home")) as stack:
        clients = {"one": await stack.exits.enter_async_context(real_member(**settings))}
        clients |= await stack.add_real_members("two", **settings)
        invited = await stack.invite("one")
        async with agent(clients["one"].config, invited.arguments), background(serve(dns, stack.api)):
            await stack.wait_phase(*clients)
            api, members = Objects(stack.api, "shop"), {name: Objects(clients[name], "shop") for name in clients}
            await api.put(obj("v1", "Namespace", "shop"))
            yield Shop(Names(stack, dns.port), api, members)


async def test_service_resolves_to_both_clusters_and_keeps_its_last_address(shop):
    await shop.create_service("web", "LoadBalancer")
    for member, address in (("one", "192.0.2.1"), ("two", "192.0.2.2")):
        await shop.balance(member, "web", address)
        await shop.serve(member, "web")
    await shop.resolves("web", "192.0.2.1", "192.0.2.2")
    await shop.serve("one", "web", ready=False)
    await shop.resolves("web", "192.0.2.2")
    await shop.serve("two", "web", ready=False)
    await asyncio.sleep(10)
    await shop.resolves("web", "192.0.2.2")
    await shop.serve("one", "web")
    await shop.resolves("web", "192.0.2.1")
    await shop.api.delete(SERVICES, "web")
    await shop.resolves("web", "NXDOMAIN")


async def test_node_addresses_are_used_without_a_load_balancer(shop):
    for member, address in (("one", "198.51.100.1"), ("two", "198.51.100.2")):
        status = {"status": {"addresses": [{"type": "InternalIP", "address": address}]}}
        await shop.members[member].patch(NODES, "node-1", status, subresource="status")
    for service_type in ("NodePort", "LoadBalancer"):
        name = f"by-{service_type.lower()}"
        await shop.create_service(name, service_type)
        for member in shop.members:
            await shop.serve(member, name)
        await shop.resolves(name, "198.51.100.1", "198.51.100.2")
    # A load balancer that appears later takes precedence over the nodes.
    await shop.balance("one", "by-loadbalancer", "192.0.2.7")
    await shop.resolves("by-loadbalancer", "192.0.2.7", "198.51.100.2")


async def test_export_of_a_pull_mode_member_is_imported_with_its_load_balancer(shop):
    await shop.create_service("cart", "LoadBalancer")
    await shop.balance("one", "cart", "192.0.2.77")
    await shop.serve("one", "cart")
    export = obj(EXPORTS.api_version, EXPORTS.kind, "cart", "shop")
    await until_passes(lambda: shop.members["one"].client.create(EXPORTS, export), "ServiceExports to be served")

    async def imported():
        slices = await shop.members["two"].items(ENDPOINT_SLICES, f"{SERVICE_LABEL}=cart")
        return [endpoint["addresses"] for each in slices for endpoint in each.get("endpoints") or ()]

    await until_equal(imported, [["192.0.2.77"]])


async def node_ports(objects, name):
    service = await objects.get(SERVICES, name)
    return [port.get("nodePort") for port in service["spec"]["ports"]] if service else None


async def test_node_ports_are_the_same_everywhere_and_survive_updates(shop):
    await shop.create_service("ports", "NodePort")
    [first] = await node_ports(shop.api, "ports")
    ports = [{"name": "web", "port": 80}, {"name": "quic", "port": 80, "protocol": "UDP"}, {"name": "b", "port": 81}]
    await shop.api.patch(SERVICES, "ports", {"metadata": {"annotations": None}, "spec": {"ports": ports}})
    chosen = await node_ports(shop.api, "ports")
    assert (chosen[:2], chosen[2] in (None, first)) == ([first, first], False)
    for member in shop.members.values():
        await until_equal(lambda member=member: node_ports(member, "ports"), chosen)


async def test_taken_node_port_is_reported_until_members_choose_their_own(shop):
    service = obj("v1", "Service", "late", "shop", spec={"type": "NodePort", "ports": [{"port": 80}]})
    predicted = await shop.api.client.create(SERVICES, service, params={"dryRun": "All"})
    await shop.members["two"].put(
        obj("v1", "Service", "local", spec={"type": "NodePort", "ports": predicted["spec"]["ports"]})
    )
    await shop.api.put(service)

    async def is_reported():
        return "already allocated" in str(await shop.api.get(PLACEMENTS, "service-late"))

    await until(is_reported, "the failure in the Placement")
    running = await until(lambda: node_ports(shop.members["one"], "late"), "the copy in the other member")
    await shop.api.patch(SERVICES, "late", {"metadata": {"annotations": {NODE_PORTS: PER_MEMBER}}})
    await until(lambda: node_ports(shop.members["two"], "late"), "the copy with its own port")
    assert (await node_ports(shop.api, "late"), await node_ports(shop.members["one"], "late")) == ([None], running)


async def test_members_are_published_as_cluster_profiles(shop):
    async def profiles():
        listed = await shop.api.client.list(CLUSTER_PROFILES, label_selector="x-k8s.io/cluster-manager=hanse")
        return {profile["metadata"]["name"]: profile for profile in listed["items"] if profile.get("status")}

    async def summary():
        return {
            name: (
                profile["metadata"]["labels"].get("tier"),
                profile["status"]["conditions"][0]["status"],
                len(profile["status"].get("accessProviders") or ()),
            )
            for name, profile in (await profiles()).items()
        }

    other = obj(CLUSTER_PROFILES.api_version, "ClusterProfile", "other", SYSTEM_NAMESPACE)
    await shop.api.client.create(CLUSTER_PROFILES, {**other, "spec": {"clusterManager": {"name": "another"}}})
    await shop.api.client.delete(CLUSTER_PROFILES, "one", namespace=SYSTEM_NAMESPACE)
    await shop.api.client.patch(CLUSTERS, "two", {"metadata": {"labels": {"tier": "gold"}}})
    await until_equal(summary, {"one": (None, "True", 0), "two": ("gold", "True", 1)})
    assert (await profiles())["two"]["status"]["version"]["kubernetes"].startswith("v1.")
    assert await shop.api.client.get(CLUSTER_PROFILES, "other", namespace=SYSTEM_NAMESPACE)
    inventory = await shop.api.client.get(NAMESPACES, SYSTEM_NAMESPACE)
    assert inventory["metadata"]["labels"]["multicluster.x-k8s.io/clusterset"]
