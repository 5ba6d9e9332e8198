"""
The CronJob controller: creates Jobs on a schedule.

Source: kube-controller-manager, pkg/controller/cronjob.
"""

import datetime
from collections.abc import Sequence
from zoneinfo import ZoneInfoNotFoundError

from cluster.api import resources
from cluster.client.controller import Controller, Requeue, is_being_emptied
from cluster.client.rest import get_or_none
from cluster.client.written_versions import WrittenVersions
from cluster.clock import utc_now
from cluster.controller_manager.context import CATCH_UP, Context
from cluster.controller_manager.jobs.job import JOBS
from cluster.controller_manager.ownership import BY_CONTROLLER, controller_index, owner_reference
from cluster.controller_manager.pods import condition
from cluster.machinery.cron_schedule import CronError, Schedule, latest_scheduled_time, zone_of
from cluster.machinery.objects import Key, Object, controller_of, copy_object, is_being_deleted, key_of
from cluster.machinery.status_errors import AlreadyExists, ApiError, NotFound
from cluster.machinery.timestamps import format_time, parse_time

CRON_JOBS = resources.named("cronjobs.batch")
SKEW = 0.1  # seconds added to a scheduled time, to tolerate clock skew
SCHEDULED_AT = "batch.kubernetes.io/cronjob-scheduled-timestamp"


def outcome(job: Object) -> str:
    """Return "Complete", "Failed", or "" for a running Job."""
    for kind in ("Complete", "Failed"):
        entry = condition(job, kind)
        if entry is not None and entry["status"] == "True":
            return kind
    return ""


def surplus_history(cron_job: Object, jobs: Sequence[Object]) -> list[Object]:
    """Return the oldest finished Jobs that exceed the history limits."""
    surplus: list[Object] = []
    for kind, field, default in (
        ("Complete", "successfulJobsHistoryLimit", 3),
        ("Failed", "failedJobsHistoryLimit", 1),
    ):
        limit = cron_job["spec"].get(field)
        finished = sorted(
            (job for job in jobs if outcome(job) == kind),
            key=lambda job: (str((job.get("status") or {}).get("startTime") or "never"), str(job["metadata"]["name"])),
        )
        surplus += finished[: max(len(finished) - (default if limit is None else int(limit)), 0)]
    return surplus


def job_of(cron_job: Object, scheduled: datetime.datetime) -> Object:
    """Build the Job for one scheduled time. The name derives from the time, which prevents duplicates."""
    template = copy_object(cron_job["spec"]["jobTemplate"])
    metadata = template.get("metadata") or {}
    namespace, name = key_of(cron_job)
    return {
        "apiVersion": "batch/v1",
        "kind": "Job",
        "metadata": {
            "namespace": namespace,
            "name": f"{name}-{int(scheduled.timestamp()) // 60}",
            "labels": metadata.get("labels") or {},
            "annotations": {**(metadata.get("annotations") or {}), SCHEDULED_AT: _local_time(cron_job, scheduled)},
            "ownerReferences": [owner_reference(cron_job, CRON_JOBS)],
        },
        "spec": template["spec"],
    }


def _local_time(cron_job: Object, scheduled: datetime.datetime) -> str:
    """Format a time in the CronJob's time zone."""
    text = scheduled.astimezone(zone_of(cron_job["spec"].get("timeZone"))).isoformat(timespec="seconds")
    return text.replace("+00:00", "Z")


class CronJobController:
    def __init__(self, context: Context) -> None:
        self._client = context.client
        self._events = context.events("cronjob-controller")
        self._written = WrittenVersions()
        self._cron_jobs = context.informers.of(CRON_JOBS)
        self._jobs = context.informers.of(JOBS)
        self._jobs.add_index(BY_CONTROLLER, controller_index)
        self.controller = Controller("cronjob-controller", self.reconcile, workers=2)
        self._cron_jobs.add_handler(self.controller.enqueue, self._updated, self._deleted)
        self._jobs.add_handler(self._job_changed, lambda _, new: self._job_changed(new), self._job_changed)

    async def run(self) -> None:
        await self.controller.run()

    def _updated(self, old: Object, new: Object) -> None:
        """Requeue an updated CronJob. A new schedule starts at its next time; earlier times are not run."""
        if all(old["spec"].get(name) == new["spec"].get(name) for name in ("schedule", "timeZone")):
            self.controller.enqueue(new)
            return
        now = utc_now()
        try:
            following = Schedule.parse(new["spec"]["schedule"]).next_after(now, zone_of(new["spec"].get("timeZone")))
        except (CronError, ZoneInfoNotFoundError):
            self.controller.enqueue(new)  # the sync reports the error as an Event
            return
        if following is not None:
            self.controller.queue.add_after(key_of(new), (following - now).total_seconds() + SKEW)

    def _deleted(self, cron_job: Object) -> None:
        self._written.forget(cron_job["metadata"]["uid"])

    def _job_changed(self, job: Object) -> None:
        reference = controller_of(job)
        if reference is not None and reference["kind"] == "CronJob":
            self.controller.queue.add(Key(key_of(job).namespace, reference["name"]))

    async def reconcile(self, key: Key) -> Requeue | None:
        cron_job = self._cron_jobs.get(key)
        if cron_job is None:
            return None
        if not self._written.seen(cron_job["metadata"]["uid"]):
            return Requeue(CATCH_UP)
        now = utc_now()
        jobs = self._jobs.by_index(BY_CONTROLLER, cron_job["metadata"]["uid"])
        status = copy_object(cron_job.get("status") or {})
        requeue: Requeue | None = None
        try:
            await self._update_active_jobs(cron_job, status, jobs)
            for job in surplus_history(cron_job, jobs):
                await self._delete(cron_job, job)
            if not cron_job["spec"].get("suspend") and not is_being_deleted(cron_job):
                requeue = await self._run_schedule(cron_job, status, jobs, now)
        finally:
            if not status.get("active"):
                status.pop("active", None)
            if status != (cron_job.get("status") or {}):
                changed = {**copy_object(cron_job), "status": status}
                written = await self._client.update(CRON_JOBS, changed, subresource="status")
                self._written.wrote(cron_job["metadata"]["uid"], self._cron_jobs, written)
        return requeue

    async def _update_active_jobs(self, cron_job: Object, status: Object, jobs: Sequence[Object]) -> None:
        """Update the list of active Jobs. Jobs created by others, such as kubectl, are not added."""
        active = {reference["uid"]: reference for reference in status.get("active") or ()}
        existing = {job["metadata"]["uid"]: job for job in jobs}
        for uid, job in existing.items():
            name, result = job["metadata"]["name"], outcome(job)
            if not result:
                if uid not in active:
                    message = f"Saw a job that the controller did not create or forgot: {name}"
                    self._events.record(cron_job, "Warning", "UnexpectedJob", message)
                continue
            if active.pop(uid, None) is not None:
                message = f"Saw completed job: {name}, condition: {result}"
                self._events.record(cron_job, "Normal", "SawCompletedJob", message)
            ended = (job.get("status") or {}).get("completionTime")
            if ended and ended > str(status.get("lastSuccessfulTime") or ""):
                status["lastSuccessfulTime"] = ended
        for uid, reference in list(active.items()):
            if uid not in existing and await self._is_deleted(reference):
                del active[uid]
                message = f"Active job went missing: {reference['name']}"
                self._events.record(cron_job, "Normal", "MissingJob", message)
        status["active"] = list(active.values())

    async def _is_deleted(self, reference: Object) -> bool:
        return await get_or_none(self._client, JOBS, reference["name"], reference["namespace"]) is None

    async def _run_schedule(
        self, cron_job: Object, status: Object, jobs: Sequence[Object], now: datetime.datetime
    ) -> Requeue | None:
        spec = cron_job["spec"]
        try:
            zone = zone_of(spec.get("timeZone"))
        except ZoneInfoNotFoundError:
            self._events.record(
                cron_job, "Warning", "UnknownTimeZone", f"invalid timeZone: unknown time zone {spec['timeZone']!r}"
            )
            return None
        try:
            schedule = Schedule.parse(spec["schedule"])
        except CronError as error:  # stored before validation rejected it
            message = f'unparseable schedule: "{spec["schedule"]}" : {error}'
            self._events.record(cron_job, "Warning", "UnparseableSchedule", message)
            return None
        after = parse_time(status.get("lastScheduleTime") or cron_job["metadata"]["creationTimestamp"])
        deadline = spec.get("startingDeadlineSeconds")
        if deadline is not None and deadline < (now - after).total_seconds():
            after = now - datetime.timedelta(seconds=deadline)
        due, missed = latest_scheduled_time(schedule, after, now, zone)
        if missed > 100:
            self._events.record(
                cron_job,
                "Warning",
                "TooManyMissedTimes",
                "too many missed start times. Set or decrease .spec.startingDeadlineSeconds or check clock skew",
            )
        if due is not None:
            await self._start(cron_job, status, jobs, due)
        following = schedule.next_after(now, zone)
        return None if following is None else Requeue(max((following - now).total_seconds(), 0.0) + SKEW)

    async def _start(self, cron_job: Object, status: Object, jobs: Sequence[Object], due: datetime.datetime) -> None:
        policy = cron_job["spec"].get("concurrencyPolicy") or "Allow"
        active = status["active"]
        wanted = job_of(cron_job, due)
        name = wanted["metadata"]["name"]
        if any(reference["name"] == name for reference in active) or status.get("lastScheduleTime") == format_time(due):
            return
        if policy == "Forbid" and active:
            message = "Not starting job because prior execution is running and concurrency policy is Forbid"
            self._events.record(cron_job, "Normal", "JobAlreadyActive", message)
            return
        if policy == "Replace":
            for job in [job for job in jobs if any(job["metadata"]["uid"] == r["uid"] for r in active)]:
                await self._delete(cron_job, job)
            active.clear()
        try:
            job = await self._client.create(JOBS, wanted)
        except AlreadyExists:  # created just before a restart, or by another client
            job = await self._client.get(JOBS, name, namespace=key_of(cron_job).namespace)
            if (controller_of(job) or {}).get("uid") != cron_job["metadata"]["uid"]:
                return
        except ApiError as error:
            if not is_being_emptied(error):
                self._events.record(
                    cron_job, "Warning", "FailedCreate", f"Error creating job: {error}", cause=error.cause
                )
            raise
        else:
            self._written.wrote(cron_job["metadata"]["uid"], self._jobs, job)
            self._events.record(cron_job, "Normal", "SuccessfulCreate", f"Created job {name}")
        if not outcome(job):
            active.append(_reference(job))
        status["lastScheduleTime"] = format_time(due)

    async def _delete(self, cron_job: Object, job: Object) -> None:
        namespace, name = key_of(job)
        try:
            last = await self._client.delete(
                JOBS, name, namespace=namespace, options={"propagationPolicy": "Background"}
            )
        except NotFound:
            return
        except ApiError as error:
            self._events.record(cron_job, "Warning", "FailedDelete", f"Deleted job: {error}")
            raise
        self._written.wrote(cron_job["metadata"]["uid"], self._jobs, last)
        self._events.record(cron_job, "Normal", "SuccessfulDelete", f"Deleted job {name}")


def _reference(job: Object) -> Object:
    metadata = job["metadata"]
    return {
        "apiVersion": "batch/v1",
        "kind": "Job",
        "namespace": metadata["namespace"],
        "name": metadata["name"],
        "uid": metadata["uid"],
        "resourceVersion": metadata["resourceVersion"],
    }
