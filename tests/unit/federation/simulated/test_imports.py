"""A Service that one member exports is imported by the others, with its endpoints, until the export is deleted."""

import asyncio
import uuid
from dataclasses import replace
from functools import partial

import pytest
import pytest_asyncio

from cluster.api import resources
from cluster.api.endpoint_slices import ROUTED_LABEL
from cluster.client.rest import ApiClient
from cluster.machinery.objects import copy_object
from federation.api.resources import CLUSTERS
from federation.membership.leave import leave
from federation.multicluster.kinds import (
    DISABLED,
    EXPORTS,
    FORBID,
    GATEWAY,
    IMPORTS,
    NETWORK,
    SERVICE_LABEL,
    UNENCRYPTED,
    definitions,
    schema_of,
)
from federation.multicluster.member import DEFINITIONS
from tests.federations.simulated.exports import Lab, Member, with_namespace
from tests.federations.simulated.settling import settle
from tests.federations.simulated.stack import Stack, real_member, running_apiserver
from tests.waiting import until, until_equal, until_passes

pytestmark = pytest.mark.asyncio(loop_scope="module")


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def federation(tmp_path_factory):
    async with running_apiserver(tmp_path_factory.mktemp("imports")) as stack:
        clients = await stack.add_real_members("a", "b", scheduler=False)
        for name in clients:
            await share_network(stack, name)
        yield stack, clients


async def share_network(stack: Stack, name: str) -> None:
    await stack.api.patch(CLUSTERS, name, {"metadata": {"labels": {NETWORK: "lab"}}})


@pytest_asyncio.fixture(loop_scope="module")
async def lab(federation) -> Lab:
    """Both members with a new namespace."""
    stack, clients = federation
    namespace = f"shop-{uuid.uuid4().hex[:8]}"
    return Lab(stack, *[await with_namespace(client, name, namespace) for name, client in clients.items()])


async def test_nodes_admit_other_members_only_to_the_pods_that_they_import_directly(lab: Lab) -> None:
    async def routed(client: ApiClient) -> list[object]:
        page = await client.list(resources.ENDPOINT_SLICES, namespace=lab.a.namespace, label_selector=ROUTED_LABEL)
        return [endpoint["addresses"] for each in page["items"] for endpoint in each["endpoints"]]

    await lab.a.serve("private", "10.1.0.2", export=False)
    await lab.a.serve("web", "10.1.0.1")
    await until_equal(partial(routed, lab.a.client), [["10.1.0.1"]])
    assert await routed(lab.b.client) == []
    forbid = {"metadata": {"annotations": {UNENCRYPTED: FORBID}}}
    await lab.a.client.patch(EXPORTS, "web", forbid, namespace=lab.a.namespace)
    await until_equal(partial(routed, lab.a.client), [])


async def test_removed_port_name_leaves_the_import(lab: Lab) -> None:
    async def names() -> list[str]:
        page = await lab.b.client.list(resources.SERVICES, namespace=lab.b.namespace)
        return [port.get("name", "") for service in page["items"] for port in service["spec"]["ports"]]

    await lab.a.serve("web", "10.1.0.1")
    await until_equal(names, ["http"])
    patch = {"spec": {"ports": [{"port": 80, "targetPort": 8080}]}}
    await lab.a.client.patch(resources.SERVICES, "web", patch, namespace=lab.a.namespace)
    await until_equal(names, [""])


async def test_invalid_exported_label_is_reported_and_does_not_block_the_import(lab: Lab) -> None:
    await lab.a.serve("web", "10.1.0.1", export=False)
    await lab.a.create(EXPORTS, "web", spec={"exportedLabels": {"team": "Web Shop"}})
    await until_equal(partial(named, lab.b, "web"), ["a"])
    await until_equal(lambda: lab.a.condition("web", "MetadataExported"), ("False", "InvalidMetadata"))

    await lab.a.client.patch(EXPORTS, "web", {"spec": {"exportedLabels": {"team": "shop"}}}, namespace=lab.a.namespace)
    await settle()
    assert (await lab.b.imported("web"))["metadata"]["labels"]["team"] == "shop"
    assert await lab.a.condition("web", "MetadataExported") != ("False", "InvalidMetadata")


async def test_import_of_another_owner_is_left_alone(lab: Lab) -> None:
    spec = {"type": "ClusterSetIP", "ips": ["192.0.2.7"], "ports": [{"port": 5432}]}
    foreign = await lab.b.create(IMPORTS, "web", spec=spec)
    await lab.a.serve("web", "10.1.0.1")
    await until_equal(partial(named, lab.a, "web"), ["a"])
    await settle()
    assert await lab.b.imported("web") == foreign

    await lab.b.client.delete(IMPORTS, "web", namespace=lab.b.namespace)
    await until_equal(partial(named, lab.b, "web"), ["a"])


async def test_exported_service_is_imported_by_members_with_the_namespace(lab: Lab) -> None:
    await lab.a.export("web")
    await until_equal(lambda: lab.a.condition("web", "Valid"), ("False", "NoService"))
    assert await lab.b.imported("web") is None
    await lab.a.serve("web", "10.1.0.1", export=False)
    for member in (lab.a, lab.b):
        await until_equal(partial(member.addresses, "web"), ["10.1.0.1"])
        await until_equal(partial(named, member, "web"), ["a"])
        imported = await member.imported("web")
        assert imported is not None
        service = (
            await member.client.list(
                resources.SERVICES, namespace=member.namespace, label_selector="federation.hanse.io/imported=web"
            )
        )["items"]
        assert imported["spec"]["ips"] == service[0]["spec"]["clusterIPs"]
        assert imported["spec"]["ports"] == [{"name": "http", "protocol": "TCP", "port": 80}]
    await until_equal(lambda: lab.a.condition("web", "Ready"), ("True", "Exported"))
    await lab.b.serve("web", "10.2.0.1")
    await until_equal(lambda: lab.a.addresses("web"), ["10.1.0.1", "10.2.0.1"])
    await until_equal(lambda: lab.a.condition("web", "Conflict"), ("False", "NoConflicts"))
    await lab.a.client.delete(EXPORTS, "web", namespace=lab.a.namespace)
    await until_equal(lambda: lab.b.addresses("web"), ["10.2.0.1"])
    await lab.b.client.delete(EXPORTS, "web", namespace=lab.b.namespace)
    for member in (lab.a, lab.b):
        await until_equal(partial(member.imported, "web"), None)
        await until_equal(partial(member.addresses, "web"), [])
        assert await member.client.get(resources.SERVICES, "web", namespace=member.namespace)


async def test_export_of_the_federation_is_propagated_and_its_import_has_the_same_fields_in_both_versions(
    lab: Lab,
) -> None:
    await lab.a.serve("web", "10.1.0.1", export=False, trafficDistribution="PreferClose")
    federation = await with_namespace(lab.stack.api, "", lab.a.namespace)
    await federation.create(replace(EXPORTS, version="v1alpha1"), "web")
    await until_equal(partial(named, lab.b, "web"), ["a"])
    await until_equal(lambda: lab.b.condition("web", "Valid"), ("False", "NoService"))
    await until_equal(lambda: federation.condition("web", "Ready"), ("True", "Exported"))
    for version in ("v1alpha1", "v1beta1"):
        imported = await lab.b.client.get(replace(IMPORTS, version=version), "web", namespace=lab.b.namespace)
        fields = [imported["spec"][name] for name in ("ipFamilies", "internalTrafficPolicy", "trafficDistribution")]
        assert fields == [["IPv4"], "Cluster", "PreferClose"]
        assert [(entry["type"], entry["status"]) for entry in imported["status"]["conditions"]] == [("Ready", "True")]


async def test_crd_of_an_earlier_release_is_updated_and_that_of_another_installer_is_used_as_it_is(lab: Lab) -> None:
    own, foreign = map(copy_object, definitions())
    for definition in (own, foreign):
        definition["spec"]["versions"] = [{**definition["spec"]["versions"][0], "storage": True}]
    schema = schema_of(foreign["spec"]["versions"][0])
    del schema["description"], schema["properties"]["spec"]["properties"]["ipFamilies"]
    await lab.a.serve("web", "10.1.0.1")
    async with real_member(controllers="", scheduler=False) as client:
        for definition in (own, foreign):
            await client.create(DEFINITIONS, definition)
        await lab.stack.join({"old": client})
        await with_namespace(client, "old", lab.a.namespace)  # waits for ServiceExports in v1beta1
        read = partial(client.get, replace(IMPORTS, version="v1alpha1"), "web", namespace=lab.a.namespace)
        await until_passes(read, "the import")
        assert (await client.get(DEFINITIONS, foreign["metadata"]["name"]))["metadata"]["generation"] == 1
        await leave(lab.stack.api, "old")


async def named(member: Member, service: str) -> list[str]:
    """Return the clusters in the import's status."""
    imported = await member.imported(service)
    return [entry["cluster"] for entry in ((imported or {}).get("status") or {}).get("clusters") or ()]


async def test_conflicts_are_reported_on_both_exports_and_the_older_wins(lab: Lab) -> None:
    await lab.a.serve("db", "10.1.0.2", clusterIP="None")
    await asyncio.sleep(1.1)  # creation timestamps have one-second resolution
    await lab.b.serve("db", "10.2.0.2")
    for member in (lab.a, lab.b):
        await until_equal(partial(member.condition, "db", "Conflict"), ("True", "TypeConflict"))
        imported = await until(partial(member.imported, "db"), "the import")
        assert (imported["spec"]["type"], "ips" in imported["spec"]) == ("Headless", False)
        await until_equal(partial(member.addresses, "db"), ["10.1.0.2"])
    await lab.a.client.delete(EXPORTS, "db", namespace=lab.a.namespace)
    await until_equal(lambda: lab.a.addresses("db"), ["10.2.0.2"])
    imported = await lab.a.imported("db")
    assert imported is not None
    assert imported["spec"]["type"] == "ClusterSetIP"
    assert imported["spec"]["ips"]


async def test_endpoints_are_updated_and_removed_when_a_cluster_leaves(lab: Lab) -> None:
    await lab.a.serve("api", "10.1.0.3")
    await lab.b.serve("api", "10.2.0.3")
    await until_equal(lambda: lab.a.addresses("api"), ["10.1.0.3", "10.2.0.3"])
    change = {"endpoints": [{"addresses": ["10.2.0.4"], "conditions": {"ready": True}}]}
    await lab.b.client.patch(resources.ENDPOINT_SLICES, "api-1", change, namespace=lab.b.namespace)
    await until_equal(lambda: lab.a.addresses("api"), ["10.1.0.3", "10.2.0.4"])
    slices = await lab.a.client.list(
        resources.ENDPOINT_SLICES, namespace=lab.a.namespace, label_selector=f"{SERVICE_LABEL}=api"
    )
    for each in slices["items"]:  # deleted slices are recreated
        await lab.a.client.delete(resources.ENDPOINT_SLICES, each["metadata"]["name"], namespace=lab.a.namespace)
    await until_equal(lambda: lab.a.addresses("api"), ["10.1.0.3", "10.2.0.4"])
    left = await until(partial(lab.b.imported, "api"), "the import")
    # The member's garbage collector deletes it with its owner.
    assert [owner["name"] for owner in left["metadata"]["ownerReferences"]] == ["federation-system"]
    await leave(lab.stack.api, "b")
    await until_equal(lambda: lab.a.addresses("api"), ["10.1.0.3"])
    await lab.b.client.delete(EXPORTS, "api", namespace=lab.b.namespace)
    await lab.stack.join({"b": lab.b.client})
    await share_network(lab.stack, "b")  # it imports the earlier exports
    await until_equal(lambda: lab.b.addresses("api"), ["10.1.0.3"])


async def test_member_without_the_namespace_imports_nothing(lab: Lab) -> None:
    alone = await with_namespace(lab.b.client, "b", "only-b")
    await alone.serve("cart", "10.2.0.10")
    await until_equal(partial(alone.condition, "cart", "Ready"), ("True", "Exported"))
    await until_equal(partial(alone.addresses, "cart"), ["10.2.0.10"])
    assert await Member(lab.a.client, "a", "only-b").imported("cart") is None
    late = await with_namespace(lab.a.client, "a", "only-b")
    await until_equal(partial(late.addresses, "cart"), ["10.2.0.10"])


async def test_endpoints_of_a_lost_member_are_removed(lab: Lab) -> None:
    await lab.b.serve("cart", "10.2.0.9")
    async with real_member(controllers="", scheduler=False) as client:
        await lab.stack.join({"lost": client})
        await share_network(lab.stack, "lost")
        await (await with_namespace(client, "lost", lab.b.namespace)).serve("cart", "10.1.0.9")
        await until_equal(lambda: lab.b.addresses("cart"), ["10.1.0.9", "10.2.0.9"])
    await until_equal(lambda: lab.b.addresses("cart"), ["10.2.0.9"])
    await leave(lab.stack.api, "lost", force=True)


async def test_endpoints_are_withdrawn_while_pod_networks_overlap(lab: Lab) -> None:
    disabled = {"metadata": {"annotations": {GATEWAY: DISABLED}}, "spec": {"serviceGateway": None}}
    await lab.stack.api.patch(CLUSTERS, "b", disabled)
    await lab.a.serve("web", "10.244.0.5")
    await until_equal(lambda: lab.b.addresses("web"), ["10.244.0.5"])
    for member in (lab.a, lab.b):
        await member.client.create(resources.NODES, {"metadata": {"name": "n"}, "spec": {"podCIDR": "10.244.0.0/24"}})
    await until_equal(lambda: lab.b.addresses("web"), [])
    await until_equal(lambda: lab.a.condition("web", "EndpointsReachable"), ("False", "OverlappingPodNetworks"))
    assert await lab.a.addresses("web") == ["10.244.0.5"]
    await lab.b.client.delete(resources.NODES, "n")
    await until_equal(lambda: lab.b.addresses("web"), ["10.244.0.5"])
    await until_equal(lambda: lab.a.condition("web", "EndpointsReachable"), ("", ""))
