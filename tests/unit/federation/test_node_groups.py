"""Placement by the nodes that members report: GPUs, node selectors, node affinity and taints."""

import pytest

from federation.api.node_groups import MAX_GROUPS
from federation.placement.members import member_of
from federation.placement.plan import Assignment, PlanInput, plan
from federation.placement.policies import propagation_policy_of
from federation.placement.workloads import demand_of
from tests.unit.federation.node_cases import DEDICATED, GPU, facts, member, node, shares, workload


def affinity(key, operator, *values):
    term = {"matchExpressions": [{"key": key, "operator": operator, "values": list(values)}]}
    return {"nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": {"nodeSelectorTerms": [term]}}}


@pytest.mark.parametrize(
    ("template", "unfit", "why"),
    [
        (workload(gpus=1), [node()], f"none of its nodes has enough {GPU}"),
        (workload(gpus=2), [node(1)] * 8, f"none of its nodes has enough {GPU}"),
        (workload(nodeSelector={"disk": "ssd"}), [node(disk="hdd")], "node selector"),
        (workload(affinity=affinity("disk", "NotIn", "hdd")), [node(disk="hdd")], "node selector"),
        (workload(), [node(taints=[DEDICATED])], "does not tolerate the taint dedicated"),
        (workload(gpus=1, nodeSelector={"disk": "ssd"}), [node(8), node(disk="ssd")], f"enough {GPU}"),
    ],
)
def test_cluster_without_a_fitting_node_gets_no_replicas(template, unfit, why):
    found = plan(template, [member("east", *unfit), member("west", node(8, disk="ssd"))])

    assert shares(found) == {"west": 4}
    assert why in found.passed_over["east"]


@pytest.mark.parametrize(
    ("template", "fitting"),
    [
        (workload(tolerations=[{"key": "dedicated", "operator": "Exists"}]), node(taints=[DEDICATED])),
        (workload(), node(taints=[{**DEDICATED, "effect": "PreferNoSchedule"}])),
        (workload(gpus=1), node(8, taints=[{"key": GPU, "effect": "NoSchedule"}])),
        (workload(nodeSelector={"kubernetes.io/hostname": "n0"}), node()),
    ],
)
def test_tolerated_taints_and_unreported_labels_exclude_no_cluster(template, fitting):
    assert shares(plan(template, [member("east", fitting), member("west", node(8))])) == {"east": 2, "west": 2}


def test_free_gpus_limit_an_even_division():
    members = [member("east", node(4), used_gpus=3), member("west", node(8))]

    assert shares(plan(workload(6, gpus=1), members)) == {"east": 1, "west": 5}


def test_reserved_gpus_are_not_given_twice():
    demand = demand_of(workload(gpus=2))

    assert member("east", node(4), node(4, disk="ssd")).less(3, demand).capacity.free_replicas(demand) == 1


def test_pods_wait_in_the_eligible_clusters_if_no_node_fits_anywhere():
    assert shares(plan(workload(gpus=1), [member("east", node()), member("west", node())])) == {"east": 2, "west": 2}


def test_running_replicas_stay_when_their_nodes_are_tainted():
    members = [member("east", node(taints=[DEDICATED])), member("west", node())]
    held = PlanInput(held=(Assignment("east", 2), Assignment("west", 2)))

    assert shares(plan(workload(6), members, plan_input=held)) == {"east": 2, "west": 4}


def test_spread_constraint_chooses_among_the_clusters_that_fit():
    spec = {"placement": {"spreadConstraints": [{"spreadByField": "cluster", "maxGroups": 1}]}}
    policy = propagation_policy_of({"metadata": {"name": "one"}, "spec": spec})

    for fitting in "abc":
        members = [member(name, node(8 * (name == fitting))) for name in "abc"]
        assert shares(plan(workload(gpus=1), members, policy)) == {fitting: 4}


def test_node_selector_that_an_override_changes_is_not_judged():
    members = [member("east", node(disk="fast")), member("west", node(disk="ssd"))]
    found = plan(workload(nodeSelector={"disk": "ssd"}), members, plan_input=PlanInput(nodes_overridden=True))

    assert shares(found) == {"east": 2, "west": 2}


def test_status_stays_small_when_labels_differ_on_many_nodes():
    nodes = [node(serial=str(at), rack=str(at % 50), pool=str(at % 3)) for at in range(600)]

    reported = facts(*nodes)["nodeGroups"]

    assert reported["ignoredLabels"] == ["kubernetes.io/hostname", "rack", "serial"]
    assert [(one["labels"], one["nodes"]) for one in reported["groups"]] == [({"pool": one}, 200) for one in "012"]
    tainted = [node(taints=[{**DEDICATED, "value": str(at)}]) for at in range(MAX_GROUPS + 1)]
    assert facts(*tainted)["nodeGroups"]["groups"] == []


def test_cluster_is_explained_by_the_first_group_that_names_it():
    groups = [{"affinityName": name, "clusterNames": [name]} for name in ("east", "west")]
    policy = propagation_policy_of(
        {"metadata": {"name": "spare"}, "spec": {"placement": {"clusterAffinities": groups}}}
    )
    taints = [{"key": "maintenance", "effect": "NoExecute"}]
    east = member_of({"metadata": {"name": "east"}, "spec": {"taints": taints}, "status": {"phase": "Ready"}})

    found = plan(workload(), [east, member("west", node())], policy)

    assert found.passed_over == {"east": "its taint maintenance:NoExecute is not tolerated"}
