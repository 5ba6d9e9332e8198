"""The checks of applications on objects that the histories in tests/outages/ do not produce."""

import datetime as dt

import pytest

from cluster.controller_manager.problems.workloads.checks import CHECKS
from cluster.machinery.timestamps import format_time
from cluster.problems import Ref
from tests.data_problems import problems_among

NOW = dt.datetime(2030, 1, 1, tzinfo=dt.UTC)


def ago(seconds):
    return format_time(NOW - dt.timedelta(seconds=seconds))


def obj(kind, name, metadata=None, **fields):
    base = {"name": name, "namespace": "shop", "uid": name, "creationTimestamp": ago(90_000)}
    return {"kind": kind, "metadata": base | (metadata or {}), "spec": {}, "status": {}, **fields}


def conditions(kind, status, seconds=90_000, **fields):
    return {"conditions": [{"type": kind, "status": status, "lastTransitionTime": ago(seconds), **fields}]}


NODE = obj("Node", "n1", {"namespace": ""}, status=conditions("Ready", "True"))
REPLICA_SET = obj("ReplicaSet", "web", spec={"replicas": 1})


def pod(name, status, **container):
    owner = {"apiVersion": "apps/v1", "kind": "ReplicaSet", "name": "web", "uid": "web", "controller": True}
    spec = {"nodeName": "n1", "containers": [{"name": "main"}]}
    statuses = {"containerStatuses": [{"name": "main", **container}]}
    return obj("Pod", name, {"ownerReferences": [owner]}, spec=spec, status={"phase": "Running", **statuses, **status})


def found(*objects):
    return [(each.reason, each.cause) for each in problems_among((NODE, *objects), NOW, CHECKS)]


@pytest.mark.parametrize(("reason", "run"), [("Unknown", 200), ("Error", 80_000)], ids=["reboot", "long run"])
def test_earlier_restarts_do_not_make_one_exit_a_crash_loop(reason, run):
    exited = {"terminated": {"exitCode": 255, "reason": reason, "startedAt": ago(run + 5), "finishedAt": ago(5)}}
    assert found(REPLICA_SET, pod("web-1", conditions("Ready", "False", 5), restartCount=9, state=exited)) == []


def test_only_repeated_evictions_are_a_problem():
    serving = pod("web-0", conditions("Ready", "True"), ready=True)

    def evicted(*ages):
        failed = {"phase": "Failed", "reason": "Evicted"}
        return [pod(f"web-{age}", conditions("Ready", "False", age) | failed) for age in ages]

    assert found(REPLICA_SET, serving, *evicted(10, 5000, 6000)) == []
    assert found(REPLICA_SET, serving, *evicted(10, 300, 600)) == [("ApplicationRestarting", "Evicted")]


def test_an_autoscaler_at_its_maximum_must_also_need_more():
    def autoscaler(reason):
        status = conditions("ScalingLimited", "True", reason=reason) | {"currentReplicas": 5}
        return obj("HorizontalPodAutoscaler", "web", spec={"maxReplicas": 5}, status=status)

    assert found(autoscaler("TooManyReplicas")) == [("KubeHpaMaxedOut", "MaxReplicas")]
    assert found(autoscaler("DesiredWithinRange")) == []


def test_administrators_see_why_a_namespace_does_not_end():
    status = conditions("NamespaceFinalizersRemaining", "True")
    namespace = obj("Namespace", "shop", {"namespace": "", "deletionTimestamp": ago(700)}, status=status)
    [problem] = problems_among([namespace], NOW, CHECKS)
    assert (problem.about, problem.cause, problem.since) == (Ref("Namespace", name="shop"), "Finalizers", ago(700))


def test_the_ingress_needs_no_address_pool():
    assert found(obj("Service", "ingress", {"namespace": "kube-system"}, spec={"type": "LoadBalancer"})) == []


@pytest.mark.parametrize(
    ("backend", "parents", "expected"),
    [
        ({}, [conditions("ResolvedRefs", "False", reason="BackendNotFound")], "MissingService"),
        ({"namespace": "bank"}, [conditions("ResolvedRefs", "False", reason="RefNotPermitted")], "UnresolvedReference"),
        ({"namespace": "bank"}, [conditions("Accepted", "False", reason="NotAllowedByListeners")], "NotAccepted"),
        ({"namespace": "bank"}, [], "NoController"),
    ],
)
def test_a_route_has_one_problem_which_names_no_other_namespace(backend, parents, expected):
    spec = {"parentRefs": [{"name": "public"}], "rules": [{"backendRefs": [{"name": "web", "port": 80, **backend}]}]}
    [problem] = problems_among([obj("HTTPRoute", "web", spec=spec, status={"parents": parents})], NOW, CHECKS)
    assert problem.cause == expected
    assert "bank" not in problem.message


def test_a_changed_schedule_has_not_missed_its_earlier_times():
    def cron_job(changed):
        writes = {"managedFields": [{"time": ago(changed)}, {"time": ago(1), "subresource": "status"}]}
        return obj("CronJob", "report", writes, spec={"schedule": "30 * * * *", "jobTemplate": {"spec": {}}})

    assert found(cron_job(600)) == []
    assert found(cron_job(7200)) == [("CronJobMissed", "DeadlineMissed")]
