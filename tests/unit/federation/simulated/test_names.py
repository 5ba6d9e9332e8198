"""DNS names and Service imports follow the endpoints of two real members. `one` is in pull mode."""

import asyncio
import functools

import pytest
import pytest_asyncio

from cluster.api.gateway_api.kinds import GATEWAYS, HTTP_ROUTES
from cluster.api.resources import ENDPOINT_SLICES, NAMESPACES, NODES, SECRETS, SERVICES
from cluster.clock import utc_now
from federation.api.cluster_profiles import CLUSTER_PROFILES
from federation.api.kinds import SYSTEM_NAMESPACE
from federation.api.resources import CLUSTERS, DNS_RECORD_SETS, PLACEMENTS
from federation.controllers.dns.member_view import INGRESSES
from federation.dns.cluster_problems import problems_in
from federation.dns.recordsets import from_spec
from federation.dns_server.service import DnsServerSettings, serve
from federation.membership.remedies import restarts_only_services
from federation.multicluster.kinds import ALLOW, EXPORTS, SERVICE_LABEL, UNENCRYPTED
from federation.placement.rendering.node_ports import NODE_PORTS, PER_MEMBER
from federation.problems.find import Observed, find_problems
from tests.federations.names import Names
from tests.federations.simulated.installed import agent, installed_apiserver
from tests.federations.simulated.objects import Objects
from tests.federations.simulated.published_site import ingress_spec
from tests.federations.simulated.stack import background, real_member
from tests.integration.federation.published_services import ZONE, endpoint_slice, obj
from tests.long_runs import long_run
from tests.ports import free_port
from tests.waiting import until, until_equal, until_passes

pytestmark = pytest.mark.asyncio(loop_scope="module")
ADDRESSES = {"one": "192.0.2.101", "two": "192.0.2.102"}
ONE, TWO = ADDRESSES.values()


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

    async def set_node_address(self, member, address, node="node-1"):
        """The API server prefers InternalDNS, so it never connects to the address."""
        addresses = [{"type": "InternalIP", "address": address}, {"type": "InternalDNS", "address": "localhost"}]
        await self.members[member].patch(NODES, node, {"status": {"addresses": addresses}}, subresource="status")

    async def resolves(self, name, *expected):
        await until_equal(lambda: self.names.ask(f"{name}.shop.world.svc.{ZONE}"), list(expected))

    async def leads_to(self, host, *expected):
        await until_equal(lambda: self.names.ask(f"{host}.{ZONE}"), list(expected))

    async def create_ingress(self, name, hosts, addresses=ADDRESSES, **spec):
        """`hosts` has the Service for each path of each host."""
        await self.api.put(obj(INGRESSES.api_version, "Ingress", name, spec=ingress_spec(hosts, ZONE) | spec))
        for member, address in addresses.items():
            await until(lambda member=member: self.members[member].get(INGRESSES, name), f"the copy of {name}")
            status = {"status": {"loadBalancer": {"ingress": [{"ip": address}]}}}
            await self.members[member].patch(INGRESSES, name, status, subresource="status")

    async def create_backends(self, *names):
        for name in names:
            await self.create_service(name, "ClusterIP")
            for member in self.members:
                await self.serve(member, name)

    async def reports(self, host, *expected):
        """Wait until `federate status --check` would print these lines about the host."""

        async def lines():
            problems = find_problems(Observed([], [], await self.api.items(DNS_RECORD_SETS), []), utc_now())
            own = (problem for problem in problems if problem.subject == f"{host}.{ZONE}")
            return [f"{problem.severity}: {problem.message.replace(f'.{ZONE}', '')}" for problem in own]

        await until_equal(lines, list(expected))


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
        await shop.set_node_address(member, address)
    for service_type in ("NodePort", "LoadBalancer"):
        name = f"by-{service_type.lower()}"
        await shop.create_service(name, service_type)
        for member in shop.members:
            await shop.serve(member, name)
        await shop.resolves(name, "198.51.100.1", "198.51.100.2")
    host = "by-loadbalancer.shop.world.svc"
    await shop.reports(host)
    # A load balancer that appears later has other ports than the nodes, so they are only the fallback.
    await shop.balance("one", "by-loadbalancer", "192.0.2.7")
    await shop.resolves("by-loadbalancer", "192.0.2.7")
    why = "the load balancer is pending, so only the node ports are open."
    await shop.reports(host, f"warning: Member cluster two is missing from {host}: {why}")
    await shop.serve("one", "by-loadbalancer", ready=False)
    await shop.resolves("by-loadbalancer", "198.51.100.2")


async def test_last_node_stays_although_it_is_not_ready_while_a_command_restarts_its_services(shop):
    member, both = shop.members["two"], ("198.51.100.1", "198.51.100.2")
    await shop.create_service("upgraded", "NodePort")
    for name, address in zip(shop.members, both, strict=True):
        await shop.set_node_address(name, address)
        await shop.serve(name, "upgraded")
    await shop.resolves("upgraded", *both)

    async def announce(*entries):
        await shop.api.client.patch(CLUSTERS, "two", {"status": {"maintenance": entries}}, subresource="status")

    async def is_announced():
        return restarts_only_services(await shop.api.client.get(CLUSTERS, "two"))

    async def set_ready(status):
        change = {"status": {"conditions": [{"type": "Ready", "status": status}]}}
        await member.patch(NODES, "node-1", change, subresource="status")

    await announce({"id": "1", "reason": "provision upgrade", "seconds": 900})
    await until(is_announced, "the announcement")
    await set_ready("False")
    await asyncio.sleep(3)
    assert await shop.names.ask(f"upgraded.shop.world.svc.{ZONE}") == list(both)
    await announce()
    await shop.resolves("upgraded", both[0])
    await set_ready("True")
    await shop.resolves("upgraded", *both)


async def test_private_address_beside_a_public_one_is_left_out(shop):
    await shop.create_service("both", "LoadBalancer")
    for member, addresses in (("one", ["10.0.0.1", "192.0.2.9"]), ("two", ["10.0.0.2", "2001:db8::2"])):
        status = {"status": {"loadBalancer": {"ingress": [{"ip": address} for address in addresses]}}}
        await shop.members[member].patch(SERVICES, "both", status, subresource="status")
        await shop.serve(member, "both")
    await shop.resolves("both", "10.0.0.2", "192.0.2.9")


async def test_cordoned_node_is_left_out_unless_it_is_the_last(shop):
    member, addresses = shop.members["one"], {"node-1": "198.51.100.1", "extra": "198.51.100.3"}
    await shop.create_service("nodes", "NodePort")
    await shop.serve("one", "nodes")
    await shop.create_ingress("nodes", {"nodes": {"/": "nodes"}})
    await member.client.create(NODES, obj("v1", "Node", "extra"))
    for name, address in addresses.items():
        await shop.set_node_address("one", address, name)
        status = {"conditions": [{"type": "Ready", "status": "True"}]}
        await member.patch(NODES, name, {"status": status}, subresource="status")
    status = {"status": {"loadBalancer": {"ingress": [{"ip": address} for address in addresses.values()]}}}
    await member.patch(INGRESSES, "nodes", status, subresource="status")
    for cordoned, published in (((), addresses), (["extra"], ["node-1"]), (addresses, addresses), ((), addresses)):
        for name in addresses:
            await member.patch(NODES, name, {"spec": {"unschedulable": name in cordoned}})
        await shop.resolves("nodes", *map(addresses.get, published))
        await shop.leads_to("nodes", *map(addresses.get, published))
    await member.delete(NODES, "extra")


async def test_each_host_leads_to_the_clusters_that_serve_all_of_its_paths(shop):
    await shop.create_backends("front", "api")
    await shop.create_ingress("site", {"www": {"/": "front"}, "api": {"/": "api"}, "all": {"/": "front", "/v1": "api"}})
    await shop.create_ingress("a-root", {"shared": {"/": "front"}})
    await shop.create_ingress("b-api", {"shared": {"/v1": "api"}})
    for host in ("www", "api", "all", "shared"):
        await shop.leads_to(host, ONE, TWO)

    await shop.serve("one", "api", ready=False)
    for host in ("api", "all", "shared"):
        await shop.leads_to(host, TWO)
        why = "Service shop/api has no ready endpoints."
        await shop.reports(host, f"warning: Member cluster one is missing from {host}: {why}")
    assert await shop.names.ask(f"www.{ZONE}") == [ONE, TWO]

    await shop.serve("two", "api", ready=False)
    for host in ("api", "all", "shared"):
        await shop.leads_to(host, ONE, TWO)
    stays = "stays in all because no cluster serves it better, but"
    await shop.reports("all", *(f"warning: Member cluster {name} {stays} {why}" for name in ADDRESSES))

    await shop.serve("two", "api")
    await shop.members["one"].delete(ENDPOINT_SLICES, "api-x")
    await shop.reports("all", "info: Member cluster one is missing from all: Service shop/api has no endpoints.")
    await shop.leads_to("shared", TWO)
    await shop.api.delete(INGRESSES, "b-api")
    await shop.leads_to("shared", ONE, TWO)
    await shop.reports("shared")


async def test_later_ingress_of_another_class_gets_a_host_only_when_the_first_is_deleted(shop):
    internal = {"one": "192.0.2.111", "two": "192.0.2.112"}
    await shop.create_backends("twice")
    await shop.create_ingress("public", {"twice": {"/": "twice"}})
    await shop.leads_to("twice", ONE, TWO)
    await asyncio.sleep(2)
    await shop.create_ingress("internal", {"twice": {"/": "twice"}}, internal)
    await asyncio.sleep(3)
    records = from_spec((await shop.api.get(DNS_RECORD_SETS, "internal.ingress"))["spec"])
    assert [target.value for record in records for target in record.targets] == [ONE, TWO]
    await shop.api.delete(INGRESSES, "public")
    await shop.leads_to("twice", *internal.values())


async def test_cluster_without_the_certificate_is_left_out_if_another_has_it(shop):
    await shop.create_backends("secure")
    await shop.create_ingress("secure", {"secure": {"/": "secure"}}, tls=[{"secretName": "issued"}])
    await shop.leads_to("secure", ONE, TWO)
    await shop.reports("secure")
    await shop.members["two"].put(obj("v1", "Secret", "issued"))
    await shop.leads_to("secure", TWO)
    why = "the TLS Secret shop/issued is not in the cluster."
    await shop.reports("secure", f"warning: Member cluster one is missing from secure: {why}")
    await shop.members["two"].delete(SECRETS, "issued")
    await shop.leads_to("secure", ONE, TWO)


async def test_host_that_dns_cannot_have_is_reported_instead_of_published(shop):
    host = "x" * 64
    await shop.create_backends("review")
    await shop.create_ingress("review", {host: {"/": "review"}})
    why = f"is missing from {host}: the name is invalid: each label must have 1 to 63 characters."
    await shop.reports(host, *(f"warning: Member cluster {name} {why}" for name in ADDRESSES))
    assert not from_spec((await shop.api.get(DNS_RECORD_SETS, "review.ingress"))["spec"])


@long_run
async def test_restart_changes_neither_the_records_nor_the_reasons(shop):
    await shop.create_backends("up", "half", "down")
    await shop.create_ingress("kept", {"half": {"/": "up", "/v1": "half"}, "down": {"/": "up", "/v1": "down"}})
    for member, name in (("one", "half"), ("one", "down"), ("two", "down")):
        await shop.serve(member, name, ready=False)
    await asyncio.sleep(20)
    await shop.leads_to("half", TWO)
    await shop.leads_to("down", ONE, TWO)
    before = await shop.api.get(DNS_RECORD_SETS, "kept.ingress")
    assert len(problems_in(before)) == 3

    await shop.names.world.stop_manager()
    await shop.names.world.start_manager()
    await asyncio.sleep(20)

    assert await shop.api.get(DNS_RECORD_SETS, "kept.ingress") == before


async def test_host_without_records_says_why_and_follows_an_external_name(shop):
    await shop.create_service("scaled", "ClusterIP")
    await shop.create_ingress("keda", {"keda": {"/": "scaled"}})
    absent = "is missing from keda: Service shop/scaled has no endpoints."
    await shop.reports("keda", *(f"info: Member cluster {name} {absent}" for name in ADDRESSES))
    await shop.leads_to("keda", "NXDOMAIN")

    spec = {"type": "ExternalName", "externalName": "interceptor.default.svc.cluster.local"}
    await shop.api.put(obj("v1", "Service", "alias", spec=spec))
    await shop.create_ingress("keda", {"keda": {"/": "alias"}})
    await shop.leads_to("keda", ONE, TWO)
    await run_local_service(shop, "two", "interceptor")
    await shop.leads_to("keda", TWO)


async def run_local_service(shop, member, name, *, ready=True, **spec):
    """Create a Service that is not federated, with one endpoint, in another namespace."""
    metadata = {"name": name, "labels": {"kubernetes.io/service-name": name}}
    objects = shop.members[member].within("default")
    if await objects.lacks(SERVICES, name):
        await objects.put(obj("v1", "Service", name, spec={"ports": [{"port": 80}], **spec}))
    await objects.put({**endpoint_slice(name, ready=ready), "metadata": metadata})


async def test_cluster_leaves_a_host_while_its_ingress_controller_is_down(shop):
    await shop.create_backends("page")
    await shop.create_ingress("page", {"page": {"/": "page"}})
    await shop.leads_to("page", ONE, TWO)
    await run_local_service(shop, "one", "controller", ready=False, type="LoadBalancer")
    status = {"status": {"loadBalancer": {"ingress": [{"ip": ONE}]}}}
    await shop.members["one"].within("default").patch(SERVICES, "controller", status, subresource="status")
    await shop.leads_to("page", TWO)
    why = f"the proxy at {ONE} is down: Service default/controller has no ready endpoints."
    await shop.reports("page", f"warning: Member cluster one is missing from page: {why}")
    await run_local_service(shop, "one", "controller")
    await shop.leads_to("page", ONE, TWO)


def definition(resource):
    schema = {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": True}}
    version = {"name": "v1", "served": True, "storage": True, "subresources": {"status": {}}, "schema": schema}
    names = {"kind": resource.kind, "plural": resource.plural}
    spec = {"group": resource.group, "scope": "Namespaced", "names": names, "versions": [version]}
    metadata = {"annotations": {"api-approved.kubernetes.io": "unapproved, a test"}}
    return obj("apiextensions.k8s.io/v1", "CustomResourceDefinition", resource.qualified, metadata=metadata, spec=spec)


async def test_route_leads_only_to_gateways_with_a_listener_for_the_host(shop):
    await shop.create_backends("routed")
    await shop.api.put(definition(HTTP_ROUTES))
    spec = {"hostnames": [f"a.{ZONE}", f"b.{ZONE}"], "rules": [{"backendRefs": [{"name": "routed", "port": 80}]}]}
    route = obj(HTTP_ROUTES.api_version, "HTTPRoute", "routed", "shop", spec=spec)
    await until_passes(lambda: shop.api.client.create(HTTP_ROUTES, route), "HTTPRoutes to be served")
    for name, hostname in (("one", f"a.{ZONE}"), ("two", f"*.{ZONE}")):
        member = shop.members[name]
        await member.put(definition(GATEWAYS))
        listener = {"name": "http", "port": 80, "protocol": "HTTP", "hostname": hostname}
        gateway = obj(GATEWAYS.api_version, "Gateway", "public", "shop", spec={"listeners": [listener]})
        await until_passes(functools.partial(member.client.create, GATEWAYS, gateway), "Gateways to be served")
        status = {"status": {"addresses": [{"value": ADDRESSES[name]}]}}
        await member.patch(GATEWAYS, "public", status, subresource="status")
        await until(lambda member=member: member.get(HTTP_ROUTES, "routed"), "the copy of the route")
        parent = {"parentRef": {"name": "public"}, "conditions": [{"type": "Accepted", "status": "True"}]}
        await member.patch(HTTP_ROUTES, "routed", {"status": {"parents": [parent]}}, subresource="status")
    await shop.leads_to("a", ONE, TWO)
    await shop.leads_to("b", TWO)
    [problem] = problems_in(await shop.api.get(DNS_RECORD_SETS, "routed.httproute"))
    assert str(problem) == f"one is missing from b.{ZONE}: Gateway shop/public has no listener for this host"


async def test_export_of_a_pull_mode_member_is_imported_with_its_load_balancer(shop):
    await shop.create_service("cart", "LoadBalancer")
    await shop.balance("one", "cart", "192.0.2.77")
    await shop.serve("one", "cart")
    export = obj(EXPORTS.api_version, EXPORTS.kind, "cart", "shop")
    export["metadata"]["annotations"] = {UNENCRYPTED: ALLOW}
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
