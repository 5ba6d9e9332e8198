"""Histories of Deployments, ReplicaSets, ReplicationControllers, StatefulSets and DaemonSets."""

from cluster.controller_manager.workloads.deployment_revisions import ROLLBACK_TO
from cluster.machinery.objects import Object
from tests.compare.controllers.history import LABELS, NAME, NEVER, ZONE, History
from tests.compare.controllers.steps import RESYNC, SETTLE, create, delete, manifest, on_one, on_pods, patch
from tests.compare.suite import Scenario

_POD_STEPS = {History.start_pod: 3, History.finish_pods: 2, History.disturb_pod: 2, History.release_pod: 0.7}


def workload_spec(history: History, **fields: object) -> Object:
    minimum = history.sometimes(0.3, minReadySeconds=NEVER - 1)
    return {"selector": {"matchLabels": LABELS}, "template": history.template(), **minimum, **fields}


def _grow_without_quota(history: History) -> None:
    spec = history.workload["spec"]
    resource = history.one_of("pods", "persistentvolumeclaims") if "volumeClaimTemplates" in spec else "pods"
    history.during_full_quota(lambda _: history.set_spec(replicas=spec["replicas"] + 1), resource)


def _change_history_limit(history: History) -> None:
    history.set_spec(revisionHistoryLimit=history.one_of(0, 1))


# --- ReplicaSets ---


def replica_set(history: History, kind: str = "ReplicaSet") -> Scenario:
    spec = workload_spec(history, replicas=history.one_of(1, 2, 3, 4))
    history.begin(kind, spec if kind == "ReplicaSet" else {**spec, "selector": LABELS})
    others = {History.change_template: 1, History.orphan_and_adopt: 1, _grow_without_quota: 1, _create_stray_pod: 1}
    history.continue_with({**_POD_STEPS, History.scale: 3, History.start_pods: 1, **others})
    return history.end()


def replication_controller(history: History) -> Scenario:
    return replica_set(history, "ReplicationController")


def _create_stray_pod(history: History) -> None:
    """The Pod is bound before it matches, so that it can be told from the others."""
    name, template = f"stray{len(history.steps)}", history.template()
    history.add("create a Pod", create(manifest("Pod", name, spec=template["spec"])))
    history.add("label the Pod", patch("Pod", name, {"metadata": {"labels": LABELS}}))


# --- Deployments ---


def deployment(history: History) -> Scenario:
    replicas, limit = history.one_of(1, 2, 3, 4, 5), history.sometimes(0.3, revisionHistoryLimit=1)
    spec = workload_spec(history, replicas=replicas, strategy=_strategy(history), progressDeadlineSeconds=NEVER)
    history.begin("Deployment", spec | limit)
    if history.random.random() < 0.8:
        history.start_pods()
    history.continue_with(
        {
            **_POD_STEPS,
            History.change_template: 4,
            History.scale: 3,
            History.orphan_and_adopt: 0.5,
            _change_strategy: 1,
            _toggle_pause: 1.5,
            _roll_back: 0.7,
            _change_history_limit: 0.5,
            _grow_without_quota: 0.5,
            _disturb_replica_set: 0.7,
        }
    )
    return history.end()


def proportional_scaling(history: History) -> Scenario:
    """Rollouts that never finish leave several ReplicaSets to share each change of the replicas."""
    limits = {"maxSurge": history.one_of(1, 2, 3, "50%"), "maxUnavailable": history.one_of(0, 1, 2, "25%")}
    spec = workload_spec(history, replicas=history.one_of(4, 5, 6), strategy={"rollingUpdate": limits})
    history.begin("Deployment", spec | {"progressDeadlineSeconds": NEVER})
    history.start_pods()
    history.change_template()
    history.continue_with(
        {_scale_widely: 5, History.change_template: 1, History.start_pod: 1, _toggle_pause: 1}, length=10
    )
    return history.scenario()


def progress_deadline(history: History) -> Scenario:
    history.begin("Deployment", workload_spec(history, replicas=2, progressDeadlineSeconds=NEVER))
    history.start_pods()
    history.change_template()
    change = {"spec": {"progressDeadlineSeconds": 1, "minReadySeconds": 0}}
    history.add("exceed the deadline", patch("Deployment", NAME, change), SETTLE)
    history.set_spec(progressDeadlineSeconds=NEVER)
    history.continue_with({History.start_pod: 3, _toggle_pause: 2, History.scale: 1, _roll_back: 1}, length=11)
    return history.scenario()


def _strategy(history: History) -> Object:
    if history.random.random() < 0.25:
        return {"type": "Recreate", "rollingUpdate": None}
    surge, unavailable = history.one_of((0, 1), (1, 0), (1, 1), (2, 1), ("25%", "25%"), ("100%", 0), (0, "10%"))
    return {"type": "RollingUpdate", "rollingUpdate": {"maxSurge": surge, "maxUnavailable": unavailable}}


def _change_strategy(history: History) -> None:
    history.set_spec(strategy=_strategy(history))


def _scale_widely(history: History) -> None:
    history.set_spec(replicas=history.random.randrange(1, 11))


def _toggle_pause(history: History) -> None:
    history.set_spec(paused=not history.workload["spec"].get("paused"))


def _roll_back(history: History) -> None:
    annotations = {ROLLBACK_TO: history.one_of("0", "0", "1", "9")}
    history.add("roll back", patch("Deployment", NAME, {"metadata": {"annotations": annotations}}))


def _disturb_replica_set(history: History) -> None:
    title, action = history.one_of(
        ("scale a ReplicaSet", patch("", "", {"spec": {"replicas": 0}})),
        ("release a ReplicaSet", patch("", "", {"metadata": {"labels": {"app": "other"}}})),
    )
    history.add(title, on_one("ReplicaSet", history.pick(), action))


# --- StatefulSets ---


def stateful_set(history: History) -> Scenario:
    claim = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}
    metadata = {"name": "data", "labels": {"kind": "data"}, "annotations": {"note": "kept"}}
    spec = workload_spec(
        history,
        replicas=history.one_of(1, 2, 3),
        podManagementPolicy=history.one_of("OrderedReady", "Parallel"),
        persistentVolumeClaimRetentionPolicy=_retention(history),
        **history.sometimes(0.7, serviceName=NAME, volumeClaimTemplates=[{"metadata": metadata, "spec": claim}]),
        **history.sometimes(0.2, ordinals={"start": 2}, revisionHistoryLimit=0),
    )
    spec["template"]["spec"] |= history.sometimes(0.4, volumes=[{"name": "cache", "emptyDir": {}}])
    history.begin("StatefulSet", spec)
    for _ in range(spec["replicas"] if spec["podManagementPolicy"] == "OrderedReady" else 1):
        history.start_pods()
    history.continue_with(
        {
            **_POD_STEPS,
            _advance: 4,
            History.change_template: 3,
            History.orphan_and_adopt: 0.5,
            _scale_stateful_set: 3,
            _change_stateful_strategy: 1.5,
            _change_retention: 1,
            _change_history_limit: 0.5,
            _grow_without_quota: 1,
            _remove_identity: 0.5,
            _delete_revision: 0.3,
        },
        length=15,
    )
    return history.end()


def _advance(history: History) -> None:
    history.finish_pods()
    history.add("start a Pod", on_pods("start", -1))


def _retention(history: History) -> Object:
    return {when: history.one_of("Retain", "Delete") for when in ("whenDeleted", "whenScaled")}


def _change_retention(history: History) -> None:
    history.set_spec(persistentVolumeClaimRetentionPolicy=_retention(history))


def _scale_stateful_set(history: History) -> None:
    if history.random.random() < 0.2:
        history.set_spec(ordinals={"start": history.one_of(0, 1, 2)})
    else:
        history.set_spec(replicas=history.one_of(0, 1, 2, 3, 4))


def _change_stateful_strategy(history: History) -> None:
    partitioned = {"type": "RollingUpdate", "rollingUpdate": {"partition": history.one_of(0, 1, 2)}}
    history.set_spec(
        updateStrategy=history.one_of(partitioned, partitioned, {"type": "OnDelete", "rollingUpdate": None})
    )


def _remove_identity(history: History) -> None:
    labels = {"statefulset.kubernetes.io/pod-name": None}
    history.add("remove a Pod's identity", on_pods("relabel", history.pick(), labels=labels))


def _delete_revision(history: History) -> None:
    history.add("delete a revision", on_one("ControllerRevision", history.pick(), delete("", "")), SETTLE, RESYNC)


# --- DaemonSets ---


def daemon_set(history: History) -> Scenario:
    """Every update affects all Nodes together, so the random order of a rollout does not matter."""
    strategy = history.one_of(
        {"type": "OnDelete"},
        {"rollingUpdate": {"maxUnavailable": "100%"}},
        {"rollingUpdate": {"maxSurge": "100%", "maxUnavailable": 0}},
    )
    tolerations = [
        {"key": "dedicated", "operator": "Exists", "effect": history.one_of("NoSchedule", "NoExecute")},
        {"key": "node.kubernetes.io/not-ready", "operator": "Exists", "effect": "NoExecute", "tolerationSeconds": 60},
    ]
    zones = {"matchExpressions": [{"key": ZONE, "operator": "NotIn", "values": ["zone-9"]}]}
    affinity = {"nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": {"nodeSelectorTerms": [zones]}}}
    extras = history.sometimes(0.4, tolerations=tolerations, affinity=affinity, hostNetwork=True)
    template = history.template(nodeSelector={"history": history.name}, **extras)
    limit = history.sometimes(0.4, revisionHistoryLimit=1)
    history.begin("DaemonSet", workload_spec(history, template=template, updateStrategy=strategy, **limit))
    history.start_pods()
    history.continue_with(
        {
            **_POD_STEPS,
            History.start_pods: 1,
            History.change_template: 3,
            History.orphan_and_adopt: 0.5,
            _change_node: 4,
            _add_node: 1,
            _add_node_without_quota: 0.5,
            _change_history_limit: 0.5,
            _delete_revision: 0.3,
        }
    )
    return history.end()


def daemon_rollout(history: History) -> Scenario:
    history.options["random_placement"] = True
    history.nodes += [f"{history.name}-node{number}" for number in (3, 4)]
    surge, unavailable = history.one_of((0, 1), (0, 2), (0, "30%"), (1, 0), (2, 0), ("50%", 0))
    strategy = {"rollingUpdate": {"maxSurge": surge, "maxUnavailable": unavailable}}
    template = history.template(nodeSelector={"history": history.name})
    history.begin("DaemonSet", workload_spec(history, template=template, updateStrategy=strategy))
    history.start_pods()
    history.change_template()
    for _ in range(5):
        history.finish_pods()
        history.start_pods()
    return history.scenario()


def _change_node(history: History) -> None:
    """Upstream does not update the status after every change of a Node, hence the resync."""
    title, change = history.one_of(
        ("taint a Node NoSchedule", {"spec": {"taints": [{"key": "dedicated", "effect": "NoSchedule"}]}}),
        ("taint a Node NoExecute", {"spec": {"taints": [{"key": "dedicated", "effect": "NoExecute"}]}}),
        ("cordon a Node", {"spec": {"taints": [{"key": "node.kubernetes.io/unschedulable", "effect": "NoSchedule"}]}}),
        ("restore a Node", {"spec": {"taints": None}, "metadata": {"labels": {"history": history.name}}}),
        ("move a Node", {"metadata": {"labels": {ZONE: "zone-9"}}}),
        ("unlabel a Node", {"metadata": {"labels": {"history": None}}}),
    )
    history.add(title, patch("Node", history.one_of(*history.nodes[:2]), change), SETTLE, RESYNC)


def _add_node(history: History) -> None:
    name = f"{history.name}-node{len(history.steps)}"
    history.add("add a Node", *history.add_node(name))
    if history.random.random() < 0.4:
        history.add("remove the Node", delete("Node", name), SETTLE, RESYNC)
        history.add("remove its Pod", on_pods("remove", -1))


def _add_node_without_quota(history: History) -> None:
    name = f"{history.name}-node{len(history.steps) + 50}"
    history.during_full_quota(lambda _: history.add("add a Node", *history.add_node(name)))
