"""The scheduling queue, with a fake clock."""

from typing import Any

from cluster.machinery.objects import Key
from cluster.scheduler.pod_info import PodInfo
from cluster.scheduler.queue import SchedulingQueue
from cluster.scheduler.queueing_hints import Change, ClusterEvent


class Clock:
    def __init__(self) -> None:
        self.now = 100.0

    def __call__(self) -> float:
        return self.now


def pod(name: str, priority: int = 0, **spec: Any) -> PodInfo:
    return PodInfo.of(
        {
            "metadata": {"name": name, "namespace": "ns", "uid": name},
            "spec": {"priority": priority, "containers": [], **spec},
        }
    )


def test_pods_are_ordered_by_priority_then_arrival() -> None:
    clock = Clock()
    queue = SchedulingQueue(clock)
    for name, priority in (("low", 0), ("first", 5), ("second", 5)):
        queue.set(pod(name, priority))
        clock.now += 1

    order = [queued.info.uid for queued in iter(queue.pop_now, None)]

    assert order == ["first", "second", "low"]


def test_an_unschedulable_pod_waits_for_a_change_that_helps_and_then_for_its_backoff() -> None:
    clock = Clock()
    queue = SchedulingQueue(clock)
    queue.set(pod("web"))
    queued = queue.pop_now()
    assert queued is not None
    queue.put_back(queued, frozenset({"NodeResourcesFit"}))

    queue.announce(ClusterEvent(Change.POD_PLACED))
    clock.now += 60
    assert queue.pop_now() is None, "a pod that was placed frees nothing"

    queue.announce(ClusterEvent(Change.POD_GONE))
    assert queue.pop_now() is not None, "its backoff passed while it waited"


def test_a_change_during_the_attempt_is_not_lost() -> None:
    clock = Clock()
    queue = SchedulingQueue(clock)
    queue.set(pod("web"))
    queued = queue.pop_now()
    assert queued is not None
    queue.announce(ClusterEvent(Change.NODE_ADDED))
    queue.put_back(queued, frozenset({"NodeResourcesFit"}))

    assert queue.counts()["backoff"] == 1
    assert queue.pop_now() is not None, "the active queue is empty, so its backoff ends early"


def test_a_backoff_is_kept_while_others_wait_and_after_an_error() -> None:
    clock = Clock()
    queue = SchedulingQueue(clock)
    for name in ("refused", "failed", "other"):
        queue.set(pod(name))
        clock.now += 0.1
    for refused_by in ({"NodeResourcesFit"}, set()):
        queued = queue.pop_now()
        assert queued is not None
        queue.announce(ClusterEvent(Change.NODE_ADDED))
        queue.put_back(queued, frozenset(refused_by))

    assert [queued.info.uid for queued in iter(queue.pop_now, None)] == ["other", "refused"]
    clock.now += 1.1
    assert [queued.info.uid for queued in iter(queue.pop_now, None)] == ["failed"]


def test_the_backoff_doubles_up_to_ten_seconds() -> None:
    clock = Clock()
    queue = SchedulingQueue(clock)
    queue.set(pod("web"))
    waits = []
    for _ in range(6):
        queued = queue.pop_now()
        assert queued is not None
        queue.put_back(queued, frozenset())
        began = clock.now
        while not queue._active:
            clock.now += 0.5
            queue._end_backoffs(clock.now)
        waits.append(clock.now - began)

    assert waits == [1, 2, 4, 8, 10, 10]


def test_pod_is_held_during_its_preemption() -> None:
    queue = SchedulingQueue(Clock())
    queue.set(pod("important"))
    queued = queue.pop_now()
    assert queued is not None
    queue.hold("important")
    queue.put_back(queued, frozenset({"NodeResourcesFit"}))
    queue.announce(ClusterEvent(Change.POD_GONE))
    assert queue.pop_now() is None

    queue.release("important")

    assert queue.pop_now() is not None


def test_new_toleration_requeues_a_pod_rejected_by_taints() -> None:
    queue = SchedulingQueue(Clock())
    queue.set(pod("web"))
    queued = queue.pop_now()
    assert queued is not None
    queue.put_back(queued, frozenset({"TaintToleration"}))

    queue.set(pod("web", tolerations=[{"operator": "Exists"}]))

    assert queue.pop_now() is not None


def test_gated_pod_is_not_tried_until_its_gates_are_removed() -> None:
    queue = SchedulingQueue(Clock())
    queue.set(pod("web", schedulingGates=[{"name": "wait"}]))
    assert queue.pop_now() is None

    queue.set(pod("web"))

    assert queue.pop_now() is not None


def test_a_deleted_pod_is_never_tried_again() -> None:
    queue = SchedulingQueue(Clock())
    queue.set(pod("web"))
    queued = queue.pop_now()
    assert queued is not None
    queue.remove("web")
    queue.put_back(queued, frozenset())

    assert len(queue) == 0


def test_status_update_does_not_requeue_a_pod() -> None:
    clock = Clock()
    queue = SchedulingQueue(clock)
    queue.set(pod("web"))
    queued = queue.pop_now()
    assert queued is not None
    queue.put_back(queued, frozenset({"TaintToleration"}))
    queue.set(pod("web"))
    clock.now += 20

    assert queue.pop_now() is None


def test_unschedulable_pod_is_retried_after_five_minutes() -> None:
    clock = Clock()
    queue = SchedulingQueue(clock)
    queue.set(pod("web"))
    queued = queue.pop_now()
    assert queued is not None
    queue.put_back(queued, frozenset({"TaintToleration"}))
    clock.now += 301

    assert queue.pop_now() is not None


def test_changed_claim_requeues_only_its_pods() -> None:
    clock = Clock()
    queue = SchedulingQueue(clock)
    for name in ("one", "two"):
        queue.set(pod(name, volumes=[{"name": "data", "persistentVolumeClaim": {"claimName": f"of-{name}"}}]))
    for queued in list(iter(queue.pop_now, None)):
        queue.put_back(queued, frozenset({"VolumeBinding"}))
    clock.now += 60

    queue.announce(ClusterEvent(Change.VOLUME_CHANGED, claim=Key("ns", "of-two")))
    assert [queued.info.uid for queued in iter(queue.pop_now, None)] == ["two"]
    queue.announce(ClusterEvent(Change.VOLUME_CHANGED))
    assert [queued.info.uid for queued in iter(queue.pop_now, None)] == ["one"]
