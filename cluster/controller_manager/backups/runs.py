"""Carry out one BackupSchedule or VolumeRestore, and report its status."""

import asyncio
import datetime as dt
from collections.abc import Iterable

from cluster.api.resources import NAMESPACES, PODS, SECRETS, Resource
from cluster.backups.backup import WARNING, BackupRequest, back_up
from cluster.backups.catalog import Backup, Consistency
from cluster.backups.errors import BackupError, Reason
from cluster.backups.kinds import CLAIMS, RESTORES, WORKLOADS, kind_of
from cluster.backups.repository import Repository, declared_repository
from cluster.backups.restore import RestoreRequest, find_backup, invalidate_marks, restore_volumes
from cluster.backups.schedules import failure_of, is_overdue, last_backup_time, must_wait_for, next_time
from cluster.backups.selection import list_all, select
from cluster.client.events import EventRecorder
from cluster.client.metrics import Gauge
from cluster.client.rest import ApiClient
from cluster.clock import utc_now
from cluster.controller_manager.conditions import with_condition
from cluster.machinery.labels import selector_of
from cluster.machinery.objects import Object, key_of, name_of
from cluster.machinery.status_errors import ApiError
from cluster.machinery.timestamps import format_time, parse_time

FIRST_RETRY, LAST_RETRY = 5.0, 120.0  # seconds
_LAST_BACKUP_RETRY = 3600.0
_MESSAGE_LENGTH = 2000

FAILED = Gauge("hanse_backup_failed", "1 if the last attempt of a BackupSchedule failed.", ("namespace", "schedule"))
OVERDUE = Gauge(
    "hanse_backup_overdue", "1 if a scheduled backup is missing an hour after its time.", ("namespace", "schedule")
)
NEWEST = Gauge(
    "hanse_backup_last_success_timestamp_seconds", "The time of the newest backup, or 0.", ("namespace", "schedule")
)


class _Run:
    def __init__(self, client: ApiClient, events: EventRecorder, kind: Resource, obj: Object) -> None:
        self._client, self._events, self._kind, self._object = client, events, kind, obj
        self._namespace, self._name = key_of(obj)
        self._spec, self._uid = obj["spec"], obj["metadata"]["uid"]
        self._warnings: list[str] = []

    @property
    def _status(self) -> Object:
        return self._object.get("status") or {}

    async def _refresh(self) -> None:
        self._object = await self._client.get(self._kind, self._name, namespace=self._namespace)

    async def _set_status(self, **fields: object) -> None:
        patch = {"metadata": {"uid": self._uid}, "status": fields}
        self._object = await self._client.patch(
            self._kind, self._name, patch, namespace=self._namespace, subresource="status"
        )

    async def _repository(self) -> Repository:
        declared = self._spec["repository"]
        secret = await self._client.get(SECRETS, declared["secretName"], namespace=self._namespace)
        return declared_repository(declared["url"], secret)

    def _report(self, line: str) -> None:
        if line.startswith(WARNING):
            self._warnings.append(line.removeprefix(WARNING))

    def _result(self, error: Exception | None) -> dict[str, str]:
        """Return the reason and the message of an attempt, and record an error as an Event."""
        message = ("; ".join(self._warnings) if error is None else str(error))[:_MESSAGE_LENGTH]
        self._warnings = []
        if error is None:
            return {"reason": "Completed", "message": message}
        self._events.record(self._object, "Warning", "Failed", message)
        return {"reason": error.reason if isinstance(error, BackupError) else Reason.ERROR, "message": message}


class ScheduleRun(_Run):
    async def run(self) -> None:
        labels = self._namespace, self._name
        FAILED.set_function(lambda: float(bool(failure_of(self._object))), *labels)
        OVERDUE.set_function(lambda: float(is_overdue(self._object, utc_now())), *labels)
        NEWEST.set_function(lambda: last.timestamp() if (last := last_backup_time(self._object)) else 0, *labels)
        try:
            if not self._spec.get("suspend"):
                await self._follow_schedule()
        finally:
            for gauge in (FAILED, OVERDUE, NEWEST):
                gauge.forget(*labels)

    async def _follow_schedule(self) -> None:
        await self._refresh()
        origin = self._spec.get("origin") or (await self._client.get(NAMESPACES, self._namespace))["metadata"]["uid"]
        target = {"origin": origin, "repository": self._spec["repository"]["url"]}
        if any(self._status.get(key) != value for key, value in target.items()):
            await self._set_status(**target, lastBackup=None, lastScheduleTime=None, conditions=None)
        retry = FIRST_RETRY
        while True:
            try:
                while (seconds := (self._due(retry) - utc_now()).total_seconds()) > 0:  # noqa: ASYNC110
                    await asyncio.sleep(min(seconds, 60))  # the clock can be set meanwhile
                await self._wait_for_restores()
                backup = await back_up(self._client, await self._request(origin), self._report)
            except (BackupError, ApiError) as error:
                await self._finish(error)
                await asyncio.sleep(min(retry, LAST_RETRY))
                retry = min(2 * retry, _LAST_BACKUP_RETRY)
            else:
                await self._finish(None, lastBackup=_summary(backup, backup.claims))
                retry = FIRST_RETRY

    def _due(self, retry: float) -> dt.datetime:
        now, text = utc_now(), self._status.get("lastScheduleTime")
        last = parse_time(text) if text else now
        scheduled = next_time(self._spec, last)
        if not text or last > now:
            return now
        # A late retry would stop the application at a time that its owner did not choose.
        can_retry = self._spec["consistency"] != Consistency.STOPPED or retry <= LAST_RETRY
        return (
            min(scheduled, last + dt.timedelta(seconds=retry)) if failure_of(self._object) and can_retry else scheduled
        )

    async def _wait_for_restores(self) -> None:
        """A backup of claims that are still empty would become the newest."""
        while True:
            restores = await self._overlapping_restores()
            phases = {(entry.get("status") or {}).get("phase"): name_of(entry) for entry in restores}
            if not phases:
                return
            if "Failed" in phases:
                why = f"no backup is taken until VolumeRestore {phases['Failed']} completes or is deleted"
                if failure_of(self._object) != why:
                    await self._finish(BackupError(why, reason=Reason.BUSY))
            await asyncio.sleep(FIRST_RETRY)

    async def _overlapping_restores(self) -> list[Object]:
        restores = await list_all(self._client, RESTORES, self._namespace)
        restores = [entry for entry in restores if (entry.get("status") or {}).get("phase") != "Completed"]
        if all(must_wait_for(entry, self._object, ()) for entry in restores):
            return restores
        kinds = (CLAIMS, PODS, *WORKLOADS)
        listed = [obj for kind in kinds for obj in await list_all(self._client, kind, self._namespace)]
        selected = select(listed, selector_of(self._spec["selector"]))
        claims = [name_of(obj) for obj in selected if kind_of(obj) == CLAIMS.kind]
        return [entry for entry in restores if must_wait_for(entry, self._object, claims)]

    async def _request(self, origin: str) -> BackupRequest:
        return BackupRequest(
            namespace=self._namespace,
            repository=await self._repository(),
            selector=selector_of(self._spec.get("selector") or {}),
            consistency=Consistency(self._spec["consistency"]),
            image=self._spec.get("image", ""),
            schedule=self._name,
            origin=origin,
            retention=self._spec.get("retention") or {},
        )

    async def _finish(self, error: Exception | None, **fields: object) -> None:
        generation = self._object["metadata"]["generation"]
        ready = {"type": "Ready", "status": str(error is None), "observedGeneration": generation, **self._result(error)}
        conditions = with_condition(self._object, ready, utc_now())["status"]["conditions"]
        await self._set_status(conditions=conditions, lastScheduleTime=format_time(utc_now()), **fields)


class RestoreRun(_Run):
    async def run(self) -> None:
        await self._refresh()
        if self._status.get("phase") == "Completed":
            return
        if not self._status:
            await self._set_status(phase="Running")
        try:
            await invalidate_marks(self._client, self._namespace)  # even while the repository is unavailable
            request = await self._request()
            backup, record = await find_backup(self._client, request)
            await self._set_status(backup=_summary(backup, filter(request.includes, backup.claims)))
            # If a retry finds a newer backup, it restores all claims again.
            previous = await restore_volumes(self._client, request, record, f"{self._uid}/{backup.name}", self._report)
        except Exception as error:
            await self._set_status(phase="Failed", **self._result(error))
            raise
        now = format_time(utc_now())
        await self._set_status(
            phase="Completed", previousData=previous or None, completionTime=now, **self._result(None)
        )

    async def _request(self) -> RestoreRequest:
        spec = self._spec
        return RestoreRequest(
            namespace=self._namespace,
            source_namespace=spec.get("sourceNamespace") or self._namespace,
            repository=await self._repository(),
            backup=spec.get("backup", ""),
            schedule=spec.get("schedule", ""),
            origin=spec.get("origin", ""),
            before=parse_time(spec["before"]) if spec.get("before") else None,
            claims=spec.get("claims") or (),
            claim_templates=spec.get("claimTemplates") or (),
            needs_files=True,
            storage_classes=spec.get("storageClasses") or {},
            overwrite=spec["existingData"] == "BackUp",
            image=spec.get("image", ""),
        )


def _summary(backup: Backup, claims: Iterable[str]) -> Object:
    return {"name": backup.name, "time": format_time(backup.time), "origin": backup.origin, "claims": list(claims)}
