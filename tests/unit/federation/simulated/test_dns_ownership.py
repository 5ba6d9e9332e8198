"""A DNS name stays with the namespace that had it first, and generated names cannot be claimed."""

from cluster.api import resources
from federation.api.resources import DNS_POLICIES, DNS_RECORD_SETS, PROPAGATION_POLICIES
from tests.federations.names import WEB, ZONE, address, simulated_names
from tests.integration.federation.members import deployment
from tests.waiting import until

A, B = address(0), address(1)
WWW = f"www.{ZONE}"


async def test_name_stays_with_its_first_owner_until_that_gives_it_up(tmp_path):
    async with simulated_names(tmp_path, 2) as names:
        api = names.world.api

        async def create(resource, spec):
            metadata = {"name": "web", "namespace": "a-rival"}
            kind = {"apiVersion": resource.api_version, "kind": resource.kind}
            await api.create(resource, {**kind, "metadata": metadata, "spec": spec})

        async def conditions():
            found = await api.get(DNS_RECORD_SETS, "web", namespace="a-rival")
            return " ".join(one["message"] for one in (found.get("status") or {}).get("conditions") or ())

        # The rival's policy is the older object, and its namespace sorts first.
        await api.create(resources.NAMESPACES, {"metadata": {"name": "a-rival"}})
        await create(DNS_POLICIES, {"hosts": ["rival"]})
        selectors = [{"apiVersion": "v1", "kind": "Service"}, {"apiVersion": "apps/v1", "kind": "Deployment"}]
        placement = {"clusterAffinity": {"clusterNames": ["m1"]}}
        await create(PROPAGATION_POLICIES, {"resourceSelectors": selectors, "placement": placement})
        await api.create(resources.DEPLOYMENTS, deployment("web", "a-rival"))
        await create(resources.SERVICES, {"type": "LoadBalancer", "selector": {"app": "web"}, "ports": [{"port": 80}]})
        await names.policy(hosts=["www"])
        await names.until([A, B], WWW)

        await api.patch(DNS_POLICIES, "web", {"spec": {"hosts": [WWW, WEB, "second"]}}, namespace="a-rival")
        await names.until([B], f"second.{ZONE}")
        assert (await names.ask(WWW), await names.ask(WEB)) == ([A, B], [A, B])
        reported = await until(conditions, "the refusal to be reported")
        assert f"the name {WWW} belongs to namespace shop" in reported
        assert f"the name {WEB} is reserved" in reported

        await names.policy()
        await names.until([B], WWW)
        assert await names.ask(WEB) == [A, B]
