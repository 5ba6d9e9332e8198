"""The plan for one pod sync."""

from dataclasses import replace

from cluster.kubelet.backoff import BackOff
from cluster.kubelet.pods.accessors import container_hash, crash_key
from cluster.kubelet.pods.plan import Observation, PodPlan, ProbeResults, observe
from cluster.kubelet.pods.replacements import has_misleading_exit
from cluster.kubelet.runtime.interface import HASH_ANNOTATION, ContainerState
from cluster.machinery.objects import Object
from tests.unit.kubelet.pods.plan_inputs import EXITED, NOW, plan, pod, run, sandbox


def started(result: PodPlan) -> list[tuple[str, int]]:
    return [(s.container.name, s.attempt) for s in result.start]


SIDECAR: Object = {"name": "side", "image": "i", "restartPolicy": "Always"}


def test_a_new_pod_gets_a_sandbox_and_all_its_containers() -> None:
    result = plan(pod("a", "b"), sandboxes=())
    assert result.new_sandbox
    assert started(result) == [("a", 0), ("b", 0)]


def test_with_init_containers_only_the_first_starts() -> None:
    result = plan(pod(init=({"name": "i1", "image": "i"}, {"name": "i2", "image": "i"})), sandboxes=())
    assert started(result) == [("i1", 0)]


def test_the_next_init_container_starts_when_the_one_before_succeeded() -> None:
    p = pod(init=({"name": "i1", "image": "i"}, {"name": "i2", "image": "i"}))
    assert started(plan(p, run("i1"))) == []
    assert started(plan(p, run("i1", EXITED))) == [("i2", 0)]
    assert started(plan(p, run("i1", EXITED), run("i2", EXITED))) == [("main", 0)]


def test_failed_init_container_finishes_pod_that_never_restarts() -> None:
    p = pod(init=({"name": "i1", "image": "i"},), restartPolicy="Never")
    assert plan(p, run("i1", EXITED, 1)).finished


def test_a_sidecar_must_have_started_before_the_rest() -> None:
    p = pod(init=(SIDECAR,))
    assert started(plan(p, run("side"))) == []
    assert started(plan(p, run("side"), probes=ProbeResults(started=frozenset({"side-id"})))) == [("main", 0)]


def test_exited_sidecar_restarts_while_app_containers_run() -> None:
    assert started(plan(pod(init=(SIDECAR,)), run("side", EXITED), run("main"))) == [("side", 1)]


def test_pod_finishes_with_its_app_containers_despite_running_sidecar() -> None:
    assert plan(pod(init=(SIDECAR,), restartPolicy="Never"), run("side"), run("main", EXITED)).finished


def test_the_first_restart_is_immediate_and_the_second_waits() -> None:
    backoff = BackOff()
    assert started(plan(pod(), run("main", EXITED, 1), backoff=backoff)) == [("main", 1)]
    backoff.grow(crash_key(pod()["spec"]["containers"][0]), NOW)
    result = plan(pod(), run("main", EXITED, 1, attempt=1), backoff=backoff)
    assert started(result) == []
    assert result.waiting["main"].reason == "CrashLoopBackOff"
    assert result.waiting["main"].message == "back-off 10s restarting failed container=main pod=p_ns(u)"
    assert result.retry_at == NOW + 10
    fixed = pod()
    fixed["spec"]["containers"][0]["image"] = "better"
    assert started(plan(fixed, run("main", EXITED, 1, attempt=1), backoff=backoff)) == [("main", 2)]


def test_on_failure_policy_does_not_restart_successful_container() -> None:
    p = pod("a", "b", restartPolicy="OnFailure")
    assert started(plan(p, run("a", EXITED, 0), run("b", EXITED, 2))) == [("b", 1)]
    assert plan(p, run("a", EXITED, 0), run("b", EXITED, 0)).finished


def test_failed_liveness_probe_kills_container() -> None:
    result = plan(pod(), run("main"), probes=ProbeResults(failed={"main-id": "liveness"}))
    assert [k.message for k in result.kill] == ["Container main failed liveness probe, will be restarted"]


def test_another_image_replaces_the_container() -> None:
    p = pod()
    same = run("main", annotations={HASH_ANNOTATION: container_hash(p["spec"]["containers"][0])})
    assert not plan(p, same).kill
    other = run("main", annotations={HASH_ANNOTATION: "old"})
    assert [k.message for k in plan(p, other).kill] == ["Container main definition changed, will be restarted"]


def test_back_off_of_killed_container_counts_from_the_exit_before() -> None:
    backoff, failed = BackOff(), ProbeResults(failed={"main-id": "liveness"})
    backoff.grow(crash_key(pod()["spec"]["containers"][0]), NOW - 20)
    for seconds_ago, starts in ((11, [("main", 2)]), (9, [])):
        before = replace(run("main", EXITED, finished_at=int((NOW - seconds_ago) * 1e9)), id="before")
        result = plan(pod(), run("main", attempt=1), before, backoff=backoff, probes=failed)
        assert (len(result.kill), started(result)) == (1, starts)


def test_container_in_unknown_state_is_killed_before_its_restart() -> None:
    result = plan(pod(), run("main", ContainerState.UNKNOWN))
    assert [kill.container.id for kill in result.kill] == ["main-id"]
    assert started(result) == [("main", 1)]
    assert plan(pod(restartPolicy="Never"), run("main", ContainerState.UNKNOWN)).finished


def test_exit_of_a_replaced_container_is_not_reported_if_it_would_be_final() -> None:
    p = pod(restartPolicy="OnFailure")
    result = plan(p, run("main"), probes=ProbeResults(failed={"main-id": "liveness"}))
    assert started(result) == [("main", 1)]
    runs = (run("main"), run("main", EXITED, 0), run("main", EXITED, 1))
    assert [has_misleading_exit(p, result, observe([], [container])) for container in runs] == [False, True, False]


def test_lost_instance_from_an_earlier_sandbox_does_not_skip_init_containers() -> None:
    lost = run("main", EXITED, 137, sandbox_id="", finished_at=int((NOW - 60) * 1e9))
    new = replace(sandbox(), created_at=int(NOW * 1e9))
    assert started(plan(pod(init=({"name": "init", "image": "i"},)), run("init"), lost, sandboxes=(new,))) == []


def test_a_dead_sandbox_is_replaced_with_the_next_attempt() -> None:
    result = plan(pod(), run("main", EXITED, 137), sandboxes=(sandbox(ready=False),))
    assert (result.new_sandbox, result.sandbox_attempt) == (True, 1)
    assert started(result) == [("main", 1)]


def test_a_pod_that_never_restarts_gets_no_second_sandbox() -> None:
    assert plan(pod(restartPolicy="Never"), run("main", EXITED, 137), sandboxes=(sandbox(ready=False),)).finished


def test_a_sandbox_without_an_address_is_replaced_unless_the_pod_has_the_hosts_network() -> None:
    assert plan(pod(), sandboxes=(sandbox(ips=()),)).new_sandbox
    assert not plan(pod(hostNetwork=True), run("main"), sandboxes=(sandbox(ips=()),)).new_sandbox


def test_an_ephemeral_container_starts_once() -> None:
    p = pod(ephemeralContainers=[{"name": "debug", "image": "i"}])
    assert started(plan(p, run("main"))) == [("debug", 0)]
    assert started(plan(p, run("main"), run("debug", EXITED, 1))) == []


def test_plan_is_empty_for_healthy_pod() -> None:
    assert plan(pod(), run("main")) == PodPlan()
    assert Observation().sandbox is None
