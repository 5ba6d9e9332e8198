"""The drain of a replicated claim, with real controllers. The tests play the controller of replicated volumes."""

import asyncio

import pytest

from cluster.api.resources import CONFIG_MAPS, named
from cluster.api.storage import replicas
from cluster.api.storage.annotations import PROVISIONED_BY
from cluster.api.storage.classes import LOCAL_PROVISIONER
from cluster.api.storage.local_volumes import affinity_for
from cluster.api.storage.replicas import Reason, Record
from cluster.maintenance.health import IGNORED
from provisioner.operations import drain
from tests.federations.simulated.drained_nodes import two_nodes

CONTROLLERS = "*,-volume-replica-controller"


async def replicate(site, name, node, replica, reason):
    """Write what the controller of replicated volumes would."""
    metadata = {"labels": {replicas.REPLICATED: "true"}, "annotations": {PROVISIONED_BY: LOCAL_PROVISIONER}}
    await site.api.patch(named("persistentvolumes"), name, {"metadata": metadata})
    await site.api.patch(named("persistentvolumes"), name, {"spec": {"nodeAffinity": affinity_for(node)}})
    record = Record(node=node, replica="" if reason is Reason.FIRST_COPY else replica, others=(replica,))
    stored = {"apiVersion": "v1", "kind": "ConfigMap", "data": {name: record.encode()}}
    stored["metadata"] = {"name": replicas.NAME, "namespace": replicas.NAMESPACE}
    await site.api.apply(CONFIG_MAPS, stored, field_manager=name)
    status = {"status": {"conditions": [{"type": replicas.CONDITION, "status": "False", "reason": reason.value}]}}
    await site.api.patch(named("persistentvolumeclaims"), name, status, namespace="default", subresource="status")


async def replicated_database(site, reason, count=1, **options):
    volumes = await site.claim("data", local={"path": "/data"}, nodeAffinity=affinity_for(site.first))
    await site.deploy("db", count, volumes=volumes, **options)
    await asyncio.sleep(20)
    await replicate(site, "data", site.first, site.second, reason)


async def test_a_drain_waits_for_a_current_replica_and_then_for_the_switch(stack):
    async with two_nodes(controllers=CONTROLLERS) as site:
        await replicated_database(site, Reason.FIRST_COPY)
        before = await site.pods("db"), await site.pods("bystander")

        draining = asyncio.create_task(site.drain(30))
        await asyncio.sleep(25)
        assert (await site.pods("db"), await site.pods("bystander")) == before
        await replicate(site, "data", site.first, site.second, Reason.REPLICATED)
        await asyncio.sleep(25)
        assert (draining.done(), [*(await site.pods("db")).values()]) == (False, [None])
        await replicate(site, "data", site.second, site.first, Reason.REPLICA_UNAVAILABLE)
        await draining

        assert [line.partition("because ")[2] for line in site.lines] == [
            "the first copy of claim default/data is not complete",
            "claim default/data has not left the node yet",
        ]


async def test_a_replica_that_stays_outdated_stops_no_pod_until_its_claim_is_annotated(stack):
    async with two_nodes(controllers=CONTROLLERS) as site:
        await replicated_database(site, Reason.REPLICA_OUTDATED)
        before = await site.pods("db")

        with pytest.raises(drain.DrainBlockedError, match="has no current replica"):
            await site.drain()
        assert await site.pods("db") == before

        annotated = {"metadata": {"annotations": {IGNORED: "true"}}}
        await site.api.patch(named("persistentvolumeclaims"), "data", annotated, namespace="default")
        await site.drain()
        assert site.first not in (await site.pods("db")).values()


async def test_pods_that_share_a_replicated_claim_cannot_go_in_turns(stack):
    async with two_nodes(controllers=CONTROLLERS) as site:
        await replicated_database(site, Reason.REPLICATED, 2, budget={"minAvailable": 1})

        with pytest.raises(drain.DrainBlockedError, match="2 cannot run on another node"):
            await site.drain()
