"""The status of a simulated Pod over time."""

import math

import pytest

from cluster.single_process.hollow.pod_status import EXIT_CODE, RUN_SECONDS, simulate

JOB = {"ownerReferences": [{"kind": "Job"}]}


def at(seconds, metadata=None, **spec):
    pod = {
        "metadata": {"name": "p", "namespace": "default", "uid": "u", **(metadata or {})},
        "spec": {"containers": [{"name": "c", "image": "web:1"}], **spec},
    }
    status, changes_at = simulate(pod, host_ip="198.18.0.1", pod_ip="10.244.0.2", started=1000, now=1000 + seconds)
    return status, changes_at - 1000


@pytest.mark.parametrize(
    ("metadata", "policy", "phase"),
    [
        ({}, "Always", "Running"),
        ({}, "Never", "Running"),
        (JOB, "Never", "Succeeded"),
        (JOB, "OnFailure", "Succeeded"),
        ({"annotations": {"helm.sh/hook": "test"}}, "Never", "Succeeded"),
        ({**JOB, "annotations": {RUN_SECONDS: "forever"}}, "Never", "Running"),
        ({"annotations": {EXIT_CODE: "2"}}, "Never", "Failed"),
        ({"deletionTimestamp": "2026-01-01T00:00:00Z"}, "Always", "Failed"),
    ],
)
def test_final_phase(metadata, policy, phase):
    status, changes_at = at(60, metadata, restartPolicy=policy)
    assert (status["phase"], changes_at) == (phase, math.inf)


def test_sidecar_runs_until_the_job_ends():
    inits = [{"name": "init", "image": "a"}, {"name": "side", "image": "b", "restartPolicy": "Always"}]
    status, changes_at = at(0, JOB, restartPolicy="Never", initContainers=inits)
    assert [[*entry["state"]] for entry in status["initContainerStatuses"]] == [["terminated"], ["running"]]
    assert (status["phase"], changes_at) == ("Running", 1)
    status, _ = at(1, JOB, restartPolicy="Never", initContainers=inits)
    assert [[*entry["state"]] for entry in status["initContainerStatuses"]] == [["terminated"], ["terminated"]]
    assert status["phase"] == "Succeeded"


def test_failing_container_backs_off():
    status, changes_at = at(3.5, {"annotations": {EXIT_CODE: "1"}})
    (container,) = status["containerStatuses"]
    assert (container["state"]["waiting"]["reason"], container["restartCount"]) == ("CrashLoopBackOff", 1)
    assert changes_at == 5


def test_deadline_fails_the_pod():
    assert at(0, activeDeadlineSeconds=5)[1] == 5
    status, _ = at(5, activeDeadlineSeconds=5)
    assert (status["phase"], status["reason"]) == ("Failed", "DeadlineExceeded")


@pytest.mark.parametrize(
    ("name", "text"), [(EXIT_CODE, "256"), (EXIT_CODE, "x"), (RUN_SECONDS, "-1"), (RUN_SECONDS, "")]
)
def test_invalid_annotation_is_shown_in_the_status(name, text):
    status, _ = at(0, {"annotations": {name: text}})
    assert status["phase"] == "Pending"
    assert name in status["containerStatuses"][0]["state"]["waiting"]["message"]
