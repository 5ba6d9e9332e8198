"""A switch or a promotion ends with a running Pod, and the commands that a waiting claim names bring it back."""

import asyncio
import re
import shlex
from unittest import mock

import pytest

from cluster.api.resources import PODS
from cluster.api.storage.local_volumes import affinity_for
from cluster.api.storage.replicas import MISSING_WRITES, MOVED_AT, Reason, survival_of
from cluster.client.events import EventRecorder
from cluster.data.applications.changes.claims import VOLUMES
from cluster.data.applications.contents import is_retained
from cluster.data.errors import BackupError
from cluster.data.kinds import CLAIMS
from cluster.data.leases import node_leases
from cluster.data.replicas import directories, takeover
from cluster.machinery.objects import annotations_of, is_ready
from tests.federations.simulated.data_objects import conditions_with
from tests.replicas.network import API, LEADER
from tests.replicas.stories import Cluster, run
from tests.replicas.worlds import Shape, World


@pytest.fixture
def events(monkeypatch):
    """The reasons of the recorded Events."""
    reasons = []
    monkeypatch.setattr(EventRecorder, "record", lambda _self, _obj, _type, reason, *_, **__: reasons.append(reason))
    return reasons


async def replicated(cluster: Cluster):
    await cluster.until(lambda: cluster.reason() == Reason.REPLICATED)
    [(volume, record)] = cluster.records().items()
    return volume, record


async def wait(cluster: Cluster, seconds: int) -> None:
    for _ in range(seconds):
        await cluster.until(lambda: True)


def message(cluster: Cluster) -> str:
    return survival_of(cluster.claims()[0]).message


def run_advice(cluster: Cluster) -> None:
    """Run the `kubectl annotate` of the claim's condition."""
    *_, namespace, name, change = shlex.split(re.search("`(kubectl annotate .*?)`", message(cluster))[1])
    claim, (key, _, value) = cluster.member.get(CLAIMS, name, namespace), change.partition("=")
    cluster.plane.change(CLAIMS, claim, "metadata", annotations=annotations_of(claim) | {key: value})


def uids(cluster: Cluster) -> set[str]:
    return {pod["metadata"]["uid"] for pod in cluster.member.objects(PODS)}


def evict(cluster: Cluster) -> set[str]:
    for pod in cluster.member.objects(PODS):
        cluster.plane.change(PODS, pod, "status", conditions=conditions_with(pod, "DisruptionTarget", True))
        cluster.plane.delete(PODS, pod)
    return uids(cluster)


@pytest.mark.parametrize("is_drain", [True, False], ids=["drain", "eviction"])
def test_an_evicted_pod_is_gone_only_when_the_other_node_has_its_last_write(tmp_path, events, is_drain):
    async def story(cluster):
        volume, record = await replicated(cluster)
        cluster.plane.cordon(record.node, on=is_drain)
        cluster.network.delays[API, record.replica] = 2
        cluster.hosts[record.node].disk.directories[volume].write(1)
        evicted = evict(cluster)
        await cluster.until(lambda: not evicted & uids(cluster))

        assert cluster.records()[volume].node == (record.replica if is_drain else record.node)
        assert (1,) in [each.files for each in cluster.hosts[record.replica].disk.directories[volume].copies.values()]
        assert "LastWritesNotCopied" not in events

    run(story, tmp_path)


@pytest.mark.parametrize("fault", ["kubelet", "full"])
def test_a_drain_ends_with_a_warning_if_no_node_can_take_the_last_writes(tmp_path, events, fault):
    async def story(cluster):
        volume, record = await replicated(cluster)
        cluster.faults.update((fault, name) for name in cluster.hosts.keys() - {record.node})
        cluster.follow_faults()
        cluster.hosts[record.node].disk.directories[volume].write(1)
        cluster.plane.cordon(record.node)
        evicted = evict(cluster)
        await cluster.until(lambda: not evicted & uids(cluster) and "LastWritesNotCopied" in events)

    run(story, tmp_path)


def test_a_pod_that_is_only_restarted_does_not_wait_for_the_controller(tmp_path):
    async def story(cluster):
        await replicated(cluster)
        cluster.end_leader(1000)
        [pod], before = cluster.member.objects(PODS), uids(cluster)
        cluster.plane.delete(PODS, pod)
        await wait(cluster, 3)
        assert not before & uids(cluster)

    run(story, tmp_path)


@pytest.mark.parametrize("shape", [Shape.SINGLE, Shape.SHARED])
@pytest.mark.parametrize("starts_anywhere", [True, False], ids=["it starts there", "it starts nowhere"])
def test_a_switch_after_which_no_pod_starts_goes_back_once(tmp_path, events, shape, starts_anywhere):
    async def story(cluster):
        volume, record = await replicated(cluster)
        for name in [record.replica] if starts_anywhere else cluster.hosts:
            cluster.hosts[name].waiting_reason = "ErrImageNeverPull"
        cluster.plane.cordon(record.node)
        evict(cluster)
        await cluster.until(lambda: f"go back to node {record.node}, run `kubectl uncordon" in message(cluster))
        assert cluster.reason() == Reason.SWITCHING

        cluster.plane.cordon(record.node, on=False)
        await cluster.until(lambda: cluster.records()[volume].node == record.node)
        await wait(cluster, 80)
        stored = cluster.member.get(VOLUMES, volume)
        assert (stored["spec"]["nodeAffinity"], annotations_of(stored).get(MOVED_AT)) == (
            affinity_for(record.node),
            None,
        )
        assert (events.count("Switched"), bool(cluster.hosts[record.node].processes)) == (2, starts_anywhere)

    run(story, tmp_path, World(3, 3, shape))


def test_pods_with_a_node_name_are_not_deleted_in_a_loop_and_get_their_volume_back(tmp_path):
    async def story(cluster):
        volume, former = await cluster.lose_node()
        [(kind, deployment)] = cluster.workloads()
        cluster.plane.change(kind, deployment, "spec", strategy={"type": "Recreate"})
        cluster.change_templates(nodeName=former)
        evict(cluster)
        seen = set()
        for _ in range(20):
            await wait(cluster, 1)
            seen |= uids(cluster)
        assert len(seen) <= 12

        cluster.set_power(former, on=True)
        await cluster.until(lambda: cluster.records()[volume].node == former and cluster.hosts[former].processes)

    run(story, tmp_path, World(3, 3, Shape.SHARED))


def test_each_promotion_has_its_event_although_the_response_to_its_write_is_late(tmp_path, events):
    async def story(cluster):
        _, record = await replicated(cluster)
        cluster.set_power(record.node, on=False)
        await wait(cluster, 15)
        send = cluster.network._send

        async def with_late_response(source, target, serve, before, after):
            return await send(source, target, serve, before, 0.3 if source == LEADER else after)

        cluster.network._send = with_late_response
        await cluster.until(lambda: cluster.hosts[record.replica].processes)
        assert events.count("ReplicaPromoted") == 1

    run(story, tmp_path)


@pytest.mark.parametrize("has_written_since", [False, True], ids=["power loss", "the API failed long before"])
def test_an_outage_of_all_hosts_is_not_lost_data(tmp_path, has_written_since):
    async def story(cluster):
        _, record = await replicated(cluster)
        if has_written_since:
            cluster.faults["outage", API] = 1
            cluster.follow_faults()
            await wait(cluster, 120)
            cluster.faults["outage", API] = 0
        for name in cluster.hosts:
            cluster.set_power(name, on=False)
        await asyncio.sleep(3 * 3600)
        for name in cluster.hosts.keys() - {record.node}:
            cluster.set_power(name, on=True)
        await wait(cluster, 45)
        assert bool(cluster.hosts[record.replica].processes) is not has_written_since
        assert ("The replica lacks the writes" in message(cluster)) is has_written_since

    run(story, tmp_path)


def test_a_claim_leaves_a_node_whose_container_runtime_stays_down_with_all_writes(tmp_path):
    async def story(cluster):
        volume, record = await replicated(cluster)
        for is_up, seconds in ((False, 60), (True, 5), (False, 60)):
            cluster.plane.report_runtime(record.node, is_up=is_up)
            await wait(cluster, seconds)
        assert not cluster.records()[volume].term.is_revoked
        await cluster.until(lambda: cluster.records()[volume].term.is_revoked)
        (former := cluster.hosts[record.node].disk.directories[volume]).write(1)
        files = former.files
        await cluster.until(lambda: cluster.hosts[record.replica].processes)
        assert cluster.files(cluster.claims()[0]) == files

    run(story, tmp_path)


def test_a_claim_leaves_a_read_only_disk_and_gets_its_next_replica_elsewhere(tmp_path):
    """The kubelet cannot save its leases either, but the lease guard has them."""

    async def story(cluster):
        volume, record = await replicated(cluster)
        write = node_leases.write_atomically

        def write_elsewhere(path, data, **options):
            if path.name == f"{record.node}-fences.json":
                raise OSError("Read-only file system")
            write(path, data, **options)

        with mock.patch.object(node_leases, "write_atomically", write_elsewhere):
            await wait(cluster, 5)
            await fail_and_drain(cluster, volume, record)

    async def fail_and_drain(cluster, volume, record):
        cluster.faults["disk", record.node] = 1
        cluster.follow_faults()
        await wait(cluster, 2)
        cluster.plane.cordon(record.node)
        evict(cluster)
        await wait(cluster, 45)
        assert cluster.hosts[record.replica].processes
        assert cluster.records()[volume].replica not in ("", record.node)

    run(story, tmp_path)


def test_a_promotion_does_not_report_the_last_copys_failure_as_its_own(tmp_path, monkeypatch):
    async def endless(*_):
        await asyncio.Event().wait()

    monkeypatch.setattr(takeover, "_wait_for_leases", endless)

    async def story(cluster):
        volume, record = await replicated(cluster)
        cluster.set_power(record.node, on=False)
        await cluster.until(lambda: cluster.records()[volume].term.is_revoked)
        await wait(cluster, 2)
        assert (cluster.reason(), "failed" in message(cluster)) == (Reason.PROMOTING, False)

    run(story, tmp_path)


def test_a_former_nodes_files_continue_after_their_successor_has_died(tmp_path):
    async def story(cluster):
        await cluster.until(lambda: len(cluster.member.objects(PODS)) == 1 and cluster.records())
        volume, first = await cluster.lose_node()
        second = cluster.records()[volume].node
        cluster.hosts[second].disk.directories[volume].write(2)
        cluster.set_power(second, on=False)
        cluster.set_power(first, on=True)
        await cluster.until(lambda: f"Node {first} has the files with which it was given up after" in message(cluster))

        run_advice(cluster)
        await cluster.until(lambda: cluster.hosts[first].processes)
        assert cluster.files(cluster.claims()[0]) == (1,)
        assert annotations_of(cluster.claims()[0])[MISSING_WRITES].startswith(f"The replica on node {first} has taken")

        cluster.set_power(second, on=True)
        await cluster.until(lambda: not any(term.is_revoked for term in cluster.records()[volume].terms))
        assert [cluster.files(claim) for claim in cluster.member.objects(CLAIMS) if is_retained(claim)] == [(2,)]

    run(story, tmp_path, World(5, 5))


def test_writes_for_which_a_former_node_has_no_room_can_be_discarded(tmp_path, monkeypatch):
    async def never_bound(_client, _namespace, name):
        raise BackupError(f"claim {name} has no volume")

    monkeypatch.setattr(directories, "wait_until_bound", never_bound)

    async def story(cluster):
        volume, former = await cluster.lose_node()
        cluster.set_power(former, on=True)
        await cluster.until(lambda: "Free space on that node" in message(cluster))
        assert cluster.hosts[former].disk.directories[volume].files == (1,)

        run_advice(cluster)
        await cluster.until(lambda: "discarded on request" in annotations_of(cluster.claims()[0])[MISSING_WRITES])
        await replicated(cluster)
        assert not any(map(is_retained, cluster.member.objects(CLAIMS)))
        assert all(map(is_ready, cluster.member.objects(PODS)))

    run(story, tmp_path)
