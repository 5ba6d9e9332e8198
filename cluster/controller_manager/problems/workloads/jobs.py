"""Finds the Jobs that have failed or cannot start, and the CronJobs that miss their schedule. Pure."""

import datetime as dt
from collections import defaultdict
from collections.abc import Iterator, Sequence
from dataclasses import replace
from zoneinfo import ZoneInfoNotFoundError

from cluster.controller_manager.jobs.cron_job import CRON_JOBS, outcome
from cluster.controller_manager.jobs.job import JOBS
from cluster.controller_manager.jobs.job_status import is_suspended
from cluster.controller_manager.pods import condition, is_active, phase
from cluster.controller_manager.problems.hosts.silence import silent_nodes
from cluster.controller_manager.problems.observed import Observed
from cluster.controller_manager.problems.workloads.containers import containers_of, exit_fault
from cluster.controller_manager.problems.workloads.faults import Fault, created_at, kubectl, ref_to, seconds_of
from cluster.controller_manager.problems.workloads.owners import owners_in
from cluster.controller_manager.problems.workloads.pods import eviction_fault, is_serving, pod_fault
from cluster.controller_manager.problems.workloads.refusals import refusal_fault
from cluster.machinery.cron_schedule import CronError, Schedule, zone_of
from cluster.machinery.objects import Object, controller_of, name_of
from cluster.problems import Problem, Ref

FAILED = "KubeJobFailed"
_FAILED_DELAY = 120.0
_WHILE_RUNNING = ("ReadinessProbe", "StartupProbe", "ReadinessGate")
_LATE_SECONDS = 300.0
_OVERLAP_SECONDS = 3600.0


def find_job_problems(observed: Observed) -> Iterator[Problem]:
    owners = observed.shared(owners_in)
    runs: dict[str, list[Object]] = defaultdict(list)
    for job in observed.all(JOBS):
        if owners.is_ignored(job):
            continue
        owner, about, result = controller_of(job) or {}, ref_to("Job", job), outcome(job)
        if owner.get("kind") == CRON_JOBS.kind:
            runs[owner["uid"]].append(job)
            about = Ref(CRON_JOBS.kind, about.namespace, owner["name"])
        elif result == "Failed":
            fault = _failure(observed, job)
            remedy = f"{fault.remedy} This problem ends when you delete the Job."
            yield fault.problem(FAILED, about, f"{about} has failed.", remedy=remedy, delay=_FAILED_DELAY)
        if not result and not is_suspended(job):
            yield from _stuck(observed, about, owners.pods.get(job["metadata"]["uid"], ()), job)
    for task in owners.workloads:
        if task.is_task:
            yield from _stuck(observed, task.about, task.pods, None)
    for cron_job in observed.all(CRON_JOBS):
        if not is_suspended(cron_job) and not owners.is_ignored(cron_job):
            own = runs[cron_job["metadata"]["uid"]]
            yield from _last_run(observed, cron_job, own)
            yield from _missed_run(observed, cron_job, own)


def _failure(observed: Observed, job: Object) -> Fault:
    failed, describe = condition(job, "Failed") or {}, kubectl("describe", ref_to("Job", job))
    pods = [pod for pod in observed.shared(owners_in).pods.get(job["metadata"]["uid"], ()) if phase(pod) == "Failed"]
    fault = Fault("PodFailed", "Its Pods have failed too often.", "Read its Events.", describe)
    if failed.get("reason") == "DeadlineExceeded":
        fault = Fault("DeadlineExceeded", "It did not finish in time.", "Check its activeDeadlineSeconds.", describe)
    elif pods:
        pod = max(pods, key=lambda each: (created_at(each), name_of(each)))
        exited = next((each for each in containers_of(pod) if each.last_exit.get("exitCode")), None)
        fault = eviction_fault(pod) if exited is None or pod["status"].get("reason") else exit_fault(observed, exited)
        fault = replace(fault, cause="ExitCode") if fault.cause == "CrashLoop" else fault
    return replace(fault, since=seconds_of(failed.get("lastTransitionTime")))


def _stuck(observed: Observed, about: Ref, pods: Sequence[Object], job: Object | None) -> Iterator[Problem]:
    """Yield a problem if none of the Pods runs. They need not be ready."""
    now, active = observed.now.timestamp(), sorted(filter(is_active, pods), key=name_of)
    if any(is_serving(pod, observed.shared(silent_nodes), now) for pod in active):
        return
    fault = pod_fault(observed, active[0]) if active else job and refusal_fault(observed, job, pods, 1)
    if fault and fault.is_overdue(now) and fault.cause not in _WHILE_RUNNING:
        grace, delay = fault.patience + 60, fault.patience + (300 if job else 900)
        yield fault.problem("JobStuck", about, f"{about} cannot run.", grace=grace, delay=delay, can_explain=True)


def _last_run(observed: Observed, cron_job: Object, jobs: Sequence[Object]) -> Iterator[Problem]:
    """Yield a problem from the failure of a run until the next success, also if the failed Job has been deleted."""
    about, status = ref_to(CRON_JOBS.kind, cron_job), cron_job.get("status") or {}
    succeeded = seconds_of(status.get("lastSuccessfulTime"))
    failed = max((job for job in jobs if outcome(job) == "Failed"), key=created_at, default=None)
    fault = _failure(observed, failed) if failed else None
    if fault is None or fault.since < succeeded:
        # A Job with no time to live may have succeeded without the controller having seen it.
        spec = cron_job["spec"]
        is_removed = spec.get("failedJobsHistoryLimit") == 0 or spec["jobTemplate"]["spec"].get(
            "ttlSecondsAfterFinished"
        )
        has_failed = (is_removed and not status.get("active")) or (FAILED, str(about), "") in observed.shown
        if not has_failed or seconds_of(status.get("lastScheduleTime")) <= succeeded:
            return
        remedy = "To keep the log of a failed run, raise failedJobsHistoryLimit and ttlSecondsAfterFinished."
        fault = Fault("JobDeleted", "Its Job no longer exists.", remedy, kubectl("describe", about))
    remedy = f"{fault.remedy} This problem ends when a run succeeds."
    yield fault.problem(
        FAILED, about, f"The last run of {about} has failed.", remedy=remedy, grace=10, delay=_FAILED_DELAY
    )


def _missed_run(observed: Observed, cron_job: Object, jobs: Sequence[Object]) -> Iterator[Problem]:
    about, spec, status = ref_to(CRON_JOBS.kind, cron_job), cron_job["spec"], cron_job.get("status") or {}
    # A changed or resumed schedule does not run the earlier times.
    writes = [
        each.get("time") for each in cron_job["metadata"].get("managedFields") or () if not each.get("subresource")
    ]
    after = max(created_at(cron_job), *map(seconds_of, (status.get("lastScheduleTime"), *writes)))
    describe = kubectl("describe", about)
    try:
        zone = zone_of(spec.get("timeZone"))
        due = Schedule.parse(spec["schedule"]).next_after(dt.datetime.fromtimestamp(after, dt.UTC), zone)
    except (CronError, ZoneInfoNotFoundError):
        fault = Fault("InvalidSchedule", "Its schedule or time zone is invalid.", "Correct it.", describe, after)
    else:
        if due is None or (observed.now - due).total_seconds() < _LATE_SECONDS:
            return
        if spec.get("concurrencyPolicy") == "Forbid" and status.get("active"):
            text, remedy = "The previous run has not ended.", "Find out what its Job waits for, or delete that Job."
            fault = Fault("PreviousRunActive", text, remedy, describe, patience=_OVERLAP_SECONDS, caused_by=about)
        else:
            late = Fault("DeadlineMissed", "No Job was started in time.", "Raise startingDeadlineSeconds.", describe)
            fault = refusal_fault(observed, cron_job, jobs, 1) or late
        fault = replace(fault, since=due.timestamp())
    grace = max(fault.patience, _LATE_SECONDS)
    yield fault.problem("CronJobMissed", about, f"{about} has missed its schedule.", grace=grace, delay=grace + 60)
