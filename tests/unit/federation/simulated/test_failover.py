"""Members fail, recover and leave, and the placement controller restarts between any two steps."""

import asyncio
import datetime as dt
from typing import Any

import pytest

from cluster import clock
from cluster.api import resources
from cluster.machinery.objects import Object
from cluster.machinery.timestamps import format_time
from federation.api.refs import Ref
from federation.api.resources import CLUSTER_REMEDIES, CLUSTERS, PROPAGATION_POLICIES
from federation.placement.assignments import cluster_assignment
from tests.federations.simulated.placement import (
    Federation,
    config_map,
    config_map_ref,
    deployment,
    deployment_ref,
    federation as federation,
    only,
    parts,
    policy,
)
from tests.federations.simulated.settling import settle

WEB = deployment_ref("web")
SETTINGS = config_map_ref("settings")


def ago(seconds: float) -> str:
    return format_time(clock.utc_now() - dt.timedelta(seconds=seconds))


def runs(replicas: int) -> dict[str, Any]:
    return {"state": "Applied", "status": {"replicas": replicas, "readyReplicas": replicas}}


async def test_member_recovery_during_a_placement_write_is_not_missed(
    federation: Federation, monkeypatch: pytest.MonkeyPatch
) -> None:
    await federation.join("east")
    await federation.join("west", phase="Suspect")
    await federation.start()
    placer = federation.placer
    assert placer is not None
    write = placer.store.write

    async def meanwhile(*arguments: Any) -> Object:
        await federation.set_status("west", phase="Ready")
        while placer.fleet.members["west"].phase != "Ready":  # noqa: ASYNC110 - there is no event to wait for
            await asyncio.sleep(0.01)
        return await write(*arguments)

    monkeypatch.setattr(placer.store, "write", meanwhile)
    await federation.create(resources.CONFIG_MAPS, config_map("settings"))
    await federation.placed(SETTINGS, lambda placement: set(parts(placement)) == {"east", "west"})


async def test_replicas_fail_over_and_fail_back(federation: Federation) -> None:
    await federation.join("east")
    await federation.join("west")
    await federation.start()
    await federation.create(resources.DEPLOYMENTS, deployment("web", 4))
    placed = await federation.placed(WEB)
    assert parts(placed) == {"east": 2, "west": 2}
    await federation.report(WEB, {"east": runs(2), "west": runs(2)})

    federation.isolated = True
    await federation.lose("west", since=ago(3600))
    await settle()
    assert parts(await federation.placed(WEB)) == {"east": 2, "west": 2}
    federation.isolated = False
    placed = await federation.placed(WEB, lambda placement: parts(placement) == {"east": 4})
    assert parts(placed, "evicting") == {"west": 2}
    assert placed["spec"]["displaced"] == [{"cluster": "west", "replicas": 2}]
    await federation.report(WEB, {"east": runs(4)})
    placed = await federation.placed(WEB, lambda placement: not parts(placement, "evicting"))
    assert parts(placed, "tombstones") == {"west": "Evicted"}

    await federation.set_status("west", phase="Ready", conditions=[])
    placed = await federation.placed(WEB, lambda placement: parts(placement) == {"east": 2, "west": 2})
    assert not parts(placed, "tombstones")


async def test_no_eviction_before_the_toleration_expires(federation: Federation) -> None:
    await federation.join("east")
    await federation.join("west")
    await federation.start()
    tolerant = policy("tolerant", "Deployment", "apps/v1", {}, failover={"tolerationSeconds": 20})
    await federation.create(PROPAGATION_POLICIES, tolerant)
    await federation.create(resources.DEPLOYMENTS, deployment("web", 4))
    await federation.placed(WEB, lambda placement: placement["spec"].get("policy") == "default/tolerant")
    await settle()
    before = await federation.version()
    await federation.lose("west", since=ago(0))
    await asyncio.sleep(15)
    await settle()
    assert await federation.version() == before + 1
    await asyncio.sleep(5)
    await settle()
    assert parts(await federation.placed(WEB)) == {"east": 4}


async def test_object_without_replicas_stays_on_a_lost_member(federation: Federation) -> None:
    await federation.join("east")
    await federation.join("west")
    await federation.start()
    await federation.create(resources.CONFIG_MAPS, config_map("settings"))
    await federation.placed(SETTINGS)
    await settle()
    before = await federation.version()
    await federation.lose("west", since=ago(3600))
    await settle()
    assert await federation.version() == before + 1


async def test_leaving_member_is_removed_from_every_placement(federation: Federation) -> None:
    await federation.join("east")
    await federation.join("west")
    await federation.start()
    await federation.create(resources.DEPLOYMENTS, deployment("web", 4))
    await federation.create(resources.CONFIG_MAPS, config_map("settings"), config_map("old"))
    for ref in (WEB, SETTINGS, config_map_ref("old")):
        await federation.placed(ref)
    await federation.set_status("west", phase="Leaving")
    placed = await federation.placed(WEB, lambda placement: parts(placement) == {"east": 4})
    assert parts(placed, "evicting") == {"west": 2}
    await federation.client.delete(resources.CONFIG_MAPS, "old", namespace="default")
    await federation.placed(
        config_map_ref("old"), lambda placement: set(parts(placement, "tombstones")) == {"east", "west"}
    )
    await federation.client.delete(CLUSTERS, "west")
    for ref in (WEB, SETTINGS, config_map_ref("old")):
        placed = await federation.placed(ref, lambda placement: "west" not in str(placement["spec"]))


async def test_deletion_and_recreation_while_the_controller_is_down(federation: Federation) -> None:
    await federation.join("east")
    await federation.start()
    await federation.create(resources.CONFIG_MAPS, config_map("settings"), config_map("recreated"))
    uid = (await federation.placed(config_map_ref("recreated")))["spec"]["template"]["uid"]
    await federation.placed(SETTINGS)
    await settle()
    await federation.stop()

    for name in ("settings", "recreated"):
        await federation.client.delete(resources.CONFIG_MAPS, name, namespace="default")
    await federation.create(resources.CONFIG_MAPS, config_map("recreated"))
    await federation.start()
    placed = await federation.placed(SETTINGS, lambda placement: not parts(placement))
    assert parts(placed, "tombstones") == {"east": "Missing"}
    recreated = await federation.placed(
        config_map_ref("recreated"), lambda placement: placement["spec"]["template"]["uid"] != uid
    )
    assert [(one["cluster"], one["uid"]) for one in recreated["spec"]["tombstones"]] == [("east", uid)]
    assert parts(recreated) == {"east": None}

    await federation.stop()  # members delete the copies while the controller is down
    await federation.report(config_map_ref("recreated"), {"east": {"state": "Gone", "uid": uid}})
    await federation.report(SETTINGS, {"east": {"state": "Gone", "uid": placed["spec"]["template"]["uid"]}})
    await federation.start()
    await federation.gone(SETTINGS)
    await federation.placed(config_map_ref("recreated"), lambda placement: not parts(placement, "tombstones"))


async def test_deletion_policy_is_remembered_after_the_policy_is_deleted(federation: Federation) -> None:
    await federation.join("east")
    await federation.join("west")
    await federation.start()
    for name, deletion in (("kept", "Keep"), ("cleared", "Delete")):
        select = {"name": name}
        first = policy(name, "ConfigMap", "v1", only("east"), select=select, priority=2, deletionPolicy=deletion)
        second = policy(f"{name}-next", "ConfigMap", "v1", only("west"), select=select)
        await federation.create(PROPAGATION_POLICIES, first, second)
        await federation.create(resources.CONFIG_MAPS, config_map(name))
        ref = config_map_ref(name)
        await federation.placed(ref, lambda placement: parts(placement) == {"east": None})
        await federation.client.delete(PROPAGATION_POLICIES, name, namespace="default")
        placed = await federation.placed(ref, lambda placement: parts(placement) == {"west": None})
        [tombstone] = placed["spec"]["tombstones"]
        assert tombstone["propagation"] == ("Orphan" if deletion == "Keep" else "Background")


async def test_orphan_and_foreground_deletion(federation: Federation) -> None:
    await federation.join("east")
    await federation.join("west")
    await federation.start()
    await federation.create(resources.CONFIG_MAPS, config_map("orphaned"), config_map("settings"))
    orphaned = config_map_ref("orphaned")
    await federation.placed(orphaned)
    uid = (await federation.placed(SETTINGS))["spec"]["template"]["uid"]
    for name, propagation in (("orphaned", "Orphan"), ("settings", "Foreground")):
        await federation.client.delete(
            resources.CONFIG_MAPS, name, namespace="default", options={"propagationPolicy": propagation}
        )
    placed = await federation.placed(orphaned, lambda placement: not parts(placement))
    assert {one["propagation"] for one in placed["spec"]["tombstones"]} == {"Orphan"}
    placed = await federation.placed(SETTINGS, lambda placement: not parts(placement))
    assert {one["propagation"] for one in placed["spec"]["tombstones"]} == {"Foreground"}
    await settle()
    names = [one["metadata"]["name"] for one in (await federation.client.list(resources.CONFIG_MAPS))["items"]]
    assert names == ["settings"]
    await federation.set_status("west", phase="Unreachable")
    await federation.report(SETTINGS, {"east": {"state": "Gone", "uid": uid}})
    await settle()
    assert not (await federation.client.list(resources.CONFIG_MAPS))["items"]
    placed = await federation.placed(SETTINGS)
    assert parts(placed, "tombstones") == {"west": "Deleted"}


async def test_unschedulable_replicas_move_and_do_not_bounce_back(federation: Federation) -> None:
    await federation.join("east")
    await federation.join("west")
    await federation.start()
    rebalanced = {"replicaScheduling": {"rebalance": True}}
    await federation.create(PROPAGATION_POLICIES, policy("even", "Deployment", "apps/v1", rebalanced))
    await federation.create(resources.DEPLOYMENTS, deployment("web", 6))
    await federation.placed(WEB, lambda placement: parts(placement) == {"east": 3, "west": 3})
    short = {"group": "apps", "kind": "Deployment", "namespace": "default", "name": "web", "replicas": 1}
    await federation.set_status("west", shortages=[short])
    await federation.placed(WEB, lambda placement: parts(placement) == {"east": 5, "west": 1})
    await federation.set_status("west", shortages=[])
    await federation.client.patch(resources.DEPLOYMENTS, "web", {"spec": {"replicas": 7}}, namespace="default")
    await federation.placed(WEB, lambda placement: parts(placement) == {"east": 6, "west": 1})


async def test_member_labels_and_taints_move_existing_objects(federation: Federation) -> None:
    await federation.join("east", tier="gold")
    await federation.join("west", tier="gold")
    await federation.start()
    gold: Object = {"clusterAffinity": {"labelSelector": {"matchLabels": {"tier": "gold"}}}}
    gold["replicaScheduling"] = {"rebalance": True}
    await federation.create(PROPAGATION_POLICIES, policy("gold", "Deployment", "apps/v1", gold))
    await federation.create(resources.DEPLOYMENTS, deployment("web", 4))
    await federation.placed(WEB, lambda placement: parts(placement) == {"east": 2, "west": 2})
    await federation.client.patch(CLUSTERS, "west", {"metadata": {"labels": {"tier": "lead"}}})
    placed = await federation.placed(WEB, lambda placement: parts(placement) == {"east": 4})
    assert placed["spec"]["evicting"][0]["reason"] == "NotSelected"
    await federation.client.patch(CLUSTERS, "west", {"metadata": {"labels": {"tier": "gold"}}})
    await federation.placed(WEB, lambda placement: not parts(placement, "evicting"))
    taint = {"key": "maintenance", "effect": "NoExecute"}
    await federation.client.patch(CLUSTERS, "east", {"spec": {"taints": [taint]}})
    placed = await federation.placed(WEB, lambda placement: parts(placement) == {"west": 4})
    assert placed["spec"]["evicting"][0]["reason"] == "ClusterTainted"
    await federation.report(WEB, {"west": runs(4)})
    placed = await federation.placed(WEB, lambda placement: not parts(placement, "evicting"))
    assert parts(placed, "tombstones") == {"east": "Evicted"}


async def test_cluster_remedy_taints_by_condition_except_during_isolation(federation: Federation) -> None:
    await federation.join("east", tier="gold")
    await federation.join("west")
    await federation.start()
    remedy = {
        "apiVersion": CLUSTER_REMEDIES.api_version,
        "kind": "ClusterRemedy",
        "metadata": {"name": "names"},
        "spec": {
            "clusterAffinity": {"labelSelector": {"matchLabels": {"tier": "gold"}}},
            "when": [{"condition": "NamesResolve", "status": "False"}],
            "taints": [{"key": "names", "effect": "NoExecute"}],
        },
    }
    await federation.create(CLUSTER_REMEDIES, remedy)
    await federation.create(resources.CONFIG_MAPS, config_map("settings"))
    await federation.placed(SETTINGS, lambda placement: len(parts(placement)) == 2)
    federation.isolated = True
    broken = {"type": "NamesResolve", "status": "False", "lastTransitionTime": ago(5)}
    for name in ("east", "west"):
        await federation.set_status(name, conditions=[broken])
    await settle()
    assert len(parts(await federation.placed(SETTINGS))) == 2
    federation.isolated = False
    placed = await federation.placed(SETTINGS, lambda placement: set(parts(placement)) == {"west"})
    assert placed["spec"]["passedOver"] == [{"cluster": "east", "why": "its taint names:NoExecute is not tolerated"}]
    await federation.set_status("east", conditions=[{**broken, "status": "True"}])
    await federation.placed(SETTINGS, lambda placement: len(parts(placement)) == 2)


async def test_cluster_remedy_suspends_failover_until_it_is_deleted(federation: Federation) -> None:
    await federation.join("east")
    await federation.join("west")
    await federation.start()
    await federation.create(resources.DEPLOYMENTS, deployment("web", 4))
    await federation.placed(WEB, lambda placement: parts(placement) == {"east": 2, "west": 2})
    remedy = {"apiVersion": CLUSTER_REMEDIES.api_version, "kind": "ClusterRemedy", "metadata": {"name": "upgrade"}}
    await federation.create(CLUSTER_REMEDIES, {**remedy, "spec": {"failover": "Suspend"}})
    await settle()

    await federation.set_status("east", phase="Unreachable")
    await asyncio.sleep(120)

    assert parts(await federation.placed(WEB)) == {"east": 2, "west": 2}
    await federation.client.delete(CLUSTER_REMEDIES, "upgrade")
    await federation.placed(WEB, lambda placement: parts(placement) == {"west": 4})


def waits(replicas: int) -> dict[str, Any]:
    return {"state": "Applied", "status": {"replicas": replicas, "readyReplicas": 0}}


async def test_unready_pods_move_from_a_healthy_cluster(federation: Federation) -> None:
    await federation.join("east")
    await federation.join("west")
    await federation.start()
    one_cluster: Object = {"spreadConstraints": [{"spreadByField": "cluster", "maxGroups": 1}]}
    minds = {"unreadySeconds": 10, "gracePeriodSeconds": 600}
    await federation.create(PROPAGATION_POLICIES, policy("p", "Deployment", "apps/v1", one_cluster, failover=minds))
    await federation.create(resources.DEPLOYMENTS, deployment("web", 2))
    [first] = parts(await federation.placed(WEB, lambda placement: bool(parts(placement))))
    [other] = {"east", "west"} - {first}
    for entry in (waits(2), runs(2)):  # it was only slow
        await federation.report(WEB, {first: entry})
        await asyncio.sleep(4)
        await settle()
        assert parts(await federation.placed(WEB)) == {first: 2}
    await asyncio.sleep(12)
    await settle()
    assert parts(await federation.placed(WEB)) == {first: 2}
    await federation.report(WEB, {first: waits(2)})
    placed = await federation.placed(WEB, lambda placement: parts(placement) == {other: 2})
    assert placed["spec"]["evicting"][0]["reason"] == "PodsNotReady"
    await federation.report(WEB, {other: runs(2)})
    placed = await federation.placed(WEB, lambda placement: not parts(placement, "evicting"))
    assert parts(placed, "tombstones") == {first: "Evicted"}
    await federation.report(WEB, {other: waits(2)})  # unready there too, with no other cluster to try
    await asyncio.sleep(13)
    await settle()
    assert parts(await federation.placed(WEB)) == {other: 2}


async def test_pods_rejected_by_a_member_quota_run_elsewhere(federation: Federation) -> None:
    await federation.join("east")
    await federation.join("west")
    await federation.start()
    await federation.create(resources.DEPLOYMENTS, deployment("web", 6))
    await federation.placed(WEB, lambda placement: parts(placement) == {"east": 3, "west": 3})
    rejected = {
        "type": "ReplicaFailure",
        "status": "True",
        "reason": "FailedCreate",
        "message": "exceeded quota: small",
    }
    short = {"state": "Applied", "status": {"replicas": 1, "readyReplicas": 1, "conditions": [rejected]}}
    await federation.report(WEB, {"east": short, "west": runs(3)})
    await federation.placed(WEB, lambda placement: parts(placement) == {"east": 1, "west": 5})
    await federation.report(WEB, {"east": runs(1), "west": runs(5)})
    await federation.client.patch(resources.DEPLOYMENTS, "web", {"spec": {"replicas": 7}}, namespace="default")
    await federation.placed(WEB, lambda placement: parts(placement) == {"east": 1, "west": 6})


async def test_workload_keeps_its_replicas_when_its_autoscaler_is_deleted(federation: Federation) -> None:
    await federation.join("east")
    await federation.join("west")
    await federation.start()
    scalers = resources.named("horizontalpodautoscalers.autoscaling")
    target = {"apiVersion": "apps/v1", "kind": "Deployment", "name": "web"}
    scaler = {
        "apiVersion": "autoscaling/v2",
        "kind": "HorizontalPodAutoscaler",
        "metadata": {"name": "web", "namespace": "default"},
        "spec": {"maxReplicas": 30, "scaleTargetRef": target},
    }
    await federation.create(resources.DEPLOYMENTS, deployment("web", 3))
    await federation.create(scalers, scaler)
    await federation.placed(WEB, lambda placement: parts(placement) == {"east": None, "west": None})
    scaled = {
        name: {"state": "Applied", "status": {"desiredReplicas": count, "lastScaleTime": "2026-01-02T03:04:05Z"}}
        for name, count in (("east", 15), ("west", 5))
    }
    await federation.report(Ref("autoscaling", "HorizontalPodAutoscaler", "default", "web"), scaled)
    await federation.placed(
        WEB, lambda placement: [one.get("scaledReplicas") for one in placement["spec"]["clusters"]] == [15, 5]
    )
    await federation.client.delete(scalers, "web", namespace="default")
    await federation.placed(WEB, lambda placement: parts(placement) == {"east": 15, "west": 5})
    template = await federation.client.get(resources.DEPLOYMENTS, "web", namespace="default")
    assert template["spec"]["replicas"] == 20
    placed = await federation.placed(WEB, lambda placement: "keptReplicas" in placement["spec"])
    assert (placed["spec"]["keptReplicas"]["replicas"], placed["spec"]["keptReplicas"]["before"]) == (20, 3)
    await federation.client.patch(resources.DEPLOYMENTS, "web", {"spec": {"replicas": 4}}, namespace="default")
    await federation.placed(WEB, lambda placement: sum(parts(placement).values()) == 4)


async def test_suspension_is_recorded_and_lifted(federation: Federation) -> None:
    await federation.join("east")
    await federation.start()
    await federation.create(PROPAGATION_POLICIES, policy("still", "Deployment", "apps/v1", {}, suspend=True))
    await federation.create(resources.DEPLOYMENTS, deployment("web", 2))
    await federation.placed(WEB, lambda placement: placement["spec"].get("suspended") is True)
    change = {"spec": {"suspend": False, "suspendIn": ["east"]}}
    await federation.client.patch(PROPAGATION_POLICIES, "still", change, namespace="default")
    placed = await federation.placed(WEB, lambda placement: "suspended" not in placement["spec"])
    assert [cluster_assignment(placed, name).suspended for name in ("east", "west")] == [True, False]
    change = {"spec": {"suspendIn": None}}
    await federation.client.patch(PROPAGATION_POLICIES, "still", change, namespace="default")
    await federation.placed(
        WEB, lambda placement: "suspendedIn" not in placement["spec"] and parts(placement) == {"east": 2}
    )
