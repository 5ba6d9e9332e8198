"""Tells the Pods of an unfinished rollout from the older ones, and finds the revision to return to. Pure."""

from collections.abc import Sequence
from dataclasses import replace
from typing import NamedTuple

from cluster.controller_manager.pods import condition, is_active
from cluster.controller_manager.problems.observed import Observed
from cluster.controller_manager.problems.workloads.faults import (
    Fault,
    changed_at,
    created_at,
    kubectl,
    owner_note,
    ref_to,
)
from cluster.controller_manager.problems.workloads.owners import Workload
from cluster.controller_manager.workloads.controller_revision import HASH_LABEL, REVISIONS
from cluster.controller_manager.workloads.deployment_revisions import revision_of
from cluster.machinery.objects import Object, controller_of, is_ready, labels_of, name_of, owner_uids


class Rollout(NamedTuple):
    new_pods: Sequence[Object]
    good_revision: int
    """0 if none is known to have worked."""


def rollout_of(observed: Observed, workload: Workload) -> Rollout | None:
    """Return the workload's unfinished rollout. The first installation is none."""
    if workload.about.kind == "Deployment" and len(workload.replica_sets) > 1:
        return _of_deployment(workload)
    if workload.about.kind == workload.obj["kind"] in ("StatefulSet", "DaemonSet"):
        return _by_revisions(observed, workload)
    return None


def _of_deployment(workload: Workload) -> Rollout | None:
    *older, newest = sorted(workload.replica_sets, key=revision_of)
    if (condition(workload.obj, "Progressing") or {}).get("reason") == "NewReplicaSetAvailable":
        return None
    serving = [each for each in older if (each.get("status") or {}).get("readyReplicas")]
    new_pods = [pod for pod in workload.pods if newest["metadata"]["uid"] in owner_uids(pod)]
    # A revision that was created when the Deployment was already unavailable has never worked.
    is_available = (condition(workload.obj, "Available") or {}).get("status") == "True"
    earlier = [each for each in older if is_available or created_at(each) + 2 < changed_at(workload.obj, "Available")]
    return Rollout(new_pods, max(map(revision_of, serving or earlier), default=0))


def _by_revisions(observed: Observed, workload: Workload) -> Rollout | None:
    obj, prefix = workload.obj, f"{workload.about.name}-" * (workload.about.kind == "DaemonSet")
    if (obj["spec"].get("updateStrategy") or {}).get("type") == "OnDelete":
        return None
    numbers = {
        name_of(each).removeprefix(prefix): int(each["revision"])
        for each in observed.all(REVISIONS, workload.about.namespace)
        if (controller_of(each) or {}).get("uid") == obj["metadata"]["uid"]
    }
    newest = max(numbers.values(), default=0)
    revisions = [(pod, numbers.get(labels_of(pod).get(HASH_LABEL, ""), 0)) for pod in workload.pods if is_active(pod)]
    older = [number for pod, number in revisions if number != newest and is_ready(pod)]
    current = numbers.get((obj.get("status") or {}).get("currentRevision", ""), newest)
    if current == newest and all(number == newest for _, number in revisions):
        return None
    good = max(older, default=current if current != newest else 0)
    return Rollout([pod for pod, number in revisions if number == newest], good)


def with_way_out(workload: Workload, rollout: Rollout | None, pod: Object | None, fault: Fault) -> Fault:
    """Return the fault with the command that ends it, if another revision of the workload may not have it."""
    # A StatefulSet replaces a Pod only when it is ready, so it keeps a broken one of an earlier revision.
    deletion = (
        kubectl("delete", ref_to("Pod", pod), "--wait=false") if pod and workload.about.kind == "StatefulSet" else ""
    )
    if rollout and pod and not any(pod is each for each in rollout.new_pods):
        is_held = deletion and is_active(pod) and not (fault.caused_by and fault.caused_by.kind == "Node")
        remedy = "The template has changed since. Delete the Pod, so that the StatefulSet replaces it."
        return replace(fault, remedy=remedy, command=deletion, caused_by=None, culprit=None) if is_held else fault
    if not fault.is_in_template:
        return fault
    if workload.about.kind == workload.obj["kind"] and (note := owner_note(workload.obj)):
        return replace(fault, remedy=f"{fault.remedy} {note}")
    if not rollout or not rollout.good_revision or workload.obj["spec"].get("paused"):
        return fault
    if pod and not pod["spec"].get("nodeName") and any(map(is_ready, rollout.new_pods)):
        return fault  # the revision works, and its Pods may also crowd out those of the earlier one
    undo = kubectl("rollout undo", workload.about, f"--to-revision={rollout.good_revision}")
    remedy = (
        f"{fault.remedy} To see more, run: {fault.command}. The command returns to revision {rollout.good_revision}."
    )
    return replace(fault, remedy=remedy, command=f"{undo} && {deletion}" if deletion else undo)


def deadline_fault(workload: Workload) -> Fault | None:
    """Return the fault of a Deployment whose rollout has exceeded its own deadline."""
    if (condition(workload.obj, "Progressing") or {}).get("reason") != "ProgressDeadlineExceeded":
        return None
    return Fault(
        "ProgressDeadline",
        "It has made no progress within its deadline.",
        "Check its new Pods.",
        kubectl("describe", workload.about),
        changed_at(workload.obj, "Progressing"),
        is_in_template=True,
    )
