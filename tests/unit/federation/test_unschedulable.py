"""Unschedulable Pods show how many replicas their cluster can run."""

from federation.api.refs import Ref
from federation.membership.unschedulable import Shortages, shortages_of, workload_of
from tests.unit.federation.node_cases import NOW, pod


def test_pod_belongs_to_the_deployment_that_created_its_replica_set() -> None:
    assert workload_of(pod("web-abc", digest="abc")) == Ref("apps", "Deployment", "shop", "web")
    assert workload_of(pod("web-abc")) == Ref("apps", "ReplicaSet", "shop", "web-abc")
    assert workload_of(pod("db", "StatefulSet", digest="x")) == Ref("apps", "StatefulSet", "shop", "db")
    assert workload_of({"metadata": {"name": "bare"}}) is None


def test_shortage_needs_a_pod_pending_for_a_minute_and_counts_running_pods() -> None:
    pods = [
        pod("web-abc", node="n1", digest="abc"),
        pod("web-abc", node="n2", digest="abc"),
        pod("web-def", waits=61, digest="def"),
        pod("fresh-abc", waits=59, digest="abc"),
        pod("work", "Job", waits=3600),
        pod("fine-abc", node="n1", digest="abc"),
    ]
    counted = Shortages(NOW)
    counted.count(pods[:1])
    counted.count(pods[1:])
    found = counted.entries()
    assert shortages_of({"status": {"shortages": found}}) == {
        Ref("apps", "Deployment", "shop", "web"): 2,
        Ref("batch", "Job", "shop", "work"): 0,
    }
    assert shortages_of({}) == {}
