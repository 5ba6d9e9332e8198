"""Placement counts the nodes that a member's pools can add, and waits for them."""

import datetime as dt

import pytest

from cluster.machinery.timestamps import format_time
from federation.api.node_pools import PoolSizes, declared_pools
from federation.membership.facts import ZONE
from federation.membership.unschedulable import Shortages
from federation.placement.members import member_of
from federation.placement.plan import plan
from federation.placement.policies import propagation_policy_of
from tests.unit.federation.node_cases import DEDICATED, GPU, NOW, facts, member, node, pod, shares, workload

POOL = {"name": "spare", "maxNodes": 2, "labels": {"pool": "spare"}, "allocatable": {"cpu": 4, "memory": "8Gi", GPU: 2}}


def sizes(*nodes, **fields):
    pools = PoolSizes(declared_pools({"spec": {"nodePools": [POOL | fields]}}), NOW)
    pools.count(nodes)
    return pools


def pool_node(age, ready=True, pool="spare"):
    created = format_time(NOW - dt.timedelta(seconds=age))
    metadata = {"name": "worker", "labels": {"pool": pool}, "creationTimestamp": created}
    return {"metadata": metadata, "status": node()["status"] if ready else {}}


def standby(*nodes, **fields):
    status = facts(*nodes) | {"phase": "Ready", "apis": None, "nodePools": sizes(**fields).entries()}
    return member_of({"metadata": {"name": "west"}, "status": status})


@pytest.mark.parametrize("masters", [[], [node(taints=[DEDICATED])]])
@pytest.mark.parametrize(
    ("fields", "replicas"),
    [({}, 2), ({"zones": ["b", "a"]}, 2), ({"zones": ["b"]}, 0), ({"maxNodes": 0}, 0), ({"taints": [DEDICATED]}, 0)],
)
def test_cluster_without_workers_gets_replicas_if_a_new_node_would_fit(masters, fields, replicas):
    members = [member("east", node(**{ZONE: "a"})), standby(*masters, **fields)]

    assert shares(plan(workload(nodeSelector={ZONE: "a"}), members)).get("west", 0) == replicas


def test_overflow_ends_at_the_maximum_of_the_pool():
    groups = [{"affinityName": name, "clusterNames": [name]} for name in ("east", "west")]
    placement = {"clusterAffinities": groups, "overflow": True, "replicaScheduling": {"preference": "Capacity"}}
    policy = propagation_policy_of({"metadata": {"name": "burst"}, "spec": {"placement": placement}})

    planned = plan(workload(9, gpus=1), [member("east", node(3)), standby()], policy)

    assert (shares(planned), planned.unplaced) == ({"east": 3, "west": 4}, 2)


def test_ready_and_failed_nodes_use_headroom_and_starting_ones_do_not():
    nodes = [pool_node(5), pool_node(3600, ready=False), pool_node(5, ready=False), pool_node(5, pool="other")]

    assert [sizes(counted).entries()[0]["headroom"] for counted in nodes] == [1, 1, 2, 2]


@pytest.mark.parametrize(
    ("pools", "waits", "is_short"),
    [
        (sizes(), 899, False),
        (sizes(), 900, True),
        (sizes(taints=[DEDICATED]), 60, True),
        (sizes(pool_node(5), maxNodes=1), 400, False),
        (sizes(pool_node(3600), maxNodes=1), 60, True),
    ],
)
def test_pod_that_waits_for_a_machine_is_no_shortage(pools, waits, is_short):
    shortages = Shortages(NOW, pools.awaited())
    shortages.count([pod("web", waits=waits)])

    assert bool(shortages.entries()) == is_short
