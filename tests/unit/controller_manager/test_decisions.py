"""The pure decisions of the smaller controllers."""

import datetime
from typing import Any
from unittest.mock import Mock

import pytest

from cluster.api import resources
from cluster.client.written_versions import WrittenVersions
from cluster.controller_manager.endpoints.endpoint_slice import MAX_ENDPOINTS, plan_slices
from cluster.controller_manager.endpoints.endpoints import plan_subsets
from cluster.controller_manager.endpoints.service_endpoints import backends_of
from cluster.controller_manager.garbage_collection.owner_graph import OwnerGraph
from cluster.controller_manager.nodes.node_ipam import RangeExhausted, Ranges
from cluster.controller_manager.nodes.node_lifecycle import taints_for
from cluster.controller_manager.nodes.taint_eviction import seconds_left, toleration_start
from cluster.controller_manager.ownership import plan_claims
from cluster.controller_manager.pods import in_order_of_deletion
from cluster.controller_manager.policy.cluster_role_aggregation import aggregated_rules
from cluster.controller_manager.policy.disruption import budget_status
from cluster.controller_manager.workloads.replica_set import plan_replicas
from cluster.controller_manager.workloads.stateful_rollout import Create, Step, plan_step
from cluster.controller_manager.workloads.template_hash import same_template, template_hash
from cluster.machinery.labels import Selector

NOW = datetime.datetime(2026, 1, 1, 12, tzinfo=datetime.UTC)
Obj = dict[str, Any]


def pod(name: str, *, ready: bool = True, **extra: Any) -> Obj:
    return {
        "metadata": {"name": name, "namespace": "ns", "uid": f"u-{name}", **extra.pop("metadata", {})},
        "spec": {"nodeName": "n1", "containers": [], **extra.pop("spec", {})},
        "status": {
            "phase": "Running",
            "podIP": extra.pop("ip", "10.0.0.1"),
            "conditions": [
                {
                    "type": "Ready",
                    "status": "True" if ready else "False",
                    "lastTransitionTime": "2026-01-01T11:00:00Z",
                }
            ],
            **extra,
        },
    }


# --- ReplicaSets -----------------------------------------------------------------------------------------------


def test_pod_creation_is_limited_to_one_burst() -> None:
    assert plan_replicas(3, [pod("a")]).create == 2
    assert plan_replicas(10_000, []).create == 500


def test_least_valuable_pod_is_deleted_first() -> None:
    unbound = pod("unbound", spec={"nodeName": ""}, phase="Pending")
    unready = pod("unready", ready=False)
    cheap = pod("cheap", metadata={"annotations": {"controller.kubernetes.io/pod-deletion-cost": "-5"}})
    fine = pod("fine")

    order = [p["metadata"]["name"] for p in in_order_of_deletion([fine, cheap, unready, unbound])]

    assert order == ["unbound", "unready", "cheap", "fine"]


def test_orphans_are_adopted_strays_released_and_others_left_alone() -> None:
    owner = {"metadata": {"uid": "me", "name": "rs"}}

    def owned(name: str, uid: str, app: str) -> Obj:
        references = [{"uid": uid, "controller": True, "kind": "ReplicaSet", "name": "x"}] if uid else []
        return pod(name, metadata={"labels": {"app": app}, "ownerReferences": references})

    own, stray, orphan, foreign = (
        owned("mine", "me", "web"),
        owned("stray", "me", "db"),
        owned("orphan", "", "web"),
        owned("theirs", "other", "web"),
    )

    claims = plan_claims(owner, Selector.from_labels({"app": "web"}), [own, stray, orphan, foreign])

    assert (claims.kept, claims.adopt, claims.release) == ((own,), (orphan,), (stray,))


def test_stale_cache_is_not_trusted_until_it_shows_the_write() -> None:
    now = [0.0]
    pods: Any = Mock(last_version="10")
    written = WrittenVersions(lambda: now[0])
    assert written.seen("rs")

    written.wrote("rs", pods, {"metadata": {"resourceVersion": "12"}})
    assert not written.seen("rs")
    pods.last_version = "12"
    assert written.seen("rs")

    written.wrote("rs", pods, {"metadata": {"resourceVersion": "13"}})
    now[0] = 301.0
    assert written.seen("rs"), "a store that went back must not stop the controller for ever"


def test_templates_that_differ_only_in_empty_fields_are_equal() -> None:
    template: Obj = {"metadata": {"labels": {"a": "b"}}, "spec": {"containers": [{"name": "c"}]}}
    other: Obj = {
        "metadata": {"labels": {"a": "b", "pod-template-hash": "x"}, "creationTimestamp": None},
        "spec": {"containers": [{"name": "c", "resources": {}}]},
    }

    assert same_template(template, other)
    assert template_hash(template) == template_hash(other) != template_hash(template, collisions=1)


# --- StatefulSets ----------------------------------------------------------------------------------------------


def stateful_set(**spec: Any) -> Obj:
    return {"metadata": {"name": "db", "namespace": "ns"}, "spec": {"replicas": 3, **spec}}


def member(ordinal: int, revision: str = "v1", *, ready: bool = True) -> Obj:
    labels = {"controller-revision-hash": revision, "statefulset.kubernetes.io/pod-name": f"db-{ordinal}"}
    return pod(f"db-{ordinal}", ready=ready, metadata={"labels": labels})


def test_stateful_pods_are_created_in_order() -> None:
    assert plan_step(stateful_set(), {}, "v1", "v1", NOW) == Step(create=(Create(0, "v1"),))
    assert plan_step(stateful_set(), {0: member(0, ready=False)}, "v1", "v1", NOW) == Step()
    assert plan_step(stateful_set(), {0: member(0)}, "v1", "v1", NOW) == Step(create=(Create(1, "v1"),))


def test_parallel_stateful_pods_are_created_together() -> None:
    step = plan_step(stateful_set(podManagementPolicy="Parallel"), {}, "v1", "v1", NOW)

    assert [desired.ordinal for desired in step.create] == [0, 1, 2]


def test_highest_ordinal_is_deleted_first() -> None:
    pods = {i: member(i) for i in range(5)}

    assert plan_step(stateful_set(), pods, "v1", "v1", NOW) == Step(delete=(pods[4],))


def test_update_starts_at_the_highest_ordinal_and_waits_for_each_pod() -> None:
    pods = {i: member(i) for i in range(3)}
    assert plan_step(stateful_set(), pods, "v1", "v2", NOW).delete == (pods[2],)

    pods[2] = member(2, "v2", ready=False)
    assert plan_step(stateful_set(), pods, "v1", "v2", NOW) == Step()

    pods[2] = member(2, "v2")
    assert plan_step(stateful_set(), pods, "v1", "v2", NOW).delete == (pods[1],)


def test_partition_keeps_lower_ordinals_unchanged() -> None:
    owner = stateful_set(updateStrategy={"type": "RollingUpdate", "rollingUpdate": {"partition": 2}})
    pods = {0: member(0), 1: member(1), 2: member(2, "v2")}

    assert plan_step(owner, pods, "v1", "v2", NOW) == Step()
    del pods[1]
    assert plan_step(owner, pods, "v1", "v2", NOW).create == (Create(1, "v1"),)


# --- Services --------------------------------------------------------------------------------------------------

SERVICE: Obj = {
    "metadata": {"name": "web", "namespace": "ns", "uid": "s", "labels": {"team": "a"}},
    "spec": {"selector": {"app": "web"}, "clusterIP": "10.96.0.7", "ports": [{"port": 80, "targetPort": "http"}]},
}


def web(number: int, *, ready: bool = True, port: int = 8080) -> Obj:
    containers = [{"ports": [{"name": "http", "containerPort": port}]}]
    return pod(
        f"web-{number}", ready=ready, ip=f"10.0.{number // 250}.{number % 250 + 1}", spec={"containers": containers}
    )


def test_named_ports_are_resolved_per_pod_and_unready_pods_are_marked() -> None:
    backends = backends_of(SERVICE, [web(1), web(2, ready=False)], "IPv4", {"n1": "zone-a"})

    plan = plan_slices(SERVICE, backends, [], "IPv4")

    (created,) = plan.create
    assert created["ports"] == [{"name": "", "protocol": "TCP", "port": 8080}]
    assert [e["conditions"]["ready"] for e in created["endpoints"]] == [True, False]
    assert created["endpoints"][0]["zone"] == "zone-a"
    assert created["metadata"]["labels"]["team"] == "a"


def test_slices_hold_100_endpoints_and_a_change_updates_one_slice() -> None:
    pods = [web(i) for i in range(150)]
    slices = list(plan_slices(SERVICE, backends_of(SERVICE, pods, "IPv4", {}), [], "IPv4").create)
    assert sorted(len(s["endpoints"]) for s in slices) == [50, MAX_ENDPOINTS]
    for number, endpoint_slice in enumerate(slices):
        endpoint_slice["metadata"]["name"] = f"web-{number}"

    assert (
        plan_slices(SERVICE, backends_of(SERVICE, pods, "IPv4", {}), slices, "IPv4")
        == type(plan_slices(SERVICE, [], [], "IPv4"))()
    )
    pods[3] = web(3, ready=False)
    plan = plan_slices(SERVICE, backends_of(SERVICE, pods, "IPv4", {}), slices, "IPv4")

    assert (len(plan.create), len(plan.update), len(plan.delete)) == (0, 1, 0)


def test_a_service_without_pods_has_one_empty_slice() -> None:
    plan = plan_slices(SERVICE, [], [], "IPv4")

    assert [s["endpoints"] for s in plan.create] == [[]]


def test_endpoints_group_by_port_and_separate_the_unready() -> None:
    subsets = plan_subsets(backends_of(SERVICE, [web(1), web(2, ready=False), web(3, port=9090)], "IPv4", {}))

    assert [s["ports"][0]["port"] for s in subsets] == [8080, 9090]
    assert [a["ip"] for a in subsets[0]["notReadyAddresses"]] == ["10.0.0.3"]


# --- Nodes -----------------------------------------------------------------------------------------------------


def node(ready: str, taints: list[Obj] | None = None) -> Obj:
    return {
        "metadata": {"name": "n1"},
        "spec": {"taints": taints or []},
        "status": {"conditions": [{"type": "Ready", "status": ready}]},
    }


@pytest.mark.parametrize(
    ("ready", "execute", "expected"),
    [
        ("True", True, []),
        ("Unknown", False, [("node.kubernetes.io/unreachable", "NoSchedule")]),
        (
            "False",
            True,
            [("node.kubernetes.io/not-ready", "NoExecute"), ("node.kubernetes.io/not-ready", "NoSchedule")],
        ),
    ],
)
def test_conditions_become_taints(ready: str, execute: bool, expected: list[tuple[str, str]]) -> None:
    taints = taints_for(node(ready), execute=execute, now=NOW)

    assert [(t["key"], t["effect"]) for t in taints] == expected


def test_recovered_node_loses_managed_taints_and_keeps_others() -> None:
    foreign = {"key": "gpu", "effect": "NoExecute"}
    managed = {"key": "node.kubernetes.io/unreachable", "effect": "NoExecute"}

    assert taints_for(node("True", [foreign, managed]), execute=True, now=NOW) == [foreign]


def test_node_that_has_not_reported_yet_is_not_tainted() -> None:
    fresh: Obj = {"metadata": {"name": "n1"}, "spec": {}, "status": {}}

    assert taints_for(fresh, execute=True, now=NOW) == []


@pytest.mark.parametrize(
    ("tolerations", "left"),
    [
        ([], 0),
        ([{"key": "k", "operator": "Exists", "tolerationSeconds": 300}], 240),
        ([{"key": "k", "operator": "Exists", "tolerationSeconds": 60}], 0),
        ([{"key": "k", "tolerationSeconds": 300}, {"operator": "Exists", "tolerationSeconds": 90}], 240),
        ([{"operator": "Exists"}, {"key": "k", "tolerationSeconds": 1}], None),
        ([{"operator": "Exists"}], None),
    ],
)
def test_pod_stays_for_its_toleration_seconds(tolerations: list[Obj], left: float | None) -> None:
    taint = {"key": "k", "effect": "NoExecute", "timeAdded": "2025-12-31T00:00:00Z"}
    since = NOW - datetime.timedelta(seconds=60)

    assert seconds_left(pod("p", spec={"tolerations": tolerations}), [taint], since, NOW) == left
    assert seconds_left(pod("p", spec={"tolerations": tolerations}), [], since, NOW) is None


@pytest.mark.parametrize(
    ("bound", "added", "since"),
    [("11:00", "11:30", "11:30"), ("11:30", "11:00", "11:30"), ("11:00", None, "12:00"), ("11:00", "13:00", "12:00")],
)
def test_toleration_starts_when_pod_and_taint_first_coincide(bound: str, added: str | None, since: str) -> None:
    """A taint added by kubectl has no timestamp, and timestamps in the future are clamped to now."""
    scheduled = {"type": "PodScheduled", "status": "True", "lastTransitionTime": f"2026-01-01T{bound}:00Z"}
    taint: Obj = {"key": "k", "effect": "NoExecute"} | ({"timeAdded": f"2026-01-01T{added}:00Z"} if added else {})

    met = toleration_start(pod("p", conditions=[scheduled]), [taint], NOW)

    assert met == datetime.datetime.fromisoformat(f"2026-01-01T{since}:00+00:00")


def test_each_node_gets_its_own_range_until_none_is_left() -> None:
    ranges = Ranges("10.244.0.0/22", 24)
    ranges.occupy("old", ["10.244.1.0/24"])

    assert [ranges.allocate(n) for n in "abc"] == ["10.244.0.0/24", "10.244.2.0/24", "10.244.3.0/24"]
    with pytest.raises(RangeExhausted, match="larger --cluster-cidr"):
        ranges.allocate("d")
    ranges.release("b")
    assert ranges.allocate("d") == "10.244.2.0/24"


# --- other controllers ---


def test_removing_an_owner_returns_its_dependents() -> None:
    graph = OwnerGraph()
    reference = {"apiVersion": "apps/v1", "kind": "ReplicaSet", "name": "rs", "uid": "rs"}
    graph.put(resources.REPLICA_SETS, {"metadata": {"name": "rs", "namespace": "ns", "uid": "rs"}})
    graph.put(resources.PODS, pod("a", metadata={"ownerReferences": [reference]}))

    dependents, owners = graph.remove("rs")
    assert (dependents, owners) == (("u-a",), ())

    graph.put(resources.PODS, pod("a"))
    assert graph.dependents("rs") == []


def test_aggregated_rules_are_merged_and_deduplicated() -> None:
    rule = {"verbs": ["get"], "resources": ["pods"]}

    def role(name: str, rules: list[Obj], labels: Obj) -> Obj:
        return {"metadata": {"name": name, "labels": labels}, "rules": rules}

    view = {
        "metadata": {"name": "view"},
        "aggregationRule": {"clusterRoleSelectors": [{"matchLabels": {"to-view": "true"}}]},
    }

    aggregated = aggregated_rules(
        view, [role("b", [rule], {"to-view": "true"}), role("a", [rule], {"to-view": "true"}), role("c", [{}], {})]
    )

    assert aggregated == [rule]


@pytest.mark.parametrize(
    ("spec", "healthy", "allowed"),
    [
        ({"minAvailable": 2}, 3, 1),
        ({"minAvailable": "50%"}, 3, 1),
        ({"maxUnavailable": 1}, 3, 1),
        ({"maxUnavailable": 0}, 3, 0),
        ({"minAvailable": 5}, 3, 0),
    ],
)
def test_budget_allows_disruptions_above_the_minimum(spec: Obj, healthy: int, allowed: int) -> None:
    budget = {"metadata": {"name": "b", "generation": 1}, "spec": spec}

    status = budget_status(budget, [pod(f"p{i}") for i in range(healthy)], healthy, NOW)

    assert status["disruptionsAllowed"] == allowed
