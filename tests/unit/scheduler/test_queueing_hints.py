"""Which events requeue an unschedulable Pod. `wakes` says whether the event must requeue it or must not."""

from typing import Any

import pytest

from cluster.machinery.objects import Key
from cluster.scheduler.cluster_state import ClusterState
from cluster.scheduler.cycle import Cycle, Unschedulable
from cluster.scheduler.pod_info import PodInfo
from cluster.scheduler.queueing_hints import Change, ClusterEvent, Hints
from tests.unit.scheduler.scenario_objects import node_of, pod_of

APART = {
    "affinity": {
        "podAntiAffinity": {
            "requiredDuringSchedulingIgnoredDuringExecution": [
                {"topologyKey": "kubernetes.io/hostname", "labelSelector": {"matchLabels": {"app": "db"}}}
            ]
        }
    }
}


def waiting(description: dict[str, Any]) -> PodInfo:
    info = pod_of(description)
    info.pod["spec"]["schedulerName"] = "default-scheduler"
    return info


def refused_by(cycle: Cycle, pod: PodInfo) -> frozenset[str]:
    with pytest.raises(Unschedulable) as why:
        cycle.choose(pod)
    return why.value.plugins


@pytest.fixture
def cluster() -> tuple[ClusterState, Cycle, Hints]:
    state = ClusterState()
    state.set_node(node_of({"name": "a", "cpu": "2"}))
    cycle = Cycle(state)
    return state, cycle, Hints(state, {"default-scheduler": cycle})


@pytest.mark.parametrize(
    ("node", "wakes"),
    [
        ({"name": "b", "cpu": "8"}, True),
        ({"name": "b", "cpu": "2"}, False),
        ({"name": "b", "cpu": "8", "unschedulable": True}, False),
        ({"name": "b", "cpu": "8", "taints": [{"key": "k", "effect": "NoSchedule"}]}, False),
        ({"name": "a", "cpu": "8"}, True),
        ({"name": "a", "cpu": "3", "labels": {"new": "label"}}, False),
    ],
)
def test_new_node_requeues_pods_that_fit_it(cluster, node: dict[str, Any], wakes: bool) -> None:
    state, cycle, hints = cluster
    pod = waiting({"cpu": "4"})
    plugins = refused_by(cycle, pod)

    state.set_node(node_of(node))

    assert hints.helps(pod, plugins, ClusterEvent(Change.NODE_ADDED, node["name"])) is wakes


@pytest.mark.parametrize(
    ("gone", "wanted", "wakes"),
    [
        ({"cpu": "1"}, {"cpu": "2"}, False),
        ({"cpu": "2"}, {"cpu": "2"}, True),
        ({"cpu": "1", "priority": 9}, {"cpu": "2", "priority": 5}, True),
        ({"cpu": "1", "priority": 1}, {"cpu": "2", "priority": 5}, False),
    ],
)
def test_deleted_pod_requeues_pods_that_now_fit(cluster, gone: Any, wanted: Any, wakes: bool) -> None:
    """Also requeues Pods that can now preempt because the deleted Pod no longer blocks them."""
    state, cycle, hints = cluster
    leaving = pod_of({**gone, "node": "a"})
    state.set_pod(leaving)
    if gone["cpu"] == "1":
        state.set_pod(pod_of({"cpu": "1", "node": "a"}))
    pod = waiting(wanted)
    plugins = refused_by(cycle, pod)

    state.remove_pod(leaving.uid)

    assert hints.helps(pod, plugins, ClusterEvent(Change.POD_GONE, "a", leaving)) is wakes


def test_affinity_rejections_are_requeued_by_matching_pods(cluster) -> None:
    state, cycle, hints = cluster
    enemy, bystander = pod_of({"node": "a", "labels": {"app": "db"}}), pod_of({"node": "a", "labels": {"app": "web"}})
    state.set_pod(enemy)
    state.set_pod(bystander)
    pod = waiting({"spec": APART})
    plugins = refused_by(cycle, pod)
    assert plugins == {"InterPodAffinity"}

    state.remove_pod(bystander.uid)
    assert not hints.helps(pod, plugins, ClusterEvent(Change.POD_GONE, "a", bystander))
    assert not hints.helps(pod, plugins, ClusterEvent(Change.POD_PLACED, "a", bystander))
    state.remove_pod(enemy.uid)
    assert hints.helps(pod, plugins, ClusterEvent(Change.POD_GONE, "a", enemy))


def test_volume_events_requeue_only_pods_waiting_for_volumes(cluster) -> None:
    _, _, hints = cluster
    pod, event = waiting({}), ClusterEvent(Change.VOLUME_CHANGED)

    assert hints.helps(pod, frozenset({"VolumeBinding"}), event)
    assert not hints.helps(pod, frozenset({"NodeResourcesFit", "TaintToleration"}), event)


def test_changed_claim_requeues_the_pods_that_use_it(cluster) -> None:
    _, _, hints = cluster
    data = {"name": "data", "persistentVolumeClaim": {"claimName": "data"}}
    named = waiting({"spec": {"volumes": [data]}})
    own = waiting({"name": "web", "spec": {"volumes": [{"name": "data", "ephemeral": {"volumeClaimTemplate": {}}}]}})
    waits_for_volumes = frozenset({"VolumeBinding"})

    def wakes(pod: PodInfo, namespace: str, claim: str, refused_by: frozenset[str] = waits_for_volumes) -> bool:
        return hints.helps(pod, refused_by, ClusterEvent(Change.VOLUME_CHANGED, claim=Key(namespace, claim)))

    assert wakes(named, "default", "data")
    assert wakes(own, "default", "web-data")
    assert not wakes(named, "other", "data")
    assert not wakes(named, "default", "web-data")
    assert not wakes(waiting({}), "default", "data")
    assert not wakes(named, "default", "data", frozenset({"NodeResourcesFit"}))
    assert hints.helps(named, waits_for_volumes, ClusterEvent(Change.VOLUME_CHANGED)), "a volume that is free"


def test_released_exclusive_claim_requeues_its_next_user(cluster) -> None:
    _, _, hints = cluster
    with_claim = {"spec": {"volumes": [{"name": "data", "persistentVolumeClaim": {"claimName": "data"}}]}}
    pod, refused_by = waiting(with_claim), frozenset({"VolumeRestrictions"})
    for gone, wakes in (({**with_claim, "node": "b"}, True), ({"node": "b"}, False)):
        assert hints.helps(pod, refused_by, ClusterEvent(Change.POD_GONE, "b", pod_of(gone))) is wakes
