"""
Compute a Job's status from its Pods. Pure.

Every Pod has a finalizer until it is counted, so deleted Pods are not lost. `Tally` is a snapshot of a Job and its
Pods. `find_end` decides whether the Job is finished. `note_ended_pods` lists finished Pods in the status and returns
those whose finalizer can be removed. `settle_counts` adds Pods without the finalizer to the counters.
Source: kube-controller-manager, pkg/controller/job/job_controller.go.
"""

import datetime
from collections.abc import Collection, Sequence
from dataclasses import dataclass, field

from cluster.controller_manager.jobs.index_set import IndexSet
from cluster.controller_manager.jobs.job_backoff import finished_at
from cluster.controller_manager.jobs.job_indexes import (
    all_failures_before,
    failures_before,
    format_indexes,
    has_limit_per_index,
    is_indexed,
    parse_indexes,
    valid_index,
)
from cluster.controller_manager.jobs.job_policies import match_failure_policy, met_success_rule
from cluster.controller_manager.pods import condition, is_active, is_terminating, phase, restart_count
from cluster.machinery.objects import Object, copy_object, is_ready
from cluster.machinery.timestamps import format_time, parse_time

FINALIZER = "batch.kubernetes.io/job-tracking"
CONTROLLER = "kubernetes.io/job-controller"
MAX_UNCOUNTED = 500
"""Maximum number of Pods listed in `uncountedTerminatedPods`."""

SUCCEEDING, COMPLETE = "SuccessCriteriaMet", "Complete"
FAILING, FAILED = "FailureTarget", "Failed"


@dataclass(frozen=True, slots=True)
class Ending:
    """Why a Job is finishing. An interim condition is set first, and the final one once all Pods have terminated."""

    kind: str
    """SuccessCriteriaMet or FailureTarget."""
    reason: str
    message: str

    @property
    def final(self) -> str:
        return COMPLETE if self.kind == SUCCEEDING else FAILED


def is_finished(job: Object) -> bool:
    return any((c := condition(job, kind)) is not None and c["status"] == "True" for kind in (COMPLETE, FAILED))


def is_suspended(job: Object) -> bool:
    return bool(job["spec"].get("suspend"))


def is_managed_elsewhere(job: Object) -> bool:
    return job["spec"].get("managedBy") not in (None, CONTROLLER)


def is_tracked(pod: Object) -> bool:
    return FINALIZER in (pod["metadata"].get("finalizers") or ())


def replaces_failed_only(job: Object) -> bool:
    """Return whether a terminating Pod is replaced only after it has fully terminated."""
    return job["spec"].get("podReplacementPolicy") == "Failed" or bool(job["spec"].get("podFailurePolicy"))


def has_failed(job: Object, pod: Object) -> bool:
    """Return whether the Pod counts as failed. A terminating Pod does, unless the Job waits for it to terminate."""
    if phase(pod) == "Failed":
        return True
    return not replaces_failed_only(job) and is_terminating(pod)


@dataclass(slots=True)
class Tally:
    """A snapshot of a Job and its Pods. `job` is a copy whose status is updated in place."""

    job: Object
    pods: Sequence[Object]
    active: list[Object] = field(init=False)
    ready: int = field(init=False)
    terminating: int = field(init=False)
    new_succeeded: list[Object] = field(init=False)
    new_failed: list[Object] = field(init=False)
    succeeded: int = field(init=False)
    failed: int = field(init=False)
    """`succeeded` and `failed` include Pods that are not yet in the status counters."""
    known_indexes: IndexSet = field(default_factory=IndexSet)
    """Completed indexes already recorded in the status."""
    completed: IndexSet = field(default_factory=IndexSet)
    failed_indexes: IndexSet = field(default_factory=IndexSet)
    """Indexes that reached their backoff limit or matched a FailIndex rule."""
    awaiting: dict[int, Object] = field(default_factory=dict)
    """The last failed Pod of each index that will be retried. Its replacement inherits the failure count."""

    def __post_init__(self) -> None:
        job = self.job
        status = job.setdefault("status", {})
        uncounted = status.setdefault("uncountedTerminatedPods", {}) or {}
        status["uncountedTerminatedPods"] = uncounted
        self.active = [pod for pod in self.pods if is_active(pod)]
        self.ready = sum(is_ready(pod) for pod in self.active)
        self.terminating = sum(is_terminating(pod) for pod in self.pods)
        noted = {kind: set(uncounted.get(kind) or ()) for kind in ("succeeded", "failed")}
        fresh = [pod for pod in self.pods if is_tracked(pod) and self._has_place(pod)]
        self.new_succeeded = [p for p in fresh if phase(p) == "Succeeded" and _uid(p) not in noted["succeeded"]]
        self.new_failed = [p for p in fresh if has_failed(job, p) and _uid(p) not in noted["failed"]]
        counting = sum(match_failure_policy(job["spec"].get("podFailurePolicy"), pod).counts for pod in self.new_failed)
        self.succeeded = int(status.get("succeeded") or 0) + len(self.new_succeeded) + len(noted["succeeded"])
        self.failed = int(status.get("failed") or 0) + counting + len(noted["failed"])
        if is_indexed(job):
            self._read_indexes(fresh)

    def _has_place(self, pod: Object) -> bool:
        return not is_indexed(self.job) or valid_index(self.job, pod) is not None

    def _read_indexes(self, fresh: Sequence[Object]) -> None:
        job, status = self.job, self.job["status"]
        completions = int(job["spec"].get("completions") or 0)
        self.known_indexes = parse_indexes(status.get("completedIndexes") or "", completions)
        ended = {valid_index(job, pod) for pod in fresh if phase(pod) == "Succeeded"}
        self.completed = self.known_indexes.with_indexes(ended)
        self.succeeded = len(self.completed)
        if has_limit_per_index(job):
            lost = {valid_index(job, pod) for pod in fresh if _fails_index(job, pod)}
            self.failed_indexes = parse_indexes(status.get("failedIndexes") or "", completions).with_indexes(lost)
            self._read_awaiting(fresh)

    def _read_awaiting(self, fresh: Sequence[Object]) -> None:
        settled = self.completed | self.failed_indexes | self.indexes_of(self.active)
        for pod in fresh:
            index = valid_index(self.job, pod)
            if index is None or index in settled or not has_failed(self.job, pod):
                continue
            before = self.awaiting.get(index)
            if before is None or (
                all_failures_before(before) <= all_failures_before(pod) and finished_at(before) <= finished_at(pod)
            ):
                self.awaiting[index] = pod

    def indexes_of(self, pods: Sequence[Object]) -> IndexSet:
        return IndexSet().with_indexes(valid_index(self.job, pod) for pod in pods)

    def settled_indexes(self) -> IndexSet:
        """Return the indexes that need no new Pod: completed, failed or active."""
        busy = self.indexes_of(self.active)
        if replaces_failed_only(self.job):
            busy |= self.indexes_of([pod for pod in self.pods if is_terminating(pod)])
        return self.completed | self.failed_indexes | busy


def _uid(pod: Object) -> str:
    return str(pod["metadata"]["uid"])


def _fails_index(job: Object, pod: Object) -> bool:
    if not has_failed(job, pod):
        return False
    result = match_failure_policy(job["spec"].get("podFailurePolicy"), pod)
    if result.action == "FailIndex":
        return True
    return result.counts and failures_before(pod) >= int(job["spec"]["backoffLimitPerIndex"])


# --- completion and failure ---


def find_end(tally: Tally, now: datetime.datetime) -> Ending | None:
    """Return why the Job is finishing (failures, deadline or successPolicy). An interim condition is final."""
    job, spec = tally.job, tally.job["spec"]
    for kind in (SUCCEEDING, FAILING):
        existing = condition(job, kind)
        if existing is not None and existing["status"] == "True":
            return Ending(kind, existing.get("reason") or "", existing.get("message") or "")
    for pod in tally.pods:
        if spec.get("podFailurePolicy") and has_failed(job, pod):
            result = match_failure_policy(spec["podFailurePolicy"], pod)
            if result.action == "FailJob":
                return Ending(FAILING, "PodFailurePolicy", result.message)
    if tally.failed > backoff_limit(job) or _restarted_too_often(job, tally.pods):
        return Ending(FAILING, "BackoffLimitExceeded", "Job has reached the specified backoff limit")
    if seconds_to_deadline(job, now) == 0.0:
        return Ending(FAILING, "DeadlineExceeded", "Job was active longer than specified deadline")
    return _end_by_indexes(tally) if is_indexed(job) else None


def _end_by_indexes(tally: Tally) -> Ending | None:
    spec, lost = tally.job["spec"], len(tally.failed_indexes)
    most = spec.get("maxFailedIndexes")
    if most is not None and lost > int(most):
        message = "Job has exceeded the specified maximal number of failed indexes"
        return Ending(FAILING, "MaxFailedIndexesExceeded", message)
    if lost and lost + len(tally.completed) >= int(spec.get("completions") or 0):
        return Ending(FAILING, "FailedIndexes", "Job has failed indexes")
    rule = met_success_rule(tally.job, tally.completed)
    return None if rule is None else Ending(SUCCEEDING, "SuccessPolicy", f"Matched rules at index {rule}")


def completed_end(job: Object, succeeded: int, active: int) -> Ending | None:
    """Return the normal completion: enough Pods succeeded (one, for a work queue) and none is active."""
    completions = job["spec"].get("completions")
    enough = succeeded > 0 if completions is None else succeeded >= int(completions)
    if not enough or active:
        return None
    return Ending(SUCCEEDING, "CompletionsReached", "Reached expected number of succeeded pods")


def backoff_limit(job: Object) -> int:
    limit = job["spec"].get("backoffLimit")
    return 6 if limit is None else int(limit)


def _restarted_too_often(job: Object, pods: Sequence[Object]) -> bool:
    """Return whether container restarts reached the backoff limit, with restartPolicy OnFailure."""
    if job["spec"]["template"]["spec"].get("restartPolicy") != "OnFailure":
        return False
    restarts = sum(
        restart_count(container)
        for pod in pods
        if phase(pod) in ("Running", "Pending")
        for kind in ("initContainerStatuses", "containerStatuses")
        for container in (pod.get("status") or {}).get(kind) or ()
    )
    return restarts >= max(backoff_limit(job), 1)


def seconds_to_deadline(job: Object, now: datetime.datetime) -> float | None:
    deadline, started = job["spec"].get("activeDeadlineSeconds"), (job.get("status") or {}).get("startTime")
    if deadline is None or not started or is_suspended(job):
        return None
    return max(float(deadline) - (now - parse_time(started)).total_seconds(), 0.0)


# --- parallelism ---


def wanted_active(job: Object, succeeded: int, active: int) -> int:
    """Return the desired number of active Pods."""
    spec = job["spec"]
    if is_suspended(job):
        return 0
    parallelism = 1 if spec.get("parallelism") is None else int(spec["parallelism"])
    completions = spec.get("completions")
    if completions is None:
        return active if succeeded > 0 else parallelism  # work queue: no new Pods after the first success
    return min(parallelism, max(int(completions) - succeeded, 0))


# --- status updates ---


def note_ended_pods(tally: Tally, ending: Ending | None) -> tuple[list[Object], bool]:
    """
    Add finished Pods to `uncountedTerminatedPods`.

    Return the Pods whose finalizer can be removed once the status is stored, and whether all Pods were processed.
    """
    job, status = tally.job, tally.job["status"]
    uncounted: dict[str, list[str]] = {
        kind: list(status["uncountedTerminatedPods"].get(kind) or ()) for kind in ("succeeded", "failed")
    }
    indexed, new_indexes = is_indexed(job), 0
    released: list[Object] = []
    complete = True
    for pod in sorted(tally.pods, key=lambda p: _order(job, p)) if indexed else tally.pods:
        if not is_tracked(pod) or not _may_be_released(tally, pod, ending):
            continue
        released.append(pod)
        uid, index = _uid(pod), valid_index(job, pod)
        if phase(pod) == "Succeeded" and uid not in uncounted["failed"]:
            if indexed:
                # the index prevents double counting
                new_indexes += index is not None and index not in tally.known_indexes
            elif uid not in uncounted["succeeded"]:
                uncounted["succeeded"].append(uid)
        elif has_failed(job, pod) or (ending is not None and ending.kind == FAILING):
            # When a Job fails, its running Pods count as failed.
            counts = match_failure_policy(job["spec"].get("podFailurePolicy"), pod).counts
            if uid not in uncounted["failed"] and counts and (not indexed or index is not None):
                uncounted["failed"].append(uid)
        if new_indexes + len(uncounted["succeeded"]) + len(uncounted["failed"]) >= MAX_UNCOUNTED:
            complete = False
            break
    status["uncountedTerminatedPods"] = {kind: uids for kind, uids in uncounted.items() if uids}
    if indexed:
        _put(status, "succeeded", len(tally.completed))
        _put(status, "completedIndexes", format_indexes(tally.completed))
        if has_limit_per_index(job):
            status["failedIndexes"] = format_indexes(tally.failed_indexes)
        else:
            status.pop("failedIndexes", None)
    return released, complete


def _order(job: Object, pod: Object) -> int:
    index = valid_index(job, pod)
    return -1 if index is None else index


def _may_be_released(tally: Tally, pod: Object, ending: Ending | None) -> bool:
    if tally.job["metadata"].get("deletionTimestamp") or ending is not None or phase(pod) == "Succeeded":
        return True
    if not has_failed(tally.job, pod):
        return False
    index = valid_index(tally.job, pod)
    return index is None or tally.awaiting.get(index) is not pod


def settle_counts(status: Object, tracked: Collection[str]) -> None:
    """Move uncounted Pods into the counters, except those in `tracked`, which still have the finalizer."""
    uncounted = status.get("uncountedTerminatedPods") or {}
    left = {}
    for kind in ("succeeded", "failed"):
        uids = uncounted.get(kind) or []
        still = [uid for uid in uids if uid in tracked]
        _put(status, kind, int(status.get(kind) or 0) + len(uids) - len(still))
        if still:
            left[kind] = still
    status["uncountedTerminatedPods"] = left


def _put(status: Object, name: str, value: object) -> None:
    """Set a status field, omitting zero values as upstream's JSON does."""
    if value:
        status[name] = value
    else:
        status.pop(name, None)


def note_numbers(status: Object, *, active: int, ready: int, terminating: int) -> None:
    _put(status, "active", active)
    status["ready"], status["terminating"] = ready, terminating


def set_condition(status: Object, kind: str, holds: str, reason: str, message: str, now: datetime.datetime) -> bool:
    """Set a condition and return whether it changed. An absent condition is not added as False."""
    stamp = format_time(now)
    fresh = {
        "type": kind,
        "status": holds,
        "lastProbeTime": stamp,
        "lastTransitionTime": stamp,
        "reason": reason,
        "message": message,
    }
    conditions = status.setdefault("conditions", [])
    for position, before in enumerate(conditions):
        if before["type"] == kind:
            if all(before.get(k) == fresh[k] for k in ("status", "reason", "message")):
                return False
            conditions[position] = fresh
            return True
    if holds == "False":
        if not conditions:
            del status["conditions"]
        return False
    conditions.append(fresh)
    return True


def announce(status: Object, ending: Ending, now: datetime.datetime) -> None:
    existing = next((c for c in status.get("conditions") or () if c["type"] == ending.kind), None)
    if existing is None or existing["status"] != "True":
        set_condition(status, ending.kind, "True", ending.reason, ending.message, now)


def conclude(status: Object, ending: Ending, now: datetime.datetime) -> bool:
    """Set the final condition unless Pods are uncounted or terminating. Return whether it was set."""
    if any(status["uncountedTerminatedPods"].values()) or status.get("terminating"):
        return False
    set_condition(status, ending.final, "True", ending.reason, ending.message, now)
    if ending.final == COMPLETE:
        status["completionTime"] = format_time(now)
    return True


def note_suspension(job: Object, status: Object, now: datetime.datetime) -> str:
    """
    Update the Suspended condition and the start time, which is cleared on suspend and reset on resume.

    Return "Suspended" or "Resumed" on a transition, otherwise "".
    """
    if is_suspended(job):
        if not set_condition(status, "Suspended", "True", "JobSuspended", "Job suspended", now):
            return ""
        status.pop("startTime", None)
        return "Suspended"
    if not set_condition(status, "Suspended", "False", "JobResumed", "Job resumed", now):
        return ""
    status["startTime"] = format_time(now)
    return "Resumed"


def take_tally(job: Object, pods: Sequence[Object], now: datetime.datetime) -> Tally:
    """Return a Tally of a copy of the Job, setting its start time unless it is suspended or already started."""
    copied = copy_object(job)
    if not is_suspended(job):
        copied.setdefault("status", {}).setdefault("startTime", format_time(now))
    return Tally(copied, pods)
