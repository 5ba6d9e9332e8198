"""Templates are placed, and rescheduled when they, their policies or the members change."""

import asyncio
from collections import Counter

import pytest

from cluster.api import resources
from cluster.api.resources import Resource
from cluster.machinery.objects import Object
from federation.api.refs import Ref, placement_key
from federation.api.resources import (
    CLUSTER_PROPAGATION_POLICIES,
    CLUSTERS,
    PLACEMENTS,
    PROPAGATION_POLICIES,
    SCALING_SCHEDULES,
)
from federation.controllers.placement.decide import Decision
from federation.controllers.placement.planning import Planning
from federation.host.rebalance import rebalance
from federation.placement.template_info import TemplateInfo
from tests.federations.simulated.placement import (
    Federation,
    config_map,
    config_map_ref,
    deployment,
    deployment_ref,
    federation as federation,
    namespace,
    only,
    parts,
    policy,
)
from tests.federations.simulated.settling import settle
from tests.waiting import TIMEOUT

DEFINITIONS = Resource("apiextensions.k8s.io", "v1", "customresourcedefinitions", "CustomResourceDefinition", False)
JOBS = resources.named("jobs.batch")
WIDGETS = Resource("example.com", "v1", "widgets", "Widget", True)
AUTOSCALERS = Resource("autoscaling", "v2", "horizontalpodautoscalers", "HorizontalPodAutoscaler", True)


async def test_an_object_goes_to_every_member_and_its_replicas_are_divided(federation: Federation) -> None:
    await federation.join("east")
    await federation.join("west")
    await federation.start()
    await federation.create(resources.DEPLOYMENTS, deployment("web", 5))
    await federation.create(resources.CONFIG_MAPS, config_map("settings"))
    placed = await federation.placed(deployment_ref("web"))
    assert sum(parts(placed).values()) == 5
    assert set(parts(placed)) == {"east", "west"}
    template = placed["spec"]["template"]
    assert (template["name"], template["generation"]) == ("web", 1)
    assert parts(await federation.placed(config_map_ref("settings"))) == {"east": None, "west": None}
    await federation.join("north")
    await federation.placed(config_map_ref("settings"), lambda placement: len(parts(placement)) == 3)


async def test_burst_is_planned_once_per_object(federation: Federation, monkeypatch: pytest.MonkeyPatch) -> None:
    """The watch event for the controller's own write must not trigger another plan."""
    planned: Counter[Ref] = Counter()
    decide = Planning.decide

    def counted(planning: Planning, info: TemplateInfo) -> Decision:
        planned[info.ref] += 1
        return decide(planning, info)

    monkeypatch.setattr(Planning, "decide", counted)
    await federation.join("east")
    await federation.join("west")
    await federation.start()
    await federation.create(resources.CONFIG_MAPS, *(config_map(f"b{at}") for at in range(20)))
    for at in range(20):
        await federation.placed(config_map_ref(f"b{at}"))
    await settle()
    assert planned == {config_map_ref(f"b{at}"): 1 for at in range(20)}

    # Another client's write is still reverted.
    key = placement_key(config_map_ref("b0"))
    change = {"spec": {"clusters": [{"name": "east"}]}}
    await federation.client.patch(PLACEMENTS, key.name, change, namespace=key.namespace)
    await federation.placed(config_map_ref("b0"), lambda placement: set(parts(placement)) == {"east", "west"})


async def test_change_costs_one_write_and_idle_costs_none(federation: Federation) -> None:
    for number in range(6):
        await federation.join(f"m{number}")
    await federation.start()
    await federation.create(resources.DEPLOYMENTS, deployment("web", 6))
    await federation.placed(deployment_ref("web"))
    await settle()
    before = await federation.version()
    await federation.client.patch(resources.DEPLOYMENTS, "web", {"spec": {"replicas": 12}}, namespace="default")
    await federation.placed(deployment_ref("web"), lambda placement: sum(parts(placement).values()) == 12)
    await settle()
    assert await federation.version() == before + 2
    await federation.stop()
    await federation.start()
    await settle()
    assert await federation.version() == before + 2


async def test_creating_and_deleting_a_policy_moves_the_object(federation: Federation) -> None:
    await federation.join("east")
    await federation.join("west")
    await federation.start()
    await federation.create(resources.CONFIG_MAPS, config_map("settings"))
    ref = config_map_ref("settings")
    await federation.placed(ref, lambda placement: set(parts(placement)) == {"east", "west"})
    await federation.create(PROPAGATION_POLICIES, policy("east", "ConfigMap", "v1", only("east")))
    placed = await federation.placed(ref, lambda placement: set(parts(placement)) == {"east"})
    assert parts(placed, "tombstones") == {"west": "NotSelected"}
    assert placed["spec"]["passedOver"] == [{"cluster": "west", "why": "not among the clusters the policy names"}]
    uid = placed["spec"]["template"]["uid"]
    await federation.report(ref, {"west": {"state": "Gone", "uid": uid}})
    await federation.placed(ref, lambda placement: not parts(placement, "tombstones"))
    others = {"resourceSelectors": [{"apiVersion": "v1", "kind": "ConfigMap", "name": "others"}]}
    await federation.client.patch(PROPAGATION_POLICIES, "east", {"spec": others}, namespace="default")
    await federation.placed(ref, lambda placement: set(parts(placement)) == {"east", "west"})
    again = {"resourceSelectors": [{"apiVersion": "v1", "kind": "ConfigMap"}], "placement": only("west")}
    await federation.client.patch(PROPAGATION_POLICIES, "east", {"spec": again}, namespace="default")
    await federation.placed(ref, lambda placement: set(parts(placement)) == {"west"})
    await federation.client.delete(PROPAGATION_POLICIES, "east", namespace="default")
    await federation.placed(ref, lambda placement: set(parts(placement)) == {"east", "west"})


async def test_tombstones_remain_until_members_confirm_deletion(federation: Federation) -> None:
    await federation.join("east")
    await federation.join("west")
    await federation.start()
    await federation.create(resources.CONFIG_MAPS, config_map("settings"))
    ref = config_map_ref("settings")
    uid = (await federation.placed(ref))["spec"]["template"]["uid"]
    await federation.client.delete(resources.CONFIG_MAPS, "settings", namespace="default")
    placed = await federation.placed(ref, lambda placement: not parts(placement))
    assert parts(placed, "tombstones") == {"east": "Deleted", "west": "Deleted"}
    await federation.report(ref, {"west": {"state": "Gone", "uid": uid}})
    await federation.placed(ref, lambda placement: set(parts(placement, "tombstones")) == {"east"})
    await federation.client.delete(CLUSTERS, "east")
    await federation.gone(ref)


async def test_namespace_follows_its_objects_and_is_deleted_with_them(federation: Federation) -> None:
    await federation.join("east")
    await federation.join("west")
    await federation.start()
    restrict = policy("east", "Namespace", "v1", only("east")) | {"kind": "ClusterPropagationPolicy"}
    del restrict["metadata"]["namespace"]
    await federation.create(CLUSTER_PROPAGATION_POLICIES, restrict)
    await federation.create(resources.NAMESPACES, namespace("shop"))
    shop, ref = Ref("", "Namespace", "", "shop"), config_map_ref("settings", "shop")
    await federation.placed(shop, lambda placement: set(parts(placement)) == {"east"})
    await federation.create(resources.CONFIG_MAPS, config_map("settings", "shop"))
    placed = await federation.placed(shop, lambda placement: set(parts(placement)) == {"east", "west"})
    assert placed["spec"]["clusters"][1]["why"] == "it contains objects placed there"

    await federation.set_status("west", phase="Unreachable")
    await federation.client.delete(resources.NAMESPACES, "shop")
    uid = (await federation.placed(ref, lambda placement: not parts(placement)))["spec"]["template"]["uid"]
    await federation.report(ref, {"east": {"state": "Gone", "uid": uid}})
    await federation.gone(ref)
    moved = await federation.outliving(ref)
    assert moved is not None
    assert parts(moved, "tombstones") == {"west": "Deleted"}
    placed = await federation.placed(shop, lambda placement: not parts(placement))
    assert parts(placed, "tombstones") == {"east": "Deleted", "west": "Deleted"}

    await federation.create(resources.NAMESPACES, namespace("shop"))
    await federation.create(resources.CONFIG_MAPS, config_map("settings", "shop"))
    placed = await federation.placed(ref)
    assert parts(placed, "tombstones") == {"west": "Deleted"}
    assert placed["spec"]["tombstones"][0]["uid"] == uid != placed["spec"]["template"]["uid"]
    await settle()
    assert await federation.outliving(ref) is None


async def test_dependencies_follow_their_workload(federation: Federation) -> None:
    await federation.join("east")
    await federation.join("west")
    await federation.start()
    nowhere = policy("nowhere", "ConfigMap", "v1", only("north"))
    await federation.create(PROPAGATION_POLICIES, nowhere, policy("west", "Deployment", "apps/v1", only("west")))
    await federation.create(resources.CONFIG_MAPS, config_map("settings"))
    ref = config_map_ref("settings")
    placed = await federation.placed(ref)
    assert parts(placed) == {}
    volume = {"name": "v", "configMap": {"name": "settings"}}
    await federation.create(resources.DEPLOYMENTS, deployment("web", volumes=[volume]))
    placed = await federation.placed(ref, lambda placement: parts(placement) == {"west": None})
    assert placed["spec"]["clusters"][0]["why"] == "Deployment web references it"
    await federation.client.delete(resources.DEPLOYMENTS, "web", namespace="default")
    uid = (await federation.placed(deployment_ref("web"), lambda placement: not parts(placement)))["spec"]["template"][
        "uid"
    ]
    assert parts(await federation.placed(ref)) == {"west": None}
    await federation.report(deployment_ref("web"), {"west": {"state": "Gone", "uid": uid}})
    placed = await federation.placed(ref, lambda placement: not parts(placement))
    assert parts(placed, "tombstones") == {"west": "NotSelected"}


async def test_shared_dependency_uses_the_stronger_of_two_policies(federation: Federation) -> None:
    await federation.join("east")
    await federation.join("west")
    await federation.start()
    nowhere = policy("nowhere", "Secret", "v1", only("north"))
    rude = policy("b", "Deployment", "apps/v1", only("west"), select={"name": "b"}, conflictResolution="Overwrite")
    modest = policy("a", "Deployment", "apps/v1", only("east"), select={"name": "a"}, priority=1)
    await federation.create(PROPAGATION_POLICIES, nowhere, rude, modest)
    head = {"name": "key", "namespace": "default"}
    await federation.create(resources.SECRETS, {"apiVersion": "v1", "kind": "Secret", "metadata": head})
    volume = {"name": "v", "secret": {"secretName": "key"}}
    await federation.create(resources.DEPLOYMENTS, *(deployment(name, volumes=[volume]) for name in "ab"))
    ref = Ref("", "Secret", "default", "key")
    placed = await federation.placed(ref, lambda placement: set(parts(placement)) == {"east", "west"})
    assert placed["spec"]["policy"] == "default/nowhere"
    await federation.client.delete(PROPAGATION_POLICIES, "nowhere", namespace="default")
    await federation.placed(ref, lambda placement: "policy" not in placement["spec"])
    assert "conflictResolution" not in (await federation.placed(ref))["spec"]  # the stronger policy has Abort
    higher = {"spec": {"priority": 2}}
    await federation.client.patch(PROPAGATION_POLICIES, "b", higher, namespace="default")
    await federation.placed(ref, lambda placement: placement["spec"].get("conflictResolution") == "Overwrite")

    await federation.create(PROPAGATION_POLICIES, nowhere)
    await federation.placed(ref, lambda placement: placement["spec"].get("policy") == "default/nowhere")
    alone = {"spec": {"propagateDependencies": False}}
    await federation.client.patch(PROPAGATION_POLICIES, "a", alone, namespace="default")
    await federation.placed(ref, lambda placement: set(parts(placement)) == {"west"})


async def test_autoscaler_takes_over_the_replica_count(federation: Federation) -> None:
    await federation.join("east")
    await federation.join("west")
    await federation.start()
    await federation.create(resources.DEPLOYMENTS, deployment("web", 3))
    await federation.placed(deployment_ref("web"), lambda placement: sum(parts(placement).values()) == 3)
    autoscaler = {
        "apiVersion": "autoscaling/v2",
        "kind": "HorizontalPodAutoscaler",
        "metadata": {"name": "web", "namespace": "default"},
        "spec": {"maxReplicas": 9, "scaleTargetRef": {"apiVersion": "apps/v1", "kind": "Deployment", "name": "web"}},
    }
    await federation.create(AUTOSCALERS, autoscaler)
    await federation.placed(deployment_ref("web"), lambda placement: parts(placement) == {"east": None, "west": None})
    await federation.client.delete(AUTOSCALERS, "web", namespace="default")
    await federation.placed(deployment_ref("web"), lambda placement: sum(filter(None, parts(placement).values())) == 3)


async def test_quota_is_divided_by_policy_and_autoscaler_by_default(federation: Federation) -> None:
    await federation.join("east")
    await federation.join("west")
    await federation.start()
    quotas = resources.named("resourcequotas")
    head = {"apiVersion": "v1", "kind": "ResourceQuota", "metadata": {"name": "q", "namespace": "default"}}
    await federation.create(quotas, {**head, "spec": {"hard": {"requests.cpu": "3", "pods": "10"}}})
    ref = Ref("", "ResourceQuota", "default", "q")
    await federation.placed(
        ref, lambda placement: len(parts(placement)) == 2 and "hard" in placement["spec"]["clusters"][0]
    )
    each = {"metadata": {"annotations": {"federation.hanse.io/quota-scope": "Cluster"}}}
    await federation.client.patch(quotas, "q", each, namespace="default")
    await federation.placed(ref, lambda placement: "hard" not in placement["spec"]["clusters"][0])
    weights = [{"clusters": {"clusterNames": [name]}, "weight": weight} for name, weight in (("east", 2), ("west", 1))]
    by_weight = {"replicaScheduling": {"weights": weights}}
    await federation.create(PROPAGATION_POLICIES, policy("q", "ResourceQuota", "v1", by_weight))
    placed = await federation.placed(ref, lambda placement: "hard" in placement["spec"]["clusters"][0])
    east, west = (one["hard"] for one in placed["spec"]["clusters"])
    assert (east["requests.cpu"], west["requests.cpu"]) == ("2", "1")
    assert int(east["pods"]) + int(west["pods"]) == 10
    await federation.client.patch(quotas, "q", {"spec": {"hard": {"requests.cpu": "6"}}}, namespace="default")
    await federation.placed(ref, lambda placement: placement["spec"]["clusters"][1]["hard"]["requests.cpu"] == "2")


async def test_finished_job_is_deleted_after_its_ttl_and_not_rerun(federation: Federation) -> None:
    await federation.join("east")
    await federation.join("west")
    await federation.start()
    pod = {"restartPolicy": "Never", "containers": [{"name": "c", "image": "img"}]}
    job = {
        "apiVersion": "batch/v1",
        "kind": "Job",
        "metadata": {"name": "once", "namespace": "default"},
        "spec": {"parallelism": 2, "completions": 2, "ttlSecondsAfterFinished": 1, "template": {"spec": pod}},
    }
    await federation.create(JOBS, job)
    ref = Ref("batch", "Job", "default", "once")
    placed = await federation.placed(ref, lambda placement: parts(placement) == {"east": 1, "west": 1})
    done = [
        {"type": kind, "status": "True", "lastTransitionTime": "2026-01-01T00:00:00Z"}
        for kind in ("SuccessCriteriaMet", "Complete")
    ]
    times = dict.fromkeys(("startTime", "completionTime"), "2026-01-01T00:00:00Z")
    entry = {"state": "Applied", "uid": placed["spec"]["template"]["uid"], "generation": 1, "observed": 1}
    entry["status"] = {"succeeded": 1, "conditions": done, **times}
    await federation.report(ref, {"east": entry})
    await settle()
    assert await federation.client.get(JOBS, "once", namespace="default")  # west is not done
    await federation.report(ref, {"west": entry})
    gone = await federation.placed(ref, lambda placement: not parts(placement))
    assert parts(gone, "tombstones") == {"east": "Deleted", "west": "Deleted"}


async def test_custom_resources_follow_their_definition_before_members_serve_them(federation: Federation) -> None:
    await federation.join("east")
    await federation.start()
    schema = {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": True}}
    names = {"plural": "widgets", "singular": "widget", "kind": "Widget", "listKind": "WidgetList"}
    version = {"name": "v1", "served": True, "storage": True, "schema": schema}
    definition = {
        "apiVersion": "apiextensions.k8s.io/v1",
        "kind": "CustomResourceDefinition",
        "metadata": {"name": "widgets.example.com"},
        "spec": {"group": "example.com", "scope": "Namespaced", "names": names, "versions": [version]},
    }
    await federation.create(DEFINITIONS, definition)
    widget = {"apiVersion": "example.com/v1", "kind": "Widget", "metadata": {"name": "one", "namespace": "default"}}
    await settle()
    await federation.create(WIDGETS, widget)
    ref = Ref("example.com", "Widget", "default", "one")
    await federation.placed(ref, lambda placement: parts(placement) == {"east": None})
    await federation.client.delete(DEFINITIONS, "widgets.example.com")
    placed = await federation.placed(ref, lambda placement: bool(parts(placement, "tombstones")))
    assert parts(placed, "tombstones") == {"east": "Deleted"}


async def test_local_label_withdraws_an_object_or_a_namespace_with_its_contents(
    federation: Federation,
) -> None:
    await federation.join("east")
    await federation.start()
    await federation.create(resources.NAMESPACES, namespace("shop"))
    await federation.create(resources.CONFIG_MAPS, config_map("settings", "shop"))
    await federation.placed(config_map_ref("settings", "shop"))
    local = {"metadata": {"labels": {"federation.hanse.io/local": "true"}}}
    await federation.client.patch(resources.NAMESPACES, "shop", local)
    for ref in (config_map_ref("settings", "shop"), Ref("", "Namespace", "", "shop")):
        placed = await federation.placed(ref, lambda placement: not parts(placement))
        assert parts(placed, "tombstones") == {"east": "NotSelected"}
    back = {"metadata": {"labels": {"federation.hanse.io/local": None}}}
    await federation.client.patch(resources.NAMESPACES, "shop", back)
    for ref in (config_map_ref("settings", "shop"), Ref("", "Namespace", "", "shop")):
        placed = await federation.placed(ref, lambda placement: parts(placement) == {"east": None})
        assert not parts(placed, "tombstones")


async def test_external_changes_to_a_placement_are_reverted(federation: Federation) -> None:
    await federation.join("east")
    await federation.start()
    await federation.create(resources.CONFIG_MAPS, config_map("settings"))
    ref = config_map_ref("settings")
    name = (await federation.placed(ref))["metadata"]["name"]
    await federation.client.patch(PLACEMENTS, name, {"spec": {"clusters": [], "policy": "x"}}, namespace="default")
    await federation.placed(
        ref, lambda placement: parts(placement) == {"east": None} and "policy" not in placement["spec"]
    )
    await federation.client.delete(PLACEMENTS, name, namespace="default")
    await federation.placed(ref, lambda placement: parts(placement) == {"east": None})


@pytest.mark.timeout(300)  # thousands of CPU-bound requests
async def test_burst_does_not_overcommit_a_member(federation: Federation) -> None:
    for name in ("east", "west"):
        await federation.join(name)
        room = {"allocatable": {"cpu": "1000", "memory": "1Ti"}, "requested": {}, "pods": 300}
        await federation.set_status(name, resources=room)
    by_room = {"replicaScheduling": {"preference": "Capacity"}}
    await federation.create(PROPAGATION_POLICIES, policy("room", "Deployment", "apps/v1", by_room))
    limit = asyncio.Semaphore(16)

    async def create(number: int) -> None:
        async with limit:
            await federation.create(resources.DEPLOYMENTS, deployment(f"w{number}", 2))

    await asyncio.gather(*map(create, range(500)))
    await federation.start()
    await settle()
    placements = (await federation.client.list(PLACEMENTS))["items"]
    taken = [parts(one) for one in placements]
    assert len(taken) == 500
    for name in ("east", "west"):
        assert sum(one.get(name, 0) for one in taken) == 300
    assert sum(one["spec"].get("unplaced", 0) for one in placements) == 400


async def test_new_capacity_goes_to_the_highest_priority_workload(federation: Federation) -> None:
    await federation.join("east")
    full = {"allocatable": {}, "requested": {}, "pods": 0}
    await federation.set_status("east", resources=full)
    await federation.start()
    classes = resources.named("priorityclasses.scheduling.k8s.io")
    for name, value in (("low", 1), ("high", 100)):
        head = {"apiVersion": classes.api_version, "kind": classes.kind, "metadata": {"name": name}}
        await federation.create(classes, {**head, "value": value})
    by_room = {"replicaScheduling": {"preference": "Capacity"}}
    await federation.create(PROPAGATION_POLICIES, policy("room", "Deployment", "apps/v1", by_room))
    names = {"a": "low", "b": "high", "c": "low"}
    for name, its_class in names.items():
        await federation.create(resources.DEPLOYMENTS, deployment(name, 2, priorityClassName=its_class))
        await federation.placed(deployment_ref(name), lambda placement: placement["spec"].get("unplaced") == 2)
    await federation.set_status("east", resources={**full, "pods": 2})
    await federation.placed(deployment_ref("b"), lambda placement: parts(placement) == {"east": 2})
    await settle()
    for name in ("a", "c"):
        assert parts(await federation.placed(deployment_ref(name))) == {}


async def test_workload_affinity_and_anti_affinity(federation: Federation) -> None:
    for name in ("east", "west"):
        await federation.join(name)
    await federation.start()

    def grouped(name: str, **labels: str) -> Object:
        made = deployment(name, 1)
        return {**made, "metadata": {**made["metadata"], "labels": labels}}

    one: Object = {"spreadConstraints": [{"spreadByField": "cluster", "maxGroups": 1}]}
    apart = {**one, "workloadAffinity": {"antiAffinity": {"groupByLabelKey": "quorum"}}}
    together = {**one, "workloadAffinity": {"affinity": {"groupByLabelKey": "pair"}}}
    for name, placement in (("quorum", apart), ("pair", together)):
        select = {"labelSelector": {"matchExpressions": [{"key": name, "operator": "Exists"}]}}
        made = policy(name, "Deployment", "apps/v1", placement, select=select)
        await federation.create(PROPAGATION_POLICIES, made)
    await federation.create(resources.DEPLOYMENTS, *(grouped(f"pair-{n}", pair="one") for n in range(6)))
    found = [parts(await federation.placed(deployment_ref(f"pair-{n}"))) for n in range(6)]
    assert len({next(iter(one)) for one in found}) == 1

    await federation.create(resources.DEPLOYMENTS, *(grouped(f"q-{n}", quorum="one") for n in range(3)))
    await settle()
    homes = {n: parts(await federation.placed(deployment_ref(f"q-{n}"))) for n in range(3)}
    assert sorted(name for one in homes.values() for name in one) == ["east", "west"]
    [waiting] = [n for n, home in homes.items() if not home]
    placed = await federation.placed(deployment_ref(f"q-{waiting}"))
    assert {one["why"] for one in placed["spec"]["passedOver"]} == {"a workload of its group is there"}
    freed = next(n for n, home in homes.items() if home)
    await federation.client.delete(resources.DEPLOYMENTS, f"q-{freed}", namespace="default")
    await federation.placed(
        deployment_ref(f"q-{waiting}"), lambda placement: parts(placement).keys() == homes[freed].keys()
    )


async def test_cluster_policies_place_cluster_scoped_and_namespaced_objects(federation: Federation) -> None:
    await federation.join("east")
    await federation.join("west")
    await federation.start()
    roles = resources.named("clusterroles.rbac.authorization.k8s.io")
    head = {"apiVersion": roles.api_version, "kind": roles.kind, "metadata": {"name": "looks"}}
    await federation.create(roles, {**head, "rules": []})
    await federation.create(resources.CONFIG_MAPS, config_map("settings"))
    looks = Ref("rbac.authorization.k8s.io", "ClusterRole", "", "looks")
    for ref, kind, version in (
        (looks, "ClusterRole", roles.api_version),
        (config_map_ref("settings"), "ConfigMap", "v1"),
    ):
        await federation.placed(ref, lambda placement: set(parts(placement)) == {"east", "west"})
        wide = policy(kind.lower(), kind, version, only("west"))
        del wide["metadata"]["namespace"]
        await federation.create(CLUSTER_PROPAGATION_POLICIES, {**wide, "kind": "ClusterPropagationPolicy"})
        await federation.placed(ref, lambda placement: set(parts(placement)) == {"west"})
    await federation.create(PROPAGATION_POLICIES, policy("own", "ConfigMap", "v1", only("east")))
    await federation.placed(config_map_ref("settings"), lambda placement: set(parts(placement)) == {"east"})


async def test_scaling_schedules_scale_workloads_and_autoscalers(federation: Federation) -> None:
    await federation.join("east")
    await federation.join("west")
    await federation.start()
    await federation.create(resources.DEPLOYMENTS, deployment("web", 2), deployment("still", 2))
    for name, more in (("web", {}), ("still", {"suspend": True}), ("absent", {})):
        schedule = {
            "apiVersion": SCALING_SCHEDULES.api_version,
            "kind": "ScalingSchedule",
            "metadata": {"name": name, "namespace": "default"},
            "spec": {
                "scaleTargetRef": {"apiVersion": "apps/v1", "kind": "Deployment", "name": name},
                "rules": [{"name": "up", "schedule": "@every 5s", "replicas": 6, **more}],
            },
        }
        await federation.create(SCALING_SCHEDULES, schedule)
    placed = await federation.placed(deployment_ref("web"), lambda placement: sum(parts(placement).values()) == 6)
    assert parts(placed) == {"east": 3, "west": 3}
    await settle()
    absent = (await federation.client.get(SCALING_SCHEDULES, "absent", namespace="default"))["status"]
    assert absent["failure"] == "rule up: Deployment.apps default/absent not found"
    assert sum(parts(await federation.placed(deployment_ref("still"))).values()) == 2


async def test_non_preempting_policy_does_not_take_over_placed_objects(federation: Federation) -> None:
    for name in ("east", "west", "north"):
        await federation.join(name)
    await federation.start()
    ref = config_map_ref("settings")
    await federation.create(PROPAGATION_POLICIES, policy("first", "ConfigMap", "v1", only("east")))
    await federation.create(resources.CONFIG_MAPS, config_map("settings"))
    await federation.placed(ref, lambda placement: set(parts(placement)) == {"east"})
    modest = policy("modest", "ConfigMap", "v1", only("west"), priority=9, preemption="Never")
    await federation.create(PROPAGATION_POLICIES, modest)
    await federation.create(resources.CONFIG_MAPS, config_map("newcomer"))
    await federation.placed(config_map_ref("newcomer"), lambda placement: set(parts(placement)) == {"west"})
    await settle()
    assert set(parts(await federation.placed(ref))) == {"east"}
    await federation.create(PROPAGATION_POLICIES, policy("rude", "ConfigMap", "v1", only("north"), priority=10))
    await federation.placed(ref, lambda placement: set(parts(placement)) == {"north"})
    await federation.client.delete(PROPAGATION_POLICIES, "rude", namespace="default")
    await federation.placed(ref, lambda placement: set(parts(placement)) == {"west"})


async def test_a_lazy_policy_waits_for_the_object_to_change(federation: Federation) -> None:
    for name in ("east", "west", "north"):
        await federation.join(name)
    await federation.start()
    ref, resource = config_map_ref("settings"), PROPAGATION_POLICIES
    await federation.create(resources.CONFIG_MAPS, config_map("settings"))
    await federation.placed(ref, lambda placement: len(parts(placement)) == 3)
    await federation.create(resource, policy("lazy", "ConfigMap", "v1", only("east"), activation="Lazy"))
    await federation.create(resources.CONFIG_MAPS, config_map("newcomer"))
    await federation.placed(config_map_ref("newcomer"), lambda placement: set(parts(placement)) == {"east"})
    assert len(parts(await federation.placed(ref))) == 3
    touched = {"metadata": {"labels": {"touched": "once"}}}
    await federation.client.patch(resources.CONFIG_MAPS, "settings", touched, namespace="default")
    await federation.placed(ref, lambda placement: set(parts(placement)) == {"east"})

    await federation.client.patch(resource, "lazy", {"spec": {"placement": only("west")}}, namespace="default")
    await settle()
    await federation.stop()
    await federation.start()
    await settle()
    assert set(parts(await federation.placed(ref))) == {"east"}
    touched = {"metadata": {"labels": {"touched": "twice"}}}
    await federation.client.patch(resources.CONFIG_MAPS, "settings", touched, namespace="default")
    await federation.placed(ref, lambda placement: set(parts(placement)) == {"west"})
    await federation.client.delete(resource, "lazy", namespace="default")
    await federation.placed(ref, lambda placement: len(parts(placement)) == 3)


async def test_rebalance_annotation_reschedules_once(federation: Federation) -> None:
    await federation.join("east")
    await federation.start()
    ref = deployment_ref("web")
    await federation.create(resources.DEPLOYMENTS, deployment("web", 4))
    await federation.placed(ref, lambda placement: parts(placement) == {"east": 4})
    await federation.join("west")
    await federation.placed(
        ref, lambda placement: any(one["cluster"] == "west" for one in placement["spec"].get("passedOver") or ())
    )
    [done] = await rebalance(federation.client, [(resources.DEPLOYMENTS, "web")], "default", TIMEOUT)
    assert (done.before, done.after) == ("east (4)", "east (2), west (2)")
    await federation.patch_cluster("west", {"spec": {"unschedulable": True}})
    await federation.client.patch(resources.DEPLOYMENTS, "web", {"spec": {"replicas": 6}}, namespace="default")
    await federation.placed(ref, lambda placement: parts(placement) == {"east": 4, "west": 2})
    await federation.patch_cluster("west", {"spec": {"unschedulable": False}})
    await settle()
    assert parts(await federation.placed(ref)) == {"east": 4, "west": 2}
