"""StatefulSets, DaemonSets, Deployments and garbage collection, with the real controllers."""

import asyncio
import datetime
from typing import Any
from unittest import mock

import pytest
from hypothesis import given, settings, strategies as st

from cluster.api import resources, versions
from cluster.api.resources import Resource
from cluster.controller_manager.workloads.claim_retention import wanted_owners
from cluster.controller_manager.workloads.deployment_status import available_condition, progressing_condition
from cluster.controller_manager.workloads.stateful_rollout import Step, ordinal_of, plan_step, revision_label, status_of
from cluster.machinery.objects import Object
from cluster.machinery.status_errors import Forbidden
from tests.fakes import virtual_time
from tests.fakes.controller_world import managed, settle
from tests.fakes.hollow_cluster import HollowCluster
from tests.fakes.memory_api import MemoryApi

NOW = datetime.datetime(2026, 1, 1, 12, tzinfo=datetime.UTC)
STATEFUL_SETS = resources.named("statefulsets.apps")
CLAIMS = resources.named("persistentvolumeclaims")
REVISIONS = resources.named("controllerrevisions.apps")
ROLES = resources.named("clusterroles.rbac.authorization.k8s.io")


def workload(name: str, **spec: Any) -> Object:
    template = {"metadata": {"labels": {"app": name}}, "spec": {"containers": [{"name": "main", "image": "v1"}]}}
    return {
        "metadata": {"name": name, "namespace": "default"},
        "spec": {"selector": {"matchLabels": {"app": name}}, "template": template, **spec},
    }


def names(objects: list[Object]) -> list[str]:
    return sorted(o["metadata"]["name"] for o in objects)


def stored(api: MemoryApi, resource: Resource, name: str) -> Object:
    obj = api.get(resource, "default", name)
    assert obj is not None
    return obj


# --- garbage collection ------------------------------------------------------------------------------------------


def reference(owner: Object, *, blocks: bool = False, **wrong: str) -> Object:
    metadata = owner["metadata"]
    owner_reference = {
        "apiVersion": owner["apiVersion"],
        "kind": owner["kind"],
        "name": metadata["name"],
        "uid": metadata["uid"],
    }
    return {**owner_reference, "blockOwnerDeletion": blocks, **wrong}


async def config_map(api: MemoryApi, name: str, *owners: Object, namespace: str = "default") -> Object:
    metadata = {"name": name, "namespace": namespace, "ownerReferences": list(owners)}
    return await api.create(resources.CONFIG_MAPS, {"metadata": metadata})


def test_cycle_of_blocking_owners_is_deleted() -> None:
    async def play() -> list[Object]:
        api = MemoryApi()
        created = [await config_map(api, name) for name in ("one", "two", "three")]
        async with managed(api, "garbage-collector-controller"):
            for owned, owner in zip(created, [created[2], created[0], created[1]], strict=True):
                change = {"metadata": {"ownerReferences": [reference(owner, blocks=True)]}}
                await api.patch(resources.CONFIG_MAPS, "default", owned["metadata"]["name"], change)
            await settle(api)
            await api.delete(resources.CONFIG_MAPS, "default", "one", {"propagationPolicy": "Foreground"})
            await settle(api)
        return api.list(resources.CONFIG_MAPS)

    assert virtual_time.run(play()) == []


def test_owner_references_must_match_in_every_field() -> None:
    """An invalid reference with the owner's UID must not affect dependents with valid references."""

    async def play() -> list[str]:
        api = MemoryApi()
        owner = await config_map(api, "owner")
        await config_map(api, "right", reference(owner))
        await config_map(api, "wrong-name", reference(owner, name="absent"))
        await config_map(api, "elsewhere", reference(owner), namespace="other")
        await config_map(api, "gone", reference(owner, uid="former"))
        await config_map(api, "half", reference(owner, uid="former"), reference(owner))
        await api.create(ROLES, {"metadata": {"name": "cluster-wide", "ownerReferences": [reference(owner)]}})
        async with managed(api, "garbage-collector-controller"):
            await settle(api)
        half = stored(api, resources.CONFIG_MAPS, "half")
        assert [o["uid"] for o in half["metadata"]["ownerReferences"]] == [owner["metadata"]["uid"]]
        return names([*api.list(resources.CONFIG_MAPS), *api.list(ROLES)])

    assert virtual_time.run(play()) == ["cluster-wide", "half", "owner", "right"]


# --- StatefulSets ------------------------------------------------------------------------------------------------


def member(ordinal: int, *, ready: bool = True, revision: str = "v1", phase: str = "Running") -> Object:
    labels = {"controller-revision-hash": revision, "statefulset.kubernetes.io/pod-name": f"db-{ordinal}"}
    since = {"type": "Ready", "status": str(ready), "lastTransitionTime": "2026-01-01T11:00:00Z"}
    return {
        "metadata": {"name": f"db-{ordinal}", "uid": f"u{ordinal}", "labels": labels},
        "spec": {},
        "status": {"phase": phase, "conditions": [since]},
    }


def stateful_set(**spec: Any) -> Object:
    rolling = {"type": "RollingUpdate", "rollingUpdate": {"partition": 0, **spec.pop("rolling", {})}}
    return {
        "kind": "StatefulSet",
        "metadata": {"name": "db"},
        "spec": {"replicas": 3, "updateStrategy": rolling, **spec},
    }


@pytest.mark.parametrize(
    ("replicas", "ready", "deleted"),
    [
        (0, [True, True, True], [2]),
        (0, [False, False, False], []),  # nothing is deleted while several Pods are unhealthy
        (0, [True, True, False], [2]),  # the only unhealthy Pod may be deleted
        (0, [False, True, True], [2]),
        (1, [False, True, True], []),
    ],
)
def test_scale_down_starts_at_the_highest_ordinal_and_halts_on_unhealthy_pods(
    replicas: int, ready: list[bool], deleted: list[int]
) -> None:
    pods = {i: member(i, ready=well) for i, well in enumerate(ready)}

    step = plan_step(stateful_set(replicas=replicas), pods, "v1", "v1", NOW)

    assert step == Step(delete=tuple(pods[i] for i in deleted))


@pytest.mark.parametrize(
    ("limit", "down", "deleted"),
    [(2, [], [4, 3]), ("50%", [], [4, 3]), (2, [0], [0, 4]), (1, [0, 1, 2, 3, 4], [4]), ("1%", [], [4])],
)
def test_update_deletes_up_to_max_unavailable_pods(limit: Any, down: list[int], deleted: list[int]) -> None:
    pods = {i: member(i, ready=i not in down) for i in range(5)}
    owner = stateful_set(replicas=5, podManagementPolicy="Parallel", rolling={"maxUnavailable": limit})

    step = plan_step(owner, pods, "v1", "v2", NOW)

    assert step.delete == tuple(pods[i] for i in deleted)


@given(
    st.integers(1, 8),
    st.integers(1, 4),
    st.integers(0, 2),
    st.sampled_from(("Parallel", "OrderedReady")),
    st.lists(st.tuples(st.sampled_from(("advance", "advance", "fail", "revise")), st.integers(0, 7)), max_size=40),
)
@settings(max_examples=100, deadline=None)
def test_update_stays_within_max_unavailable_and_completes_in_any_history(
    replicas: int, limit: int, partition: int, policy: str, events: list[tuple[str, int]]
) -> None:
    rolling = {"maxUnavailable": limit, "partition": partition}
    owner = stateful_set(replicas=replicas, podManagementPolicy=policy, rolling=rolling)
    pods, ready, update = {i: member(i) for i in range(replicas)}, set(range(replicas)), "v2"
    for event, number in [*events, *(("advance", turn) for turn in range(3 * replicas * (replicas + 1)))]:
        step, before = plan_step(owner, pods, "v1", update, NOW), len(ready)
        pods |= {new.ordinal: member(new.ordinal, ready=False, revision=new.revision) for new in step.create}
        for pod in step.delete:
            pod["metadata"]["deletionTimestamp"] = "2026-01-01T12:00:00Z"
            ready.discard(ordinal_of(pod, owner))
        assert len(ready) >= min(before, replicas - limit)

        ordinal = number % replicas
        if event == "revise":
            update = f"v{number + 1}"
        elif ordinal not in pods or "deletionTimestamp" in pods[ordinal]["metadata"]:
            pods.pop(ordinal, None)
        else:
            pods[ordinal] = member(ordinal, ready=event == "advance", revision=revision_label(pods[ordinal]))
            ready = ready | {ordinal} if event == "advance" else ready - {ordinal}

    assert pods == {i: member(i, revision="v1" if i < partition else update) for i in range(replicas)}


@pytest.mark.parametrize(
    ("deleted", "scaled", "surplus", "owners"),
    [
        ("Retain", "Retain", False, []),
        ("Delete", "Retain", False, ["StatefulSet"]),
        ("Delete", "Retain", True, ["StatefulSet"]),
        ("Retain", "Delete", False, []),
        ("Retain", "Delete", True, ["Pod"]),
        ("Delete", "Delete", False, ["StatefulSet"]),
        ("Delete", "Delete", True, ["Pod"]),
    ],
)
def test_claim_owners_follow_the_retention_policy(deleted: str, scaled: str, surplus: bool, owners: list[str]) -> None:
    owner = stateful_set(persistentVolumeClaimRetentionPolicy={"whenDeleted": deleted, "whenScaled": scaled})
    owner["metadata"]["uid"] = "set"
    pod = {"kind": "Pod", **member(0)}

    references = wanted_owners({"metadata": {}}, owner, pod, surplus=surplus)

    assert [o["kind"] for o in references or ()] == owners
    settled = {"metadata": {"ownerReferences": list(references or ())}}
    assert wanted_owners(settled, owner, pod, surplus=surplus) is None


def test_claims_are_deleted_on_scale_down_and_recreated_on_scale_up() -> None:
    claim = {"metadata": {"name": "data"}, "spec": {"resources": {"requests": {"storage": "1Gi"}}}}
    claim["spec"]["accessModes"] = ["ReadWriteOnce"]
    policy = {"whenDeleted": "Retain", "whenScaled": "Delete"}

    async def play() -> tuple[list[str], list[str], bool]:
        api = MemoryApi()
        await HollowCluster(api).start()
        manifest = workload("db", replicas=2, serviceName="db", volumeClaimTemplates=[claim])
        manifest["spec"]["persistentVolumeClaimRetentionPolicy"] = policy
        async with managed(api, "statefulset-controller,garbage-collector-controller"):
            await api.create(STATEFUL_SETS, manifest)
            await settle(api)
            first = stored(api, CLAIMS, "data-db-1")["metadata"]["uid"]
            await api.patch(STATEFUL_SETS, "default", "db", {"spec": {"replicas": 1}})
            await settle(api)
            fewer = names(api.list(CLAIMS))
            await api.patch(STATEFUL_SETS, "default", "db", {"spec": {"replicas": 2}})
            await settle(api)
            return fewer, names(api.list(CLAIMS)), stored(api, CLAIMS, "data-db-1")["metadata"]["uid"] != first

    assert virtual_time.run(play()) == (["data-db-0"], ["data-db-0", "data-db-1"], True)


def test_pod_name_label_is_restored() -> None:
    async def play() -> Object:
        api = MemoryApi()
        await HollowCluster(api).start()
        async with managed(api, "statefulset-controller"):
            await api.create(STATEFUL_SETS, workload("db", serviceName="db"))
            await settle(api)
            lost = {"metadata": {"labels": {"statefulset.kubernetes.io/pod-name": None}}}
            await api.patch(resources.PODS, "default", "db-0", lost)
            await settle(api)
            return stored(api, resources.PODS, "db-0")

    assert virtual_time.run(play())["metadata"]["labels"]["statefulset.kubernetes.io/pod-name"] == "db-0"


# --- DaemonSets --------------------------------------------------------------------------------------------------


def test_failing_daemon_pod_is_retried_with_backoff() -> None:
    async def play() -> int:
        api = MemoryApi()
        created = 0

        def count(change: Any) -> None:
            nonlocal created
            created += change.place == "pods" and change.type == "ADDED"

        api.store.listeners.append(count)
        await HollowCluster(api, nodes=1, script=lambda pod: 1).start()
        async with managed(api, "daemonset-controller"):
            await api.create(resources.DAEMON_SETS, workload("agent"))
            await asyncio.sleep(3600)
        return created

    assert 10 <= virtual_time.run(play()) <= 15  # 1 s, 2 s, 4 s … 15 min


def test_revision_data_has_sorted_keys() -> None:
    async def play() -> Object:
        api = MemoryApi()
        async with managed(api, "daemonset-controller"):
            await api.create(resources.DAEMON_SETS, workload("agent"))
            await settle(api)
        (revision,) = api.list(REVISIONS)
        return revision["data"]

    template = virtual_time.run(play())["spec"]["template"]

    assert list(template) == ["$patch", "metadata", "spec"]
    assert list(template["spec"]["containers"][0]) == sorted(template["spec"]["containers"][0])


def test_surge_starts_the_new_daemon_pod_before_deleting_the_old() -> None:
    async def play() -> int:
        api = MemoryApi()
        await HollowCluster(api, nodes=3).start()
        strategy = {"type": "RollingUpdate", "rollingUpdate": {"maxSurge": 1, "maxUnavailable": 0}}
        fewest = 3

        def watch(_: Any) -> None:
            nonlocal fewest
            ready = [
                p
                for p in api.list(resources.PODS)
                if (p["status"].get("conditions") or [{}])[0].get("status") == "True"
            ]
            fewest = min(fewest, len(ready))

        async with managed(api, "daemonset-controller"):
            await api.create(resources.DAEMON_SETS, workload("agent", updateStrategy=strategy))
            await settle(api)
            api.store.listeners.append(watch)
            image = {"spec": {"template": {"spec": {"containers": [{"name": "main", "image": "v2"}]}}}}
            await api.patch(resources.DAEMON_SETS, "default", "agent", image, "strategic")
            await settle(api)
        assert {p["spec"]["containers"][0]["image"] for p in api.list(resources.PODS)} == {"v2"}
        return fewest

    assert virtual_time.run(play()) == 3


# --- Deployments -------------------------------------------------------------------------------------------------


def deployment(strategy: str = "RollingUpdate", *, replicas: int = 1, reason: str = "", **status: int) -> Object:
    then = dict.fromkeys(("lastUpdateTime", "lastTransitionTime"), "2026-01-01T11:00:00Z")
    holds = "False" if reason == "ProgressDeadlineExceeded" else "True"
    reported = {"type": "Progressing", "status": holds, "reason": reason, **then}
    return {
        "metadata": {"name": "web"},
        "spec": {"replicas": replicas, "progressDeadlineSeconds": 600, "strategy": {"type": strategy}},
        "status": {"conditions": [reported] if reason else [], **status},
    }


@pytest.mark.parametrize(
    ("strategy", "replicas", "available", "holds"),
    [
        ("Recreate", 1, 0, "False"),
        ("Recreate", 1, 1, "True"),
        ("RollingUpdate", 4, 3, "True"),
        ("Recreate", 0, 0, "True"),
    ],
)
def test_available_condition_requires_minimum_replicas(
    strategy: str, replicas: int, available: int, holds: str
) -> None:
    reported = available_condition(deployment(strategy, replicas=replicas), {"availableReplicas": available}, NOW)

    assert reported["status"] == holds


def test_scaling_a_complete_deployment_cannot_exceed_the_deadline() -> None:
    owner = deployment(replicas=5, reason="NewReplicaSetAvailable")
    status = {"replicas": 5, "updatedReplicas": 5, "availableReplicas": 3}

    reported = progressing_condition(owner, {"metadata": {"name": "web-1"}}, status, NOW)

    assert reported is not None
    assert reported["reason"] == "NewReplicaSetAvailable"


@pytest.mark.parametrize(
    ("before", "counts", "told"),
    [
        ("ReplicaSetUpdated", (3, 3, 3), ("True", "NewReplicaSetAvailable")),
        ("", (3, 3, 3), ("True", "NewReplicaSetAvailable")),
        ("ReplicaSetUpdated", (3, 2, 2), ("True", "ReplicaSetUpdated")),  # one more than before
        ("ProgressDeadlineExceeded", (3, 2, 2), ("True", "ReplicaSetUpdated")),  # progressing again after the deadline
        ("ReplicaSetUpdated", (3, 1, 1), ("False", "ProgressDeadlineExceeded")),
        ("ProgressDeadlineExceeded", (3, 1, 1), ("False", "ProgressDeadlineExceeded")),
        ("NewReplicaSetAvailable", (3, 1, 1), ("True", "NewReplicaSetAvailable")),  # a new rollout has just begun
        ("", (3, 1, 1), None),
    ],
)
def test_progressing_condition(before: str, counts: tuple[int, int, int], told: tuple[str, str] | None) -> None:
    replicas, updated, available = counts
    owner = deployment(replicas=3, reason=before)
    owner["status"] |= {"replicas": 3, "updatedReplicas": 1, "readyReplicas": 1, "availableReplicas": 1}
    status = {"replicas": replicas, "updatedReplicas": updated, "availableReplicas": available}

    condition = progressing_condition(owner, {"metadata": {"name": "web-1"}}, status, NOW)

    assert (condition and (condition["status"], condition["reason"])) == told


def test_rejected_replica_set_is_reported() -> None:
    async def play() -> Object:
        api = MemoryApi()
        await api.create(resources.DEPLOYMENTS, workload("web"))

        async def refuse(*_: Any) -> Object:
            raise Forbidden("exceeded quota: sets")

        with mock.patch.object(api, "create", refuse):
            async with managed(api, "deployment-controller"):
                await asyncio.sleep(1)
        return stored(api, resources.DEPLOYMENTS, "web")["status"]

    (reported,) = virtual_time.run(play())["conditions"]

    assert (reported["type"], reported["status"], reported["reason"]) == (
        "Progressing",
        "False",
        "ReplicaSetCreateError",
    )
    assert reported["message"].endswith("exceeded quota: sets")


@pytest.mark.parametrize("kind", [resources.REPLICA_SETS, STATEFUL_SETS], ids=lambda kind: kind.kind)
def test_a_refused_pod_is_created_as_soon_as_another_one_frees_the_quota(kind: Resource) -> None:
    async def play() -> None:
        api, other = MemoryApi(admission=True), workload("other")
        await api.create(resources.NAMESPACES, {"metadata": {"name": "default"}})
        await api.create(resources.PODS, other | {"spec": other["spec"]["template"]["spec"]})
        await api.create(resources.named("resourcequotas"), other | {"spec": {"hard": {"pods": "1"}}})
        async with managed(api, "resourcequota-controller,replicaset-controller,statefulset-controller"):
            await asyncio.sleep(1)
            await api.create(kind, workload("web"))
            await asyncio.sleep(400)
            assert names(api.list(resources.PODS)) == ["other"]
            await api.delete(resources.PODS, "default", "other")
            await asyncio.sleep(2)
            assert [name[:3] for name in names(api.list(resources.PODS))] == ["web"]

    virtual_time.run(play())


def test_stalled_rollout_exceeds_its_deadline() -> None:
    async def play() -> Object:
        api = MemoryApi()
        async with managed(api, "deployment-controller,replicaset-controller"):  # no kubelet runs the Pods
            await api.create(resources.DEPLOYMENTS, workload("web", progressDeadlineSeconds=60))
            await settle(api)
        return stored(api, resources.DEPLOYMENTS, "web")["status"]

    reported = {c["type"]: (c["status"], c["reason"]) for c in virtual_time.run(play())["conditions"]}

    assert reported == {
        "Progressing": ("False", "ProgressDeadlineExceeded"),
        "Available": ("False", "MinimumReplicasUnavailable"),
    }


def test_other_conditions_are_preserved() -> None:
    async def play() -> set[str]:
        api = MemoryApi()
        await HollowCluster(api).start()
        async with managed(api, "deployment-controller,replicaset-controller"):
            await api.create(resources.DEPLOYMENTS, workload("web"))
            await settle(api)
            foreign = {"status": {"conditions": [{"type": "Checked", "status": "True"}]}}
            await api.patch(resources.DEPLOYMENTS, "default", "web", foreign, "strategic", "status")
            await api.patch(resources.DEPLOYMENTS, "default", "web", {"spec": {"replicas": 2}})
            await settle(api)
        return {c["type"] for c in stored(api, resources.DEPLOYMENTS, "web")["status"]["conditions"]}

    assert virtual_time.run(play()) == {"Available", "Progressing", "Checked"}


def test_terminating_replicas_are_reported() -> None:
    async def play() -> tuple[int, int]:
        api = MemoryApi()
        await HollowCluster(api, delay=5.0).start()
        async with managed(api, "deployment-controller,replicaset-controller"):
            await api.create(resources.DEPLOYMENTS, workload("web", replicas=3))
            await settle(api)
            await api.patch(resources.DEPLOYMENTS, "default", "web", {"spec": {"replicas": 1}})
            await asyncio.sleep(2)
            during = stored(api, resources.DEPLOYMENTS, "web")["status"]["terminatingReplicas"]
            await settle(api)
            return during, stored(api, resources.DEPLOYMENTS, "web")["status"]["terminatingReplicas"]

    assert virtual_time.run(play()) == (2, 0)


# --- templates and names ---


@pytest.mark.parametrize(
    "resource", [resources.DEPLOYMENTS, STATEFUL_SETS, resources.DAEMON_SETS], ids=lambda r: r.kind
)
def test_adding_an_empty_selector_rolls_out(resource: Resource) -> None:
    """An empty namespaceSelector selects all namespaces, and an absent one only the Pod's own."""

    def affinity(**selectors: Object) -> Object:
        terms = [{"topologyKey": "rack", "labelSelector": {"matchLabels": {"app": "other"}}, **selectors}]
        spec = {"affinity": {"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": terms}}}
        return {"spec": {"template": {"spec": spec}}}

    async def play() -> list[Object]:
        api = MemoryApi()
        await HollowCluster(api, nodes=1).start()
        await api.create(resource, workload("web"))
        async with managed(
            api, "deployment-controller,replicaset-controller,statefulset-controller,daemonset-controller"
        ):
            for change in (affinity(), affinity(namespaceSelector={})):
                await api.patch(resource, "default", "web", change)
                await settle(api)
        return api.list(resources.PODS)

    [pod] = virtual_time.run(play())
    [term] = pod["spec"]["affinity"]["podAntiAffinity"]["requiredDuringSchedulingIgnoredDuringExecution"]
    assert term["namespaceSelector"] == {}


def test_deployment_with_the_longest_name_gets_a_replica_set() -> None:
    async def play() -> list[Object]:
        api = MemoryApi()
        await api.create(resources.DEPLOYMENTS, workload("web") | {"metadata": {"name": "a" * 253, "namespace": "x"}})
        async with managed(api, "deployment-controller,replicaset-controller"):
            await asyncio.sleep(10)
        return api.list(resources.PODS)

    assert len(virtual_time.run(play())) == 1


def test_negative_history_limit_keeps_all_revisions() -> None:
    async def play() -> list[Object]:
        api = MemoryApi()
        await api.create(STATEFUL_SETS, workload("web", replicas=0, revisionHistoryLimit=-1))
        async with managed(api, "statefulset-controller"):
            for image in ("v2", "v3"):
                await settle(api)
                template = {"spec": {"containers": [{"name": "main", "image": image}]}}
                await api.patch(STATEFUL_SETS, "default", "web", {"spec": {"template": template}})
            await settle(api)
        return api.list(REVISIONS)

    assert len(virtual_time.run(play())) == 3


def test_daemon_set_recreates_its_deleted_revision() -> None:
    async def play() -> None:
        api = MemoryApi()
        await api.create(resources.DAEMON_SETS, workload("agent"))
        async with managed(api, "daemonset-controller"):
            await settle(api)
            [name] = names(api.list(REVISIONS))
            await api.delete(REVISIONS, "default", name)
            await settle(api)
        assert names(api.list(REVISIONS)) == [name]

    virtual_time.run(play())


def test_unavailable_new_pod_stops_a_parallel_update() -> None:
    pods = {0: member(0), 1: member(1, ready=False), 2: member(2, ready=False, revision="v2")}
    owner = stateful_set(podManagementPolicy="Parallel", rolling={"maxUnavailable": 1})

    assert plan_step(owner, pods, "v1", "v2", NOW).delete == ()


@pytest.mark.parametrize(("version", "current"), [("1.36", "v1"), ("1.37", "v2")])
def test_current_revision_with_on_delete(version: str, current: str) -> None:
    owner = stateful_set(replicas=1, updateStrategy={"type": "OnDelete"})
    with versions.serving(version):
        assert status_of(owner, [member(0, revision="v2")], "v1", "v2", 0, NOW)["currentRevision"] == current
