"""In-place resize: allocation, container actions, conditions and Events."""

from pathlib import Path
from typing import Any

import pytest

from cluster.api import resources
from cluster.kubelet.pods.status_manager import status_patch
from cluster.kubelet.resources.allocation import PodResources, Resize, resize_of, resources_of, with_resources
from cluster.kubelet.resources.requests_and_limits import container_resources, pod_limits
from cluster.kubelet.resources.resize_admission import order
from cluster.kubelet.resources.resize_status import ResizeStatus
from cluster.machinery.objects import Object
from cluster.machinery.patches import strategic_merge


def pod(cpu: str = "1", memory: str = "100Mi", restart_for: str = "", generation: int = 1, **spec: Any) -> Object:
    amounts = {"cpu": cpu, "memory": memory}
    policy = [{"resourceName": restart_for, "restartPolicy": "RestartContainer"}] if restart_for else []
    container = {"name": "main", "resources": {"requests": amounts, "limits": amounts}, "resizePolicy": policy}
    metadata = {"name": "p", "namespace": "ns", "uid": "u", "generation": generation}
    return {"metadata": metadata, "spec": {"containers": [container], **spec}}


@pytest.mark.parametrize(
    ("wanted", "action"),
    [
        (pod(), Resize.NONE),
        (pod("1000m"), Resize.NONE),
        (pod("2"), Resize.IN_PLACE),
        (pod("2", restart_for="memory"), Resize.IN_PLACE),
        (pod("2", restart_for="cpu"), Resize.BY_RESTART),
        (pod("2", "200Mi", restart_for="memory"), Resize.BY_RESTART),
        (pod(resources={"limits": {"cpu": "3"}}), Resize.IN_PLACE),
    ],
)
def test_container_restarts_only_if_resize_policy_requires(wanted: Object, action: Resize) -> None:
    assert resize_of(wanted, wanted["spec"]["containers"][0], resources_of(pod())) is action


def test_allocation_survives_kubelet_restart(tmp_path: Path) -> None:
    first = PodResources(tmp_path, pod("1"))
    first.mark_actuated("main")
    second = PodResources(tmp_path, pod("4"))
    assert with_resources(pod("4"), second.allocated) == pod("1")
    second.grant(resources_of(pod("4")))
    again = PodResources(tmp_path, pod("4"))
    assert (again.allocated, again.actuated) == (resources_of(pod("4")), resources_of(pod("1")))


def test_resizes_are_ordered_by_shrinking_then_priority_then_age() -> None:
    had = pod("2")
    waiting = {
        "smaller": order(pod("1"), had, "2026-01-03"),
        "important": order(pod("3", priority=10), had, "2026-01-02"),
        "patient": order(pod("3"), had, "2026-01-01"),
        "late": order(pod("3"), had, "2026-01-02"),
    }
    assert sorted(waiting, key=lambda name: waiting[name]) == ["smaller", "important", "patient", "late"]


def test_conditions_and_events_report_resize() -> None:
    events: list[str] = []
    status = ResizeStatus(pod(), lambda: "now", lambda _, reason, message: events.append(f"{reason} {message[:20]}"))
    assert status.deferred(pod("9", generation=2), "no capacity")
    assert not status.deferred(pod("9", generation=2), "no capacity")
    (pending,) = status.conditions
    assert (pending["type"], pending["reason"], pending["observedGeneration"]) == ("PodResizePending", "Deferred", 2)
    status.started(pod("9", generation=2))
    assert [c["type"] for c in status.conditions] == ["PodResizeInProgress"]
    assert status.completed(pod("9", generation=2))
    assert status.conditions == ()
    assert events == [
        "ResizeDeferred Pod resize Deferred:",
        "ResizeStarted Pod resize started: ",
        "ResizeCompleted Pod resize completed",
    ]


def test_condition_is_removed_after_resize() -> None:
    shown = {"metadata": {"name": "p", "uid": "1"}, "status": {"conditions": [{"type": "PodResizeInProgress"}]}}
    patch = status_patch(shown, {"conditions": [{"type": "Ready", "status": "True"}]})
    merged = strategic_merge.apply(resources.PODS, shown, patch)
    # The apiserver drops nulls when it stores the object.
    shown = [
        {key: value for key, value in condition.items() if value is not None}
        for condition in merged["status"]["conditions"]
    ]
    assert shown == [{"type": "Ready", "status": "True"}]


def test_pod_level_limits_apply_to_pod_cgroup_and_containers() -> None:
    pod_level = {"limits": {"cpu": "2", "memory": "1Gi"}, "requests": {"cpu": "1", "memory": "1Gi"}}
    bare: Object = {"metadata": pod()["metadata"], "spec": {"resources": pod_level, "containers": [{"name": "main"}]}}
    assert pod_limits(bare) == {"cpu": 2000, "memory": 1 << 30}
    limits = container_resources(bare, bare["spec"]["containers"][0], 4 << 30)
    assert (limits.cpu_quota, limits.memory_limit, limits.oom_score_adj) == (200_000, 1 << 30, 750)
