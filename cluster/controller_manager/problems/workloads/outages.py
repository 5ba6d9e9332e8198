"""Decides which workloads are down, short of Pods or stuck in a rollout, and for which fault. Pure."""

from collections.abc import Sequence
from dataclasses import replace
from typing import NamedTuple

from cluster.controller_manager.pods import is_active, is_terminating, ready_since
from cluster.controller_manager.problems.hosts.silence import silent_nodes
from cluster.controller_manager.problems.observed import Observed
from cluster.controller_manager.problems.workloads.faults import Fault, created_at, kubectl, seconds_of
from cluster.controller_manager.problems.workloads.owners import Workload, owners_in
from cluster.controller_manager.problems.workloads.pods import is_serving, pod_fault
from cluster.controller_manager.problems.workloads.refusals import refusal_fault
from cluster.controller_manager.problems.workloads.rollouts import deadline_fault, rollout_of, with_way_out
from cluster.machinery.objects import Object, name_of, owner_uids

DOWN, DEGRADED = "ApplicationDown", "ApplicationDegraded"
STUCK = {"Deployment": "KubeDeploymentRolloutStuck", "StatefulSet": "RolloutStuck", "DaemonSet": "RolloutStuck"}
_EXAMINED = 20
"""The number of a workload's unready Pods whose faults are compared."""
_CREATING_SECONDS = 150.0
"""A controller retries at least every two minutes."""
_INSTALLING_SECONDS = 600.0
_FIRST_BOOT_SECONDS = 180.0
_LONGEST_BACKOFF = 330.0
_NEEDS_OTHERS = ("CrashLoop", "InitContainer", "ReadinessProbe", "LivenessProbe", "StartupProbe")


class Outage(NamedTuple):
    reason: str
    workload: Workload
    fault: Fault
    """It may still be a normal part of starting."""


def outages_in(observed: Observed) -> list[Outage]:
    """Use it with `observed.shared`."""
    now, silent, found = observed.now.timestamp(), observed.shared(silent_nodes), []
    workloads = [each for each in observed.shared(owners_in).workloads if each.wanted and not each.is_task]
    for workload in workloads:
        is_hit = silent and any(pod["spec"].get("nodeName") in silent for pod in workload.pods)
        unready = [pod for pod in (workload.pods if is_hit else workload.unsettled) if not is_serving(pod, silent, now)]
        is_short = len(workload.pods) - len(unready) < workload.wanted
        if (is_short or unready or _is_behind(workload)) and (outage := _outage(observed, workload, unready)):
            found.append(outage)
    return [_while_installing(each, found, workloads, now) for each in found]


def _is_behind(workload: Workload) -> bool:
    """Return whether a Deployment lacks Pods of its newest revision."""
    return len(workload.replica_sets) > 1 and workload.obj.get("status", {}).get("updatedReplicas", 0) < workload.wanted


def _outage(observed: Observed, workload: Workload, unready: Sequence[Object]) -> Outage | None:
    serving, rollout = len(workload.pods) - len(unready), rollout_of(observed, workload)
    has_enough = serving >= workload.wanted
    if has_enough and (rollout is None or workload.obj["spec"].get("paused")):
        return None
    faults = _faults(observed, workload, unready)
    if not faults:
        late = deadline_fault(workload)
        return Outage(STUCK["Deployment"], workload, with_way_out(workload, rollout, None, late)) if late else None
    # Before a workload is down, each of its Pods has had its time to start.
    pod, fault = min(faults, key=lambda each: _rank(each[1], latest_first=not serving))
    if not serving and fault.since:
        times = (each.since for _, each in faults if each is fault or each.cause != "Terminating")
        fault = replace(fault, since=max(times))
    is_new = rollout is not None and (pod is None or any(pod is each for each in rollout.new_pods))
    is_stuck = has_enough or (is_new and not fault.caused_by and not workload.obj["spec"].get("paused"))
    reason = DOWN if not serving else STUCK[workload.about.kind] if is_stuck else DEGRADED
    return Outage(reason, workload, with_way_out(workload, rollout, pod, fault))


def _rank(fault: Fault, *, latest_first: bool) -> tuple[bool, bool, float]:
    """A real fault comes before a slow start, and one of the workload's own before one that has its own problem."""
    due = fault.since + fault.patience
    return bool(fault.patience), bool(fault.caused_by), -due if latest_first and fault.patience else due


def _faults(observed: Observed, workload: Workload, unready: Sequence[Object]) -> list[tuple[Object | None, Fault]]:
    """Return the faults of the Pods that do not serve, and of those that are missing."""
    is_bare = workload.about.kind == "Pod"
    waiting = sorted(
        (pod for pod in unready if is_bare or is_active(pod)), key=lambda pod: (created_at(pod), name_of(pod))
    )
    leaving = [pod for pod in unready if is_terminating(pod)]
    # A Pod that is being replaced holds its node's resources until its grace period ends.
    gone_at = max((seconds_of(pod["metadata"]["deletionTimestamp"]) for pod in leaving), default=0.0)
    faults: list[tuple[Object | None, Fault]] = []
    for pod in waiting[:_EXAMINED]:
        fault = pod_fault(observed, pod)
        is_crowded_out = fault.is_in_template and not pod["spec"].get("nodeName")
        faults.append((pod, replace(fault, since=max(fault.since, gone_at)) if is_crowded_out else fault))
    creator, active = workload.creator, [pod for pod in workload.pods if is_active(pod)]
    missing = workload.wanted - len(active)
    if workload.replica_sets:
        own = sum(creator["metadata"]["uid"] in owner_uids(pod) for pod in active)
        missing = max(missing, creator["spec"].get("replicas", 1) - own)
    if missing <= 0 or is_bare:
        return faults
    if refusal := refusal_fault(observed, creator, workload.pods, missing):
        return [*faults, (None, replace(refusal, since=max(refusal.since, gone_at)))]
    faults += [(pod, pod_fault(observed, pod)) for pod in leaving[:_EXAMINED]]
    if faults or len(active) >= workload.wanted:
        return faults
    text, remedy = "Its controller has not created the Pods.", "Check its Events, and whether it is paused."
    return [(None, Fault("PodsMissing", text, remedy, kubectl("describe", workload.about), patience=_CREATING_SECONDS))]


def _while_installing(outage: Outage, outages: Sequence[Outage], workloads: Sequence[Workload], now: float) -> Outage:
    """Give a new workload more time, because it initializes its data, and may fail until its database has started."""
    workload, fault = outage.workload, outage.fault
    if fault.cause not in _NEEDS_OTHERS or not _is_new(workload, now) or not (fault.patience or fault.failed_at):
        return outage

    def is_neighbor(other: Workload) -> bool:
        return other.about.namespace == workload.about.namespace and other is not workload and _is_new(other, now)

    if any(is_neighbor(each.workload) and _is_booting(each.fault, now) for each in outages):
        return outage._replace(fault=replace(fault, since=now, patience=_FIRST_BOOT_SECONDS))
    if not fault.failed_at:
        return outage._replace(fault=replace(fault, patience=max(fault.patience, _FIRST_BOOT_SECONDS)))
    times = (ready_since(pod) for other in workloads if is_neighbor(other) for pod in other.pods)
    started = max((time.timestamp() for time in times if time), default=0.0)
    if started >= fault.failed_at:  # its next attempt may succeed
        return outage._replace(fault=replace(fault, since=started, patience=_LONGEST_BACKOFF))
    return outage


def _is_new(workload: Workload, now: float) -> bool:
    return now - created_at(workload.obj) < _INSTALLING_SECONDS


def _is_booting(fault: Fault, now: float) -> bool:
    patience = max(fault.patience, _FIRST_BOOT_SECONDS)
    return bool(fault.patience and fault.since and not fault.failed_at) and now < fault.since + patience
