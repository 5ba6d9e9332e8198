"""What a promotion leaves on the former node must not harm a claim later."""

import asyncio

import pytest

from cluster.api.resources import NODES, PODS
from cluster.api.storage.local_volumes import Role
from cluster.api.storage.replicas import CAN_SWITCH, GIVE_UP_NODE, Reason
from cluster.data.applications.changes.claims import VOLUMES
from cluster.data.kinds import CLAIMS
from cluster.data.replicas import decision, placement
from cluster.machinery.objects import annotations_of, is_ready
from tests.federations.simulated.data_workloads import STATEFUL_SETS
from tests.replicas.stories import run
from tests.replicas.worlds import World


def test_the_old_files_of_a_removed_node_do_not_replace_a_newer_replica(tmp_path, monkeypatch):
    monkeypatch.setattr(decision, "_FORGET_SECONDS", 0)
    monkeypatch.setattr(placement, "REBUILD_SECONDS", 0)

    async def story(cluster):
        volume, former = await cluster.lose_node()
        directories = cluster.hosts[cluster.records()[volume].node].disk.directories
        directories[volume].write(2)
        await cluster.until(lambda: cluster.reason() == Reason.REPLICATED)
        cluster.member.remove(NODES, former)
        await cluster.until(lambda: former not in cluster.records()[volume].others)
        cluster.set_power(former, on=True)
        await cluster.until(lambda: is_ready(cluster.member.get(NODES, former) or {}))
        before = cluster.records()[volume]

        cluster.set_power(before.node, on=False)
        del directories[volume]
        cluster.set_power(before.node, on=True)
        await cluster.until(lambda: cluster.reason() in (Reason.WAITING_FOR_NODE, Reason.FIRST_COPY))

        after = cluster.records()[volume]
        assert (after.node, after.replica, cluster.reason()) == (before.node, before.replica, Reason.WAITING_FOR_NODE)

    run(story, tmp_path)


def test_a_new_claim_can_use_the_former_node_of_a_retained_volume_that_had_its_name(tmp_path):
    async def story(cluster):
        volume, former = await cluster.lose_node()
        cluster.plane.change(
            VOLUMES, cluster.member.get(VOLUMES, volume), "spec", persistentVolumeReclaimPolicy="Retain"
        )
        for name in cluster.hosts.keys() - {former}:
            cluster.plane.cordon(name)
        for kind in (CLAIMS, PODS):
            for obj in cluster.member.objects(kind):
                cluster.plane.delete(kind, obj)
        await cluster.until(lambda: not any(host.processes for host in cluster.hosts.values()))

        cluster.set_power(former, on=True)
        await cluster.until(lambda: cluster.hosts[former].processes)

        old = cluster.hosts[former].disk.directories[volume]
        assert (old.role, old.files) == (Role.CLOSED, (1,))
        assert [term.node for term in cluster.records()[volume].terms if term.complete_until] == [former]

    run(story, tmp_path)


def test_a_claim_on_a_master_is_at_risk_while_another_master_is_down_and_keeps_its_lease(tmp_path):
    async def story(cluster):
        await cluster.until(lambda: cluster.reason() == Reason.REPLICATED)
        [record] = (before := cluster.records()).values()
        [third] = cluster.hosts.keys() - {record.node, record.replica}
        cluster.set_power(third, on=False)
        await cluster.until(lambda: cluster.reason() == Reason.ON_ONLY_MASTER)
        assert cluster.reason() in CAN_SWITCH, "a drain must not wait"
        assert cluster.records() == before
        cluster.set_power(third, on=True)
        await cluster.until(lambda: cluster.reason() == Reason.REPLICATED)
        assert cluster.records() == before

    run(story, tmp_path)


def test_a_healthy_node_is_not_given_up_for_a_full_replica(tmp_path):
    async def story(cluster):
        await cluster.until(lambda: cluster.reason() == Reason.REPLICATED)
        [(volume, record)] = cluster.records().items()
        for name in cluster.hosts.keys() - {record.node}:
            cluster.faults["full", name] = 1
        cluster.follow_faults()
        cluster.hosts[record.node].disk.directories[volume].write(1)
        await cluster.until(lambda: cluster.reason() == Reason.REPLICA_OUTDATED)
        cluster.plane.change(CLAIMS, cluster.claims()[0], "metadata", annotations={GIVE_UP_NODE: record.node})
        await cluster.until(lambda: GIVE_UP_NODE not in annotations_of(cluster.claims()[0]))
        assert cluster.records()[volume].node == record.node

    run(story, tmp_path)


@pytest.mark.parametrize("returns", [True, False], ids=["returns", "is removed"])
def test_the_replica_of_a_deleted_volume_stays_unless_the_node_with_the_retained_files_responds(tmp_path, returns):
    async def story(cluster):
        await cluster.until(lambda: cluster.reason() == Reason.REPLICATED)
        [(volume, record)] = cluster.records().items()
        stored, replicas = cluster.member.get(VOLUMES, volume), cluster.hosts[record.replica].disk.directories
        cluster.plane.change(VOLUMES, stored, "spec", persistentVolumeReclaimPolicy="Retain")
        for kind in (STATEFUL_SETS, CLAIMS, PODS):
            for obj in cluster.member.objects(kind):
                cluster.plane.delete(kind, obj)
        await cluster.until(lambda: not cluster.member.objects(CLAIMS))
        cluster.set_power(record.node, on=False)
        await cluster.until(lambda: not is_ready(cluster.member.get(NODES, record.node)))

        cluster.member.remove(VOLUMES, volume)
        await asyncio.sleep(10)
        assert volume in replicas

        if returns:
            cluster.set_power(record.node, on=True)
        else:
            cluster.member.remove(NODES, record.node)
        await cluster.until(lambda: not cluster.records())
        assert (volume in replicas) is not returns

    run(story, tmp_path)


def test_a_replica_whose_node_is_deleted_and_joins_again_replaces_a_dead_node(tmp_path):
    async def story(cluster):
        await cluster.until(lambda: len(cluster.member.objects(NODES)) == 5)
        for name in cluster.masters:
            cluster.plane.cordon(name)
        await cluster.until(lambda: cluster.reason() == Reason.REPLICATED)
        [(volume, record)] = cluster.records().items()
        for name in (record.node, record.replica):
            cluster.set_power(name, on=False)
        await cluster.until(lambda: cluster.reason() == Reason.WAITING_FOR_NODE)
        cluster.member.remove(NODES, record.replica)
        await asyncio.sleep(10)

        cluster.set_power(record.replica, on=True)
        await cluster.until(lambda: cluster.records()[volume].node == record.replica)

    run(story, tmp_path, World(5, 3))
