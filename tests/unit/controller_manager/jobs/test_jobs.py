"""Jobs: the scenarios in tests/scenarios/jobs run against the real controller, and the pure decisions."""

import asyncio
import datetime
import pathlib
from collections import Counter
from typing import Any

import pytest

from cluster.api import resources
from cluster.controller_manager.jobs import job_indexes
from cluster.controller_manager.jobs.job_backoff import Backoff
from cluster.controller_manager.jobs.job_policies import match_failure_policy
from cluster.controller_manager.jobs.job_status import FINALIZER, find_end, note_ended_pods, settle_counts, take_tally
from cluster.machinery.objects import Object
from tests.fakes import virtual_time
from tests.fakes.controller_world import managed, settle
from tests.fakes.hollow_cluster import HollowCluster
from tests.fakes.memory_api import MemoryApi
from tests.scenario_files import read_yaml

JOBS = resources.named("jobs.batch")
ENDINGS = read_yaml(pathlib.Path(__file__).parents[3] / "scenarios" / "jobs" / "endings.yaml")
NOW = datetime.datetime(2026, 1, 1, 12, tzinfo=datetime.UTC)


def job(name: str = "work", restart: str = "Never", **spec: Any) -> Object:
    template = {"spec": {"restartPolicy": restart, "containers": [{"name": "main", "image": "work:1"}]}}
    return {"metadata": {"name": name, "namespace": "default"}, "spec": {"template": template, **spec}}


class Exits:
    """The exit code of each attempt, by completion index."""

    def __init__(self, codes: dict[Any, list[Any]]) -> None:
        self._codes, self._tries = codes, Counter[Any]()
        self._given: dict[str, Any] = {}

    def __call__(self, pod: Object) -> int | None:
        uid, index = pod["metadata"]["uid"], job_indexes.index_of(pod)
        if uid not in self._given:
            codes = self._codes.get(index, self._codes.get("*", [0]))
            self._given[uid] = codes[min(self._tries[index], len(codes) - 1)]
            self._tries[index] += 1
        return None if self._given[uid] == "run" else self._given[uid]


def settled_status(manifest: Object, exits: Exits) -> tuple[Object, list[Object]]:
    async def play() -> tuple[Object, list[Object]]:
        api = MemoryApi()
        await HollowCluster(api, script=exits).start()
        async with managed(api, "job-controller"):
            await api.create(JOBS, manifest)
            await settle(api)
        stored = api.get(JOBS, "default", manifest["metadata"]["name"])
        assert stored is not None
        return stored["status"], api.list(resources.PODS)

    return virtual_time.run(play())


@pytest.mark.parametrize("case", ENDINGS, ids=lambda case: case["name"].replace(" ", "_"))
def test_ending(case: dict[str, Any]) -> None:
    status, pods = settled_status(job(**case["spec"]), Exits(case["exits"]))

    reported = status["conditions"][-1]
    message = reported["message"]
    for pod in pods:
        message = message.replace(pod["metadata"]["name"], "POD")
    expected = dict(case["expect"])
    assert [reported["type"], reported["reason"], message] == expected.pop("end")
    announced = {"Complete": "SuccessCriteriaMet", "Failed": "FailureTarget"}[reported["type"]]
    assert [c["type"] for c in status["conditions"]] == [announced, reported["type"]]
    times = {"startTime", "completionTime", "conditions"}
    assert {k: v for k, v in status.items() if k not in times} == {
        "ready": 0, "terminating": 0, "uncountedTerminatedPods": {}, **expected
    }  # fmt: skip
    assert ("completionTime" in status) == (reported["type"] == "Complete")
    assert not [pod for pod in pods if FINALIZER in (pod["metadata"].get("finalizers") or ())]


def test_a_job_of_another_controller_is_left_alone() -> None:
    status, pods = settled_status(job(managedBy="queue.example.com/controller"), Exits({}))

    assert (status, pods) == ({}, [])


def test_suspend_deletes_pods_without_counting_them_and_resume_restarts() -> None:
    async def play() -> list[Object]:
        api = MemoryApi()
        await HollowCluster(api).start()
        seen = []
        async with managed(api, "job-controller"):
            await api.create(JOBS, job(parallelism=2, completions=2))
            for suspend in (None, True, False):
                if suspend is not None:
                    await api.patch(JOBS, "default", "work", {"spec": {"suspend": suspend}})
                await settle(api)
                seen.append((api.get(JOBS, "default", "work") or {})["status"])
        return seen

    running, suspended, resumed = virtual_time.run(play())

    assert (running["active"], running["ready"]) == (2, 2)
    assert "active" not in suspended
    assert "failed" not in suspended
    assert "startTime" not in suspended
    assert [(c["type"], c["status"], c["reason"]) for c in suspended["conditions"]] == [
        ("Suspended", "True", "JobSuspended")
    ]
    assert resumed["active"] == 2
    assert "startTime" in resumed
    assert [(c["type"], c["status"], c["reason"]) for c in resumed["conditions"]] == [
        ("Suspended", "False", "JobResumed")
    ]


def test_a_pod_that_lost_its_owner_is_readopted_and_one_that_lost_its_label_is_replaced() -> None:
    async def play() -> list[Object]:
        api = MemoryApi()
        await HollowCluster(api).start()
        async with managed(api, "job-controller"):
            await api.create(JOBS, job(parallelism=2, completions=2))
            await settle(api)
            orphan, stray = api.list(resources.PODS)
            await api.patch(
                resources.PODS, "default", orphan["metadata"]["name"], {"metadata": {"ownerReferences": None}}
            )
            labels = dict.fromkeys(stray["metadata"]["labels"])
            await api.patch(resources.PODS, "default", stray["metadata"]["name"], {"metadata": {"labels": labels}})
            await settle(api)
            pods = {pod["metadata"]["name"]: pod for pod in api.list(resources.PODS)}
            return [pods.pop(orphan["metadata"]["name"]), pods.pop(stray["metadata"]["name"]), *pods.values()]

    adopted, released, *created = virtual_time.run(play())

    assert adopted["metadata"]["ownerReferences"][0]["name"] == "work"
    assert adopted["metadata"]["finalizers"] == [FINALIZER]
    assert "ownerReferences" not in released["metadata"]
    assert "finalizers" not in released["metadata"], "nothing else would remove the finalizer"
    assert len(created) == 1


def test_pods_of_a_job_that_was_deleted_without_them_can_be_deleted() -> None:
    async def play() -> list[Object]:
        api = MemoryApi()
        await HollowCluster(api).start()
        async with managed(api, "job-controller,garbage-collector-controller"):
            await api.create(JOBS, job())
            await settle(api)
            await api.delete(JOBS, "default", "work", {"propagationPolicy": "Orphan"})
            await settle(api)
            return api.list(resources.PODS)

    (pod,) = virtual_time.run(play())

    assert pod["status"]["phase"] == "Running"
    assert "ownerReferences" not in pod["metadata"]
    assert "finalizers" not in pod["metadata"]


@pytest.mark.parametrize(("policy", "initial_pods"), [("TerminatingOrFailed", 2), ("Failed", 1)])
def test_replacement_policy_controls_when_a_terminating_pod_is_replaced(policy: str, initial_pods: int) -> None:
    async def play() -> tuple[int, int]:
        api = MemoryApi()
        await HollowCluster(api, delay=15.0).start()  # longer than the back-off after a failure
        async with managed(api, "job-controller"):
            await api.create(JOBS, job(podReplacementPolicy=policy))
            await settle(api)
            (pod,) = api.list(resources.PODS)
            await api.delete(resources.PODS, "default", pod["metadata"]["name"])
            await asyncio.sleep(12)
            soon = len(api.list(resources.PODS))
            await settle(api)
            return soon, len(api.list(resources.PODS))

    assert virtual_time.run(play()) == (initial_pods, 1)


# --- decisions ---------------------------------------------------------------------------------------------------


def pod(phase: str = "Running", *, restarts: int = 0, **extra: Any) -> Object:
    containers = [{"name": "main", "restartCount": restarts, "state": {}}]
    return {
        "metadata": {"name": "p", "namespace": "default", "uid": "u1", "finalizers": [FINALIZER], **extra},
        "spec": {"containers": []},
        "status": {"phase": phase, "containerStatuses": containers},
    }


@pytest.mark.parametrize(
    ("limit", "restarts", "reason"),
    [(2, 1, None), (2, 2, "BackoffLimitExceeded"), (0, 0, None), (0, 1, "BackoffLimitExceeded")],
)
def test_container_restarts_count_towards_the_backoff_limit(limit: int, restarts: int, reason: str | None) -> None:
    owner = job(restart="OnFailure", backoffLimit=limit)

    ending = find_end(take_tally(owner, [pod(restarts=restarts)], NOW), NOW)

    assert (ending and ending.reason) == reason


@pytest.mark.parametrize(("suspend", "reason"), [(False, "DeadlineExceeded"), (True, None)])
def test_a_deadline_counts_from_the_start_and_not_while_suspended(suspend: bool, reason: str | None) -> None:
    owner = job(activeDeadlineSeconds=60, suspend=suspend) | {"status": {"startTime": "2026-01-01T11:59:00Z"}}

    ending = find_end(take_tally(owner, [], NOW), NOW)

    assert (ending and ending.reason) == reason


def test_interim_condition_is_not_overridden() -> None:
    reported = {"type": "FailureTarget", "status": "True", "reason": "DeadlineExceeded", "message": "late"}
    owner = job(backoffLimit=0) | {"status": {"conditions": [reported], "failed": 5}}

    ending = find_end(take_tally(owner, [], NOW), NOW)

    assert ending is not None
    assert (ending.reason, ending.message, ending.final) == ("DeadlineExceeded", "late", "Failed")


def test_a_pod_is_counted_once_whatever_happens_between_the_writes() -> None:
    owner = job(completions=2)
    tally = take_tally(owner, [pod("Succeeded")], NOW)
    released, _ = note_ended_pods(tally, None)
    stored = tally.job
    assert [p["metadata"]["uid"] for p in released] == ["u1"]
    assert stored["status"]["uncountedTerminatedPods"] == {"succeeded": ["u1"]}

    # Interrupted before the finalizer was removed: the next sync does not count the Pod twice.
    again = take_tally(stored, [pod("Succeeded")], NOW)
    assert again.succeeded == 1
    note_ended_pods(again, None)
    assert again.job["status"] == stored["status"]

    # Interrupted after it was removed: the Pod is added to the counter.
    status = again.job["status"]
    settle_counts(status, ())
    assert (status["succeeded"], status["uncountedTerminatedPods"]) == (1, {})


CONDITIONS = [{"type": "DisruptionTarget", "status": "True"}]


@pytest.mark.parametrize(
    ("rule", "action"),
    [
        ({"onExitCodes": {"operator": "In", "values": [5]}}, "Ignore"),
        ({"onExitCodes": {"operator": "NotIn", "values": [5]}}, ""),
        ({"onExitCodes": {"operator": "In", "values": [5], "containerName": "other"}}, ""),
        ({"onExitCodes": {"operator": "NotIn", "values": [9], "containerName": "main"}}, "Ignore"),
        ({"onPodConditions": [{"type": "DisruptionTarget"}]}, "Ignore"),
        ({"onPodConditions": [{"type": "DisruptionTarget", "status": "False"}]}, ""),
        ({"onPodConditions": [{"type": "ConfigIssue", "status": "True"}]}, ""),
    ],
)
def test_rules_of_the_failure_policy(rule: Object, action: str) -> None:
    failed = pod("Failed")
    failed["status"]["conditions"] = CONDITIONS
    failed["status"]["containerStatuses"][0]["state"] = {"terminated": {"exitCode": 5}}

    assert match_failure_policy({"rules": [{"action": "Ignore", **rule}]}, failed).action == action


@pytest.mark.parametrize("text", ["", "0", "0,1", "0-2", "0-2,5", "1,2,7-9"])
def test_indexes_survive_the_round_trip(text: str) -> None:
    assert job_indexes.format_indexes(job_indexes.parse_indexes(text)) == text


def test_out_of_range_and_malformed_indexes_are_ignored() -> None:
    assert set(job_indexes.parse_indexes("0-2,x,5,7-", 6)) == {0, 1, 2, 5}


def ended(second: int) -> Object:
    stamp = f"2026-01-01T11:59:{second:02d}Z"
    obj = pod()
    obj["status"]["containerStatuses"][0]["state"] = {"terminated": {"finishedAt": stamp}}
    return obj


def test_backoff_doubles_per_failure_and_resets_on_success() -> None:
    once = Backoff().after([], [ended(55)])
    twice = once.after([], [ended(58)])

    assert (once.left(NOW), twice.left(NOW)) == (5.0, 18.0)
    assert twice.after([ended(59)], []).left(NOW) == 0.0
    assert twice.after([ended(56)], [ended(55), ended(58)]).left(NOW) == 8.0, (
        "failures before the success are not counted"
    )
