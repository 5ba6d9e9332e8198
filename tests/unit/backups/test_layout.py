"""Where the Pods and volumes of a whole application fit."""

import itertools
import random

import pytest

from cluster.data.applications.claim_groups import WORKLOAD, claim_groups, without_layout
from cluster.data.applications.scheduling.crowding import pods_in_the_way
from cluster.data.applications.scheduling.layout import Site, Storage, find_layout, possible_nodes, why_not_all_fit
from cluster.machinery.objects import labels_of, name_of
from tests.scheduling_objects import HOST, REQUIRED, ZONE, node, pod


def layout(nodes, pods, running=(), preferred=None, **pinned):
    claims = [volume["name"] for each in pods for volume in each["spec"]["volumes"]]
    allowed = {claim: [pinned[claim]] if claim in pinned else list(map(name_of, nodes)) for claim in claims}
    return find_layout(Site(nodes=nodes, pods=running), "shop", pods, allowed, preferred)


TWO = [node("a"), node("b")]
APART = [pod("db-0", "db"), pod("cache-0", "cache", apart=["db"])]


def test_a_rule_against_another_workload_separates_the_claims():
    nodes = [node("a"), node("b", taints=[{"key": "busy", "effect": "PreferNoSchedule"}])]
    assert sorted(layout(nodes, APART).claim_nodes.values()) == ["a", "b"]
    assert layout(nodes, APART, db="a", cache="b").obstacle == ""
    assert "anti-affinity" in layout(nodes, APART, db="a", cache="a").obstacle
    assert "anti-affinity" in layout(nodes[:1], APART).obstacle


def test_claims_stay_where_they_are_if_they_can():
    assert layout(TWO, APART, preferred={"db": "b", "cache": "a"}).claim_nodes == {"db": "b", "cache": "a"}
    assert layout(TWO, APART, preferred={"db": "b"}).claim_nodes == {"db": "b", "cache": "a"}


@pytest.mark.parametrize(
    ("nodes", "why"),
    [
        ([node("a", unschedulable=True), node("b")], "node a, which has claim db, is cordoned"),
        ([node("a", ready=False), node("b")], "node a, which has claim db, is not ready"),
        ([node("b")], "node a, which has claim db, does not exist"),
        ([node("a", taints=[{"key": "gpu", "effect": "NoSchedule"}])], "untolerated taint"),
        ([node("a", cpu="500m"), node("b")], "Insufficient cpu"),
    ],
)
def test_the_node_of_a_claim_must_take_its_pod(nodes, why):
    assert why in layout(nodes, [pod("db-0", "db", cpu="1", nodeName="elsewhere")], db="a").obstacle


def test_the_search_undoes_a_choice_that_leaves_no_room():
    pods = [pod(f"p{number}-0", f"p{number}", cpu=cpu) for number, cpu in enumerate("33222")]
    found = layout([node("a", cpu="6"), node("b", cpu="6")], pods).claim_nodes
    assert found["p0"] == found["p1"] != found["p2"] == found["p3"] == found["p4"]


def test_a_pod_waits_for_the_one_that_it_must_be_near():
    pods = [pod("agent-0", "agent", near=["db"]), pod("db-0", "db")]
    assert layout(TWO, pods, agent="b").claim_nodes == {"agent": "b", "db": "b"}
    assert "pod affinity" in layout(TWO, pods, agent="b", db="a").obstacle


def test_spread_constraints_count_all_replicas():
    spread = [{"topologyKey": ZONE, "maxSkew": 1, "labelSelector": {"matchLabels": {"app": "db"}}}]
    pods = [pod(f"db-{number}", f"d{number}", topologySpreadConstraints=spread) for number in range(4)]
    nodes = [node("a"), node("b", zone="two")]
    assert layout(nodes, pods, d0="a", d1="a", d2="b", d3="b").obstacle == ""
    assert "spread" in layout(nodes, pods, d0="a", d1="a", d2="a", d3="b").obstacle


def test_pods_that_share_a_claim_share_its_node():
    pods = [pod("web-0", "files", cpu="3"), pod("worker-0", "files", cpu="3")]
    assert "Insufficient cpu" in layout(TWO, pods).obstacle
    assert find_layout(Site(nodes=TWO), "shop", pods, {}).obstacle == ""


def test_running_pods_take_room_unless_they_are_the_same_or_can_be_preempted():
    db, web = pod("db-0", "db", cpu="3"), pod("web-0", cpu="3", apart=["db"])
    assert "Insufficient cpu" in layout(TWO, [db], [pod("other-0", cpu="2", nodeName="a")], db="a").obstacle
    assert layout(TWO, [db], [pod("other-0", cpu="2", nodeName="a", priority=-1)], db="a").obstacle == ""
    assert layout(TWO, [db], [pod("db-0", "db", cpu="3", nodeName="a")], db="a").obstacle == ""
    running = [pod("web-abc", cpu="3", apart=["db"], nodeName="a")]
    assert layout(TWO, [db, web], running).claim_nodes == {"db": "b"}
    assert layout(TWO, [db, web], running, db="a").obstacle


def test_one_replica_does_not_take_the_place_of_another():
    moving, other = pod("db-0", "data-0", apart=["db"]), pod("db-1", "data-1", apart=["db"], nodeName="b")
    site = Site(nodes=TWO, pods=[pod("db-0", "data-0", apart=["db"], nodeName="a"), other])
    assert find_layout(site, "shop", [moving], {"data-0": ["a"]}).obstacle == ""
    assert "anti-affinity" in find_layout(site, "shop", [moving], {"data-0": ["b"]}).obstacle


def test_a_search_without_a_result_ends():
    pods = [pod(f"db-{number}", f"d{number}", apart=["db"]) for number in range(31)]
    nodes = [node(f"n{number}") for number in range(30)]
    assert "30 node(s) didn't match pod anti-affinity rules" in layout(nodes, pods).obstacle
    assert len(set(layout(nodes, pods[:30]).claim_nodes.values())) == 30


def test_a_layout_is_found_exactly_if_one_exists():
    rng, outcomes = random.Random(1), set()
    for _ in range(150):
        apps, hosts = [f"p{number}" for number in range(rng.randint(2, 5))], "abc"[: rng.randint(2, 3)]
        cpu = {app: rng.randint(0, 3) for app in apps}
        apart = {app: [other for other in apps if other != app and rng.random() < 0.15] for app in apps}
        near = {app: [rng.choice(apps[:at])] if at and rng.random() < 0.2 else [] for at, app in enumerate(apps)}
        pinned = {app: rng.choice(hosts) for app in apps if rng.random() < 0.3}
        layouts = (dict(zip(apps, choice, strict=True)) for choice in itertools.product(hosts, repeat=len(apps)))
        valid = [
            each
            for each in layouts
            if pinned.items() <= each.items()
            and all(each[app] != each[other] for app in apps for other in apart[app])
            and all(each[app] == each[other] for app in apps for other in near[app])
            and all(sum(cpu[app] for app in apps if each[app] == host) <= 4 for host in hosts)
        ]
        pods = [pod(f"{app}-0", app, apart=apart[app], near=near[app], cpu=str(cpu[app])) for app in apps]
        found = layout(list(map(node, hosts)), pods, **pinned)
        assert found.claim_nodes in valid if valid else found.obstacle, (cpu, apart, near, pinned)
        outcomes.add(bool(valid))
    assert outcomes == {True, False}


def test_a_volume_needs_free_storage_on_its_node():
    storage = Storage(
        classes=[{"metadata": {"name": "local"}, "provisioner": "local", "volumeBindingMode": "WaitForFirstConsumer"}],
        drivers=[{"metadata": {"name": "local"}, "spec": {"storageCapacity": True}}],
        capacities=[
            {"metadata": {"name": name}, "storageClassName": "local", "nodeTopology": {"matchLabels": {HOST: name}}}
            | {"capacity": size}
            for name, size in (("a", "1Gi"), ("b", "9Gi"))
        ],
    )
    spec = {
        "storageClassName": "local",
        "accessModes": ["ReadWriteOnce"],
        "resources": {"requests": {"storage": "2Gi"}},
    }
    claim = {"metadata": {"name": "db", "namespace": "shop"}, "spec": spec}
    assert possible_nodes(Site(nodes=TWO), storage, {"db": claim}) == {"db": ["b"]}


def shared_claim(name, storage_class):
    spec = {"storageClassName": storage_class, "accessModes": ["ReadWriteMany"]}
    return {"metadata": {"name": name, "namespace": "shop"}, "spec": spec}


def test_a_shared_claim_needs_one_node_for_its_pods_only_if_its_volume_will_be_local():
    classes = [
        {"metadata": {"name": name}, "provisioner": provisioner, "volumeBindingMode": "WaitForFirstConsumer"}
        for name, provisioner in (("local", "local.hanse.io"), ("nfs", "nfs.csi.k8s.io"))
    ]
    claims = {name: shared_claim(name, name) for name in ("local", "nfs")}
    assert possible_nodes(Site(nodes=TWO), Storage(classes=classes), claims) == {"local": ["a", "b"]}


@pytest.mark.parametrize(("bound", "first"), [((), 0), (["data-1"], 1)])
def test_without_a_layout_the_copy_pods_of_a_shared_local_claim_follow_one_of_them(bound, first):
    pods = [pod("db-0", "data-0", "files"), pod("db-1", "data-1", "files"), pod("cache-0", "cache")]
    names = ["data-0", "data-1", "files", "cache"]
    groups = claim_groups([shared_claim(name, "local") for name in names], pods, ())

    placed = without_layout(groups, pods, names, bound)

    (term,) = placed[1 - first].scheduling["affinity"]["podAffinity"][REQUIRED]
    assert [group.workload == term["labelSelector"]["matchLabels"][WORKLOAD] for group in placed] == [
        number == first for number in range(3)
    ]
    assert (placed[first].scheduling, placed[2]) == (groups[first].scheduling, groups[2])
    assert without_layout(groups, pods, set(names) - {"files"}, bound) == groups


def owned(each, kind="ReplicaSet"):
    each["metadata"]["ownerReferences"] = [{"kind": kind, "name": labels_of(each)["app"], "controller": True}]
    return each


def in_the_way(nodes, *running, cpu="0", neighbors=()):
    stuck = pod("db-0", "db", cpu=cpu) | {"status": {"conditions": [{"reason": "Unschedulable"}]}}
    site = Site(nodes=nodes, pods=[stuck, *running])
    return list(map(name_of, pods_in_the_way(site, "shop", {"db": ["a"]}, neighbors)))


def test_a_front_end_that_came_first_leaves_the_node_of_the_volume():
    web, other = owned(pod("web-1", apart=["db"], nodeName="a")), owned(pod("mail-1", nodeName="a"))
    assert in_the_way(TWO, other, web) == ["web-1"]
    large = [owned(pod(f"{name}-1", cpu="2", nodeName="a")) for name in ("web", "mail")]
    assert in_the_way(TWO, *large, cpu="2") == ["web-1"]
    assert in_the_way(TWO, *large, cpu="3") == ["web-1", "mail-1"]


def test_no_pod_is_deleted_in_vain_or_for_good():
    web = owned(pod("web-1", apart=["db"], nodeName="a"))
    assert in_the_way(TWO[:1], web) == []
    assert in_the_way([node("a", unschedulable=True), node("b")], web) == []
    assert in_the_way(TWO, owned(pod("mail-1", nodeName="a"))) == []
    assert in_the_way(TWO, pod("web-1", apart=["db"], nodeName="a")) == []
    assert in_the_way(TWO, owned(pod("web-1", apart=["db"], nodeName="a"), "Job")) == []
    assert in_the_way(TWO, owned(pod("web-1", "files", apart=["db"], nodeName="a"))) == []
    assert in_the_way(TWO, web | {"metadata": web["metadata"] | {"namespace": "other"}}) == []


def test_one_further_replica_gives_way_to_a_pod_that_has_no_replica():
    def replicas(count, *claims):
        return [owned(pod(f"web-{number}", *claims, cpu="1", nodeName="a")) for number in range(count)]

    def given_up(stuck, *running):
        stuck["status"] = {"conditions": [{"reason": "Unschedulable"}]}
        return len(pods_in_the_way(Site(nodes=[node("a", cpu="4")], pods=[stuck, *running]), "shop", {"db": ["a"]}))

    assert [given_up(pod("db-0", "db", cpu=cpu), *replicas(4, "files")) for cpu in "01234"] == [0, 1, 0, 0, 0]
    assert given_up(pod("worker-0", "files", cpu="1"), *replicas(4, "files")) == 1
    assert given_up(pod("cache-0", cpu="1"), *replicas(4)) == 1
    assert given_up(pod("db-0", "db", cpu="2"), *replicas(3)) == 0  # its replacement would take the free CPU
    assert given_up(owned(pod("web-4", cpu="1")), *replicas(4)) == 0
    assert given_up(owned(pod("report-0", cpu="1"), "Job"), *replicas(4)) == 0
    members = [owned(pod(f"queue-{number}", f"q{number}", cpu="2", nodeName="a"), "StatefulSet") for number in (0, 1)]
    assert given_up(pod("db-0", "db", cpu="1"), *members) == 0


def test_a_replica_gives_way_if_its_claim_keeps_the_replacement_from_other_nodes():
    assert in_the_way(TWO, *(owned(pod(f"web-{n}", "db", cpu="2", nodeName="a")) for n in (1, 2)), cpu="2") == ["web-1"]


def test_the_pods_that_would_be_missed_least_give_way():
    def running(name, namespace="shop", ready="True"):
        each = owned(pod(name, cpu="1", nodeName="a"))
        each["metadata"]["namespace"] = namespace
        return each | {"status": {"conditions": [{"type": "Ready", "status": ready}]}}

    pods = [running("mail-1"), running("web-1", "blog"), running("web-2", "blog", "False"), running("web-3")]
    assert in_the_way(TWO, *pods, cpu="1", neighbors=["blog"]) == ["web-2"]
    assert in_the_way(TWO[:1], *pods, cpu="1", neighbors=["blog"]) == ["web-2"]
    assert in_the_way(TWO[:1], *pods, cpu="2", neighbors=["blog"]) == []
    assert in_the_way(TWO, *pods, cpu="3", neighbors=["blog"]) == ["web-2", "web-1", "mail-1"]
    assert in_the_way(TWO, *pods, cpu="1") == ["mail-1"]


def test_replicas_that_start_first_take_the_room_that_the_scheduler_gives_them():
    def why(count, *claims, db="3", **rules):
        web = [pod(f"web-{number}", *claims, cpu="1", **rules) for number in range(count)]
        return why_not_all_fit(Site(nodes=TWO), {"shop": web[:1], "blog": [pod("db-0", "db", cpu=db)]}, web)

    assert why(2) == why(2, "files") == ""
    assert "Pod db-0 cannot be scheduled" in why(4)  # they would fit one node, but the scheduler spreads them
    assert why(4, "files") == why(4)
    assert why(9, apart=["web"]) == ""  # all but two stay Pending


def test_another_replica_counts_when_a_front_end_must_make_room():
    replica = pod("db-1", "data-1", cpu="3", nodeName="a")
    assert in_the_way(TWO, replica, owned(pod("web-1", cpu="1", nodeName="a")), cpu="1") == ["web-1"]
