"""A member that drops a field of a workload never runs it, and the other members get its replicas."""

from cluster.api.resources import DEPLOYMENTS
from federation.api.resources import PLACEMENTS
from tests.fakes.member.peculiarities import Peculiarities
from tests.federations.simulated.stack import running_federation
from tests.integration.federation.members import deployment
from tests.waiting import until_passes


async def test_member_that_drops_a_field_gets_no_replicas(tmp_path):
    old = Peculiarities(version="v1.34.3", nodes=2, dropped_pod_fields=("hostnameOverride",))
    async with running_federation(tmp_path, {"new": Peculiarities(nodes=2), "old": old}) as running:
        wanted = deployment("db", replicas=4)
        wanted["spec"]["template"]["spec"]["hostnameOverride"] = "db.example.com"
        await running.api.create(DEPLOYMENTS, wanted)

        async def has_moved():
            placement = await running.api.get(PLACEMENTS, "deployment.apps-db", namespace="default")
            assert not placement["spec"].get("tombstones")
            assert "spec.template.spec.hostnameOverride" in str(placement["spec"]["passedOver"])
            return (running.members["new"].get(DEPLOYMENTS, "db", "default") or {})["spec"]["replicas"] == 4

        await until_passes(has_moved, "the other member runs all replicas")
        assert not running.members["old"].writes["apply", "deployments.apps"]
