"""An annotation stops a workload in some clusters, so that its data can move."""

import pytest

from cluster.api import resources
from federation.api.records.requests import STOPPED_IN
from tests.fakes.member.peculiarities import Peculiarities
from tests.federations.simulated.settling import settle
from tests.federations.simulated.stack import running_federation
from tests.federations.simulated.staged_application import put
from tests.federations.templates import STORAGE, stateful_set

CLAIMS, SETS = resources.named("persistentvolumeclaims"), resources.named("statefulsets.apps")


@pytest.mark.parametrize("autoscaled", [False, True])
async def test_stopped_workload_keeps_its_claims_and_starts_again(tmp_path, autoscaled):
    async with running_federation(tmp_path, {"east": Peculiarities()}) as stack:
        east = stack.members["east"]
        if autoscaled:
            spec = {"maxReplicas": 4, "scaleTargetRef": {"apiVersion": "apps/v1", "kind": "StatefulSet", "name": "db"}}
            await put(stack.api, resources.named("horizontalpodautoscalers.autoscaling"), "default", "db", spec=spec)
        await stack.api.create(SETS, stateful_set("db", 2))
        metadata = {"name": "data-db-0", "namespace": "default", "labels": {"app": "db"}}
        east.put(CLAIMS, {"apiVersion": "v1", "kind": CLAIMS.kind, "metadata": metadata, "spec": dict(STORAGE)})

        for clusters, replicas in (("west", 2), ("west, east", 0), (None, 2), ("*", 0)):
            patch = {"metadata": {"annotations": {STOPPED_IN: clusters}}}
            await stack.api.patch(SETS, "db", patch, namespace="default")
            await settle()
            spec = east.get(SETS, "db", "default")["spec"]
            assert spec["replicas"] == replicas, clusters
        assert spec["persistentVolumeClaimRetentionPolicy"]["whenScaled"] == "Retain"
        assert east.get(CLAIMS, "data-db-0", "default")
