"""The federation installs and configures Service gateways. The tests write what the gateway Pods would."""

import asyncio
import datetime as dt
import random
import re
import uuid
from functools import partial

import pytest
import pytest_asyncio

from cluster.api import resources
from cluster.api.printers.formats import condition
from cluster.clock import utc_now
from cluster.machinery.objects import Object, annotations_of, key_of
from cluster.machinery.status_errors import Forbidden, Invalid
from federation.api.resources import CLUSTERS
from federation.host.lifecycle.guard_checks import guard_warnings
from federation.membership.fleet import Fleet
from federation.membership.leave import leave
from federation.multicluster.gateway import controller, topology
from federation.multicluster.gateway.certificates import AUTHORITY
from federation.multicluster.gateway.installation import READY
from federation.multicluster.gateway.manifest import KINDS, LABELS, NETWORK_POLICIES
from federation.multicluster.gateway.policies import may_block_at_importer
from federation.multicluster.gateway.settings import KEY, NAME, Link, Peer, credentials_of, peers_of
from federation.multicluster.gateway.topology import CLIENT_NAMESPACES
from federation.multicluster.kinds import (
    ALLOW,
    DISABLED,
    EXPORTS,
    FORBID,
    GATEWAY,
    IMPORTED,
    THROUGH_GATEWAY,
    UNENCRYPTED,
)
from federation.multicluster.writing import delete
from federation.placement.tenancy.allowed_clusters import NAMES
from federation.upgrades.from_0_6 import exported_services
from tests.federations.simulated.exports import PORT, Lab, Member, with_namespace
from tests.federations.simulated.settling import settle
from tests.federations.simulated.stack import Stack, running_apiserver
from tests.long_runs import LONG
from tests.waiting import until, until_equal

pytestmark = pytest.mark.asyncio(loop_scope="module")
POD, GATEWAY_POD = "10.244.0.5", "10.244.0.9"
NODES = {"a": "192.0.2.1", "b": "192.0.2.2"}


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def federation(tmp_path_factory):
    async with running_apiserver(tmp_path_factory.mktemp("gateways")) as stack:
        clients = await stack.add_real_members(*NODES, controllers="namespace", scheduler=False)
        for name, client in clients.items():
            status = {
                "addresses": [{"type": "InternalIP", "address": NODES[name]}],
                "conditions": [{"type": "Ready", "status": "True"}],
            }
            await client.create(
                resources.NODES, {"metadata": {"name": "n"}, "spec": {"podCIDR": "10.244.0.0/24"}, "status": status}
            )
        yield stack, clients


@pytest_asyncio.fixture(loop_scope="module")
async def lab(federation) -> Lab:
    stack, clients = federation
    for name in clients:
        await configure(stack, name, {})
        await until_equal(partial(state, stack, name), "NoReadyPods")
    namespace = f"shop-{uuid.uuid4().hex[:8]}"
    return Lab(stack, *[await with_namespace(client, name, namespace) for name, client in clients.items()])


async def configure(stack: Stack, name: str, settings: Object | None) -> None:
    """Do what `federate service-gateway` does."""
    metadata = {"annotations": {GATEWAY: DISABLED if settings is None else None}}
    await stack.api.patch(CLUSTERS, name, {"metadata": metadata, "spec": {"serviceGateway": settings}})


async def without_gateways(lab: Lab) -> None:
    """Return to the state of a new federation, in which nothing is exported."""
    for member in (lab.a, lab.b):
        for export in (await member.client.list(EXPORTS))["items"]:
            await delete(member, EXPORTS, key_of(export))
    await settle()
    for name in NODES:
        await lab.stack.api.patch(CLUSTERS, name, {"spec": {"serviceGateway": None}})
        await until_equal(partial(state, lab.stack, name), "")


async def choose(member: Member, name: str, value: str | None) -> None:
    patch = {"metadata": {"annotations": {UNENCRYPTED: value}}}
    await member.client.patch(EXPORTS, name, patch, namespace=member.namespace)


async def choose_for_all(lab: Lab, value: str | None) -> None:
    await lab.stack.api.patch(resources.NAMESPACES, KEY.namespace, {"metadata": {"annotations": {UNENCRYPTED: value}}})


async def state(stack: Stack, name: str) -> str:
    return (condition((await stack.api.get(CLUSTERS, name))["status"], READY) or {}).get("reason", "")


async def secret(member: Member) -> Object:
    return await member.client.get(resources.SECRETS, NAME, namespace=KEY.namespace)


async def peer(member: Member) -> Peer | None:
    return next(iter(peers_of(await secret(member)).values()), None)


async def links(member: Member) -> list[Link]:
    return [link for link in (await peer(member)).links if link.namespace == member.namespace]


async def grants(member: Member) -> bool:
    return member.namespace in (await peer(member)).namespaces


async def slices(member: Member, label: str = THROUGH_GATEWAY) -> list[Object]:
    return (await member.client.list(resources.ENDPOINT_SLICES, namespace=member.namespace, label_selector=label))[
        "items"
    ]


async def connect(member: Member, label: str = THROUGH_GATEWAY) -> Object:
    (endpoint_slice,) = await until(partial(slices, member, label), "the slice for the gateway")
    name, endpoints = endpoint_slice["metadata"]["name"], {"endpoints": [{"addresses": [GATEWAY_POD]}]}
    return await member.client.patch(resources.ENDPOINT_SLICES, name, endpoints, namespace=member.namespace)


async def test_export_gets_a_link_that_survives_a_restart_of_the_federation(lab: Lab) -> None:
    await lab.a.serve("private", POD, export=False)
    await lab.a.serve("web", POD)
    await until_equal(lambda: lab.a.condition("web", "GatewayReady"), ("False", "NotConnected"))
    endpoint_slice, (link,) = await connect(lab.b), await links(lab.b)
    await until_equal(lambda: lab.a.condition("web", "GatewayReady"), ("True", "Connected"))
    assert endpoint_slice["ports"] == [{"name": "http", "protocol": "TCP", "port": link.listen}]
    assert (await lab.a.addresses("web"), await lab.b.addresses("web")) == ([POD], [GATEWAY_POD])
    assert await lab.a.condition("web", "EndpointsReachable") == ("", "")
    assert ((await peer(lab.b)).hosts, await grants(lab.a), await grants(lab.b)) == ((NODES["a"],), True, False)

    before = await secret(lab.a), await secret(lab.b), await slices(lab.b, IMPORTED)
    await lab.stack.stop_manager()
    await lab.stack.start_manager()
    await settle()
    assert (await secret(lab.a), await secret(lab.b), await slices(lab.b, IMPORTED)) == before

    await lab.a.client.delete(EXPORTS, "web", namespace=lab.a.namespace)
    await until_equal(partial(links, lab.b), [])
    await until_equal(partial(grants, lab.a), False)


@pytest.mark.parametrize(
    ("spec", "reason"),
    [
        ({"clusterIP": "None"}, "HeadlessService"),
        ({"ports": [{**PORT, "protocol": "UDP"}]}, "UnsupportedProtocol"),
        ({"internalTrafficPolicy": "Local"}, "LocalTrafficPolicy"),
        ({"ports": [PORT, *({"name": f"p{port}", "port": port} for port in range(100, 200))]}, "TooManyPorts"),
    ],
)
async def test_service_that_no_gateway_can_carry_says_why(lab: Lab, spec: Object, reason: str) -> None:
    await lab.a.serve("web", POD, **spec, **({} if "clusterIP" in spec else {"type": "NodePort"}))
    await until_equal(lambda: lab.a.condition("web", "GatewayReady"), ("False", reason))
    assert await lab.a.condition("web", "EndpointsReachable") == ("False", "GatewayRequired")
    await settle()
    assert (await lab.b.addresses("web"), await links(lab.b)) == ([], [])
    await choose(lab.a, "web", ALLOW)
    await settle()
    assert await lab.b.addresses("web") == ([] if reason in ("HeadlessService", "TooManyPorts") else [NODES["a"]])


async def test_gateways_start_for_an_export_that_they_can_carry_and_no_other_path_is_taken(lab: Lab) -> None:
    await without_gateways(lab)
    await lab.a.serve("dns", POD, type="NodePort", ports=[{**PORT, "protocol": "UDP"}])
    await until_equal(lambda: lab.a.condition("dns", "GatewayReady"), ("False", "UnsupportedProtocol"))
    await settle()
    assert [await state(lab.stack, name) for name in NODES] == ["", ""]

    await lab.a.serve("web", POD, type="NodePort")
    await until(partial(slices, lab.b), "the slice for the gateway")
    await settle()
    assert (await lab.b.addresses("web"), await lab.b.addresses("dns")) == ([], [])
    await connect(lab.b)
    await until_equal(lambda: lab.a.condition("web", "GatewayReady"), ("True", "Connected"))

    await configure(lab.stack, "b", None)
    await until_equal(lambda: lab.a.condition("web", "GatewayReady"), ("False", "GatewayDisabled"))
    await settle()
    assert (await lab.b.addresses("web"), await state(lab.stack, "b")) == ([], "")


async def test_member_of_another_distribution_needs_an_image() -> None:
    cluster = {"metadata": {"name": "eks"}, "spec": {}, "status": {"upstream": True}}
    assert "`federate service-gateway eks --image IMAGE`" in topology.why_no_gateway(cluster).message
    assert topology.why_no_gateway({**cluster, "spec": {"serviceGateway": {"image": "agent"}}}) is None


async def test_upgrade_keeps_each_path_until_a_gateway_replaces_it(lab: Lab, monkeypatch) -> None:
    async def record(*, is_upgraded: bool) -> dict[str, str]:
        clusters = {name: await lab.stack.api.get(CLUSTERS, name) for name in NODES}
        changes = await exported_services.check(Fleet(lab.stack.api, clusters, {"a": lab.a, "b": lab.b}))
        for change in changes:
            if is_upgraded or not change.needs_release:
                await change.record()
        return {re.search(r"/(\w+)", change.text)[1]: change.text for change in changes}

    async def addresses() -> list[list[str]]:
        return [await lab.b.addresses(name) for name in names]

    await without_gateways(lab)
    names = ("web", "blocked", "dns")
    with monkeypatch.context() as earlier:
        earlier.setattr(topology.Topology, "lacks_consent", lambda *_: False)
        earlier.setattr(topology.Topology, "missing_gateways", lambda *_: [])
        for name in names:
            await lab.a.serve(
                name, POD, type="NodePort", ports=[{**PORT, "protocol": "UDP"} if name == "dns" else PORT]
            )
        await until_equal(addresses, [[NODES["a"]]] * 3)
        strict = [await with_namespace(member.client, member.cluster, "strict") for member in (lab.a, lab.b)]
        await strict[0].serve("db", POD, type="NodePort")
        rule = {"from": [{"ipBlock": {"cidr": "192.0.2.0/24"}}]}
        await strict[0].create(NETWORK_POLICIES, "sites", spec={"podSelector": {}, "ingress": [rule]})
        await until_equal(lambda: strict[1].addresses("db"), [NODES["a"]])
        await lab.stack.stop_manager()
    plan = await record(is_upgraded=False)
    assert "=Always: NetworkPolicy strict/sites in a may block" in plan["db"]
    assert "until Service gateways have started" in plan["web"]
    assert re.search("stays unencrypted for b, .*only TCP, not 80/UDP", plan["dns"])

    await lab.stack.start_manager()
    await settle()
    assert await addresses() == [[NODES["a"]]] * 3
    await connect(lab.b, f"{THROUGH_GATEWAY},{IMPORTED}=web")
    result = await record(is_upgraded=True)
    assert ("only through the gateways" in result["web"], "have not connected" in result["blocked"]) == (True, True)
    await settle()
    assert await addresses() == [[GATEWAY_POD], [NODES["a"]], [NODES["a"]]]
    exports = [await lab.a.client.get(EXPORTS, name, namespace=lab.a.namespace) for name in names]
    assert [annotations_of(each).get(UNENCRYPTED) for each in exports] == [None, ALLOW, ALLOW]
    assert (await strict[1].addresses("db"), await slices(strict[1])) == ([NODES["a"]], [])
    assert await record(is_upgraded=True) == {}


@pytest.mark.parametrize(
    ("rules", "blocks"),
    [
        ([{}], False),
        ([{"ports": [{"port": 53}]}, {"to": [{"podSelector": {}}]}], False),
        ([{"ports": [{"port": 5432}]}], True),
        ([{"to": [{"ipBlock": {"cidr": "192.0.2.0/24"}}]}], True),
        ([{"ports": [{"port": 5432}]}, {"to": [{"podSelector": {"matchLabels": LABELS}}]}], False),
    ],
)
async def test_egress_policy_that_admits_another_cluster_may_not_admit_the_gateway(rules, blocks) -> None:
    assert may_block_at_importer({"spec": {"policyTypes": ["Egress"], "egress": rules}}) == blocks


async def test_full_gateway_is_reported_and_still_configured(lab: Lab, monkeypatch) -> None:
    monkeypatch.setattr(topology, "MAX_LINKS", 0)
    await lab.a.serve("web", POD)
    await until_equal(lambda: lab.a.condition("web", "GatewayReady"), ("False", "GatewayFull"))
    await settle()
    assert (await links(lab.b), await state(lab.stack, "b")) == ([], "NoReadyPods")


async def test_tenant_limits_its_clients_and_is_limited_to_its_clusters(lab: Lab) -> None:
    await lab.a.serve("web", POD, export=False)
    await lab.a.create(EXPORTS, "web", metadata={"annotations": {CLIENT_NAMESPACES: "front; back"}})
    await until_equal(lambda: lab.a.condition("web", "GatewayReady"), ("False", "InvalidClientNamespaces"))
    corrected = {"metadata": {"annotations": {CLIENT_NAMESPACES: "front, back"}}}
    await lab.a.client.patch(EXPORTS, "web", corrected, namespace=lab.a.namespace)
    (link,) = await until(partial(links, lab.b), "the link")
    policy = await lab.b.client.get(NETWORK_POLICIES, NAME, namespace=KEY.namespace)
    (rule,) = [rule for rule in policy["spec"]["ingress"] if {"protocol": "TCP", "port": link.listen} in rule["ports"]]
    assert rule["from"][0]["namespaceSelector"]["matchExpressions"][0]["values"] == ["back", "front"]

    await lab.stack.api.create(
        resources.NAMESPACES, {"metadata": {"name": lab.a.namespace, "annotations": {NAMES: "a"}}}
    )
    await until_equal(lambda: lab.a.condition("web", "GatewayReady"), ("False", "ClusterNotAllowed"))
    await until_equal(partial(grants, lab.a), False)
    await until_equal(partial(links, lab.b), [])


async def warnings(lab: Lab) -> str:
    """Return what the dry run of an upgrade prints for the namespace."""
    clusters = {name: await lab.stack.api.get(CLUSTERS, name) for name in NODES}
    found = await guard_warnings(Fleet(lab.stack.api, clusters, {"a": lab.a, "b": lab.b}), "")
    return "; ".join(warning for warning in found if lab.a.namespace in warning)


async def test_cluster_that_a_namespace_may_not_use_neither_exports_nor_imports(lab: Lab) -> None:
    await configure(lab.stack, "b", None)
    for member in (lab.b, lab.a):
        await member.serve("web", POD, type="NodePort")
        await choose(member, "web", ALLOW)
    await until_equal(lambda: lab.a.addresses("web"), sorted([POD, NODES["b"]]))
    await lab.stack.stop_manager()
    metadata = {"name": lab.a.namespace, "annotations": {NAMES: "a"}}
    await lab.stack.api.create(resources.NAMESPACES, {"metadata": metadata})
    assert re.fullmatch("ServiceExport .* in b will be ignored.* in b will be deleted[^;]*", await warnings(lab))
    await lab.stack.start_manager()
    await until_equal(lambda: lab.b.condition("web", "Ready"), ("False", "ClusterNotAllowed"))
    await settle()
    assert (await lab.a.addresses("web"), await lab.b.addresses("web"), await lab.b.imported("web")) == (
        [POD],
        [],
        None,
    )


@pytest.mark.parametrize(("clients", "gateway"), [("front; back", {}), ("front", None)])
async def test_restricted_export_takes_no_open_path(lab: Lab, clients: str, gateway: Object | None) -> None:
    await configure(lab.stack, "b", None)
    await lab.a.serve("web", POD, type="NodePort")
    await choose(lab.a, "web", ALLOW)
    await until_equal(lambda: lab.b.addresses("web"), [NODES["a"]])
    await lab.stack.stop_manager()
    await configure(lab.stack, "b", gateway)
    annotated = {"metadata": {"annotations": {CLIENT_NAMESPACES: clients}}}
    await lab.a.client.patch(EXPORTS, "web", annotated, namespace=lab.a.namespace)
    assert "in b will lose its endpoints in a" in await warnings(lab)
    await lab.stack.start_manager()
    await until_equal(lambda: lab.a.condition("web", "EndpointsReachable"), ("False", "GatewayRequired"))
    await until_equal(lambda: lab.b.addresses("web"), [])


async def test_federation_can_allow_or_forbid_unencrypted_imports(lab: Lab) -> None:
    annotate = partial(choose_for_all, lab)
    await annotate(ALLOW)
    await lab.a.serve("web", POD, type="NodePort", ports=[PORT, {"name": "udp", "port": 53, "protocol": "UDP"}])
    await connect(lab.b)
    await until_equal(lambda: lab.b.addresses("web"), [GATEWAY_POD, NODES["a"]])
    with pytest.raises(Forbidden, match="must be Allow or Forbid"):
        await annotate("forbid")
    await choose(lab.a, "web", FORBID)
    await until_equal(lambda: lab.b.addresses("web"), [GATEWAY_POD])
    await choose(lab.a, "web", ALLOW)
    await until_equal(lambda: lab.b.addresses("web"), [GATEWAY_POD, NODES["a"]])
    await annotate(FORBID)
    await until_equal(lambda: lab.b.addresses("web"), [GATEWAY_POD])
    await until_equal(lambda: lab.a.condition("web", "EndpointsReachable"), ("False", "GatewayRequired"))
    await configure(lab.stack, "b", None)
    await until_equal(lambda: lab.b.addresses("web"), [])
    await annotate(None)
    await until_equal(lambda: lab.b.addresses("web"), [NODES["a"]])


async def test_disabling_removes_everything_and_an_import_keeps_its_path_until_the_gateway_works(lab: Lab) -> None:
    await configure(lab.stack, "b", None)
    await until_equal(partial(state, lab.stack, "b"), "")
    await until_equal(partial(peer, lab.a), None)
    for kind in KINDS:
        assert (await lab.b.client.list(kind, field_selector=f"metadata.name={NAME}"))["items"] == []
    await lab.a.serve("web", POD, type="NodePort")
    await choose(lab.a, "web", ALLOW)
    await until_equal(lambda: lab.b.addresses("web"), [NODES["a"]])
    await configure(lab.stack, "b", {})
    await until(partial(slices, lab.b), "the slice for the gateway")
    await settle()
    assert await lab.b.addresses("web") == [NODES["a"]]
    await connect(lab.b)
    await until_equal(lambda: lab.b.addresses("web"), [GATEWAY_POD])


async def test_bad_settings_are_rejected_or_reported(lab: Lab) -> None:
    for settings in ({"replicas": 0}, {"addresses": ["east.example:443"]}, {"addresses": ["a b"]}):
        with pytest.raises(Invalid):
            await configure(lab.stack, "a", settings)
    await configure(lab.stack, "a", {"port": 443})
    await until_equal(partial(state, lab.stack, "a"), "UpdateFailed")
    await settle()
    assert (await peer(lab.b)).port == 30043
    await configure(lab.stack, "a", {"port": None})
    await until_equal(partial(state, lab.stack, "a"), "NoReadyPods")


async def test_certificates_are_renewed_when_due_and_when_the_ca_is_replaced(lab: Lab, monkeypatch) -> None:
    first = credentials_of(await secret(lab.a))

    async def changes() -> tuple[bool, bool]:
        now = credentials_of(await secret(lab.a))
        return now.key != first.key, now.authority != first.authority

    monkeypatch.setattr(controller, "RENEWAL_CHECK_SECONDS", 1)
    await configure(lab.stack, "a", {"replicas": 3})
    for days, is_renewed in ((50, False), (60, True)):
        monkeypatch.setattr(controller, "utc_now", lambda days=days: utc_now() + dt.timedelta(days=days))
        await asyncio.sleep(3)
        assert await changes() == (is_renewed, False)
    monkeypatch.undo()
    await lab.stack.api.delete(resources.SECRETS, AUTHORITY.name, namespace=AUTHORITY.namespace)
    await until_equal(changes, (True, True))


@pytest.mark.parametrize("seed", range(20 if LONG else 1))
async def test_links_match_the_exports_after_a_random_history(lab: Lab, seed: int) -> None:
    chance, members, names = random.Random(seed), (lab.a, lab.b), ("one", "two", "three")
    exported: dict[str, set[str]] = {member.cluster: set() for member in members}
    for member in members:
        for name in names:
            await member.serve(name, POD, export=False)
    for _ in range(20):
        member, name, draw = chance.choice(members), chance.choice(names), chance.random()
        if draw < 0.05:
            await lab.stack.stop_manager()
            await lab.stack.start_manager()
        elif draw < 0.25:
            await configure(lab.stack, member.cluster, chance.choice((None, {})))
        elif draw < 0.35:
            await delete(member, resources.SECRETS, KEY)
        elif name in exported[member.cluster]:
            exported[member.cluster].remove(name)
            await member.client.delete(EXPORTS, name, namespace=member.namespace)
        else:
            exported[member.cluster].add(name)
            await member.export(name)
        await asyncio.sleep(chance.choice((0, 0.1, 0.5)))
    for member in members:
        await configure(lab.stack, member.cluster, {})
    await settle()
    for exporter, importer in (members, members[::-1]):
        ports = {entry["metadata"]["labels"][IMPORTED]: entry["ports"][0]["port"] for entry in await slices(importer)}
        assert ports == {link.name: link.listen for link in await links(importer)}
        assert (set(ports), await grants(exporter)) == (exported[exporter.cluster], bool(ports))


async def test_member_that_leaves_is_removed_and_returns_with_another_identity(lab: Lab) -> None:
    before = await peer(lab.a)
    await leave(lab.stack.api, "b")
    await until_equal(partial(peer, lab.a), None)
    await lab.stack.join({"b": lab.b.client})
    await configure(lab.stack, "b", {})
    assert (await until(partial(peer, lab.a), "the new peer")).identity != before.identity
