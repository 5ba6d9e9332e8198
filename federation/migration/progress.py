"""Polls Placements until a migration's objects reach the expected state."""

from collections.abc import Callable, Collection

from cluster.client.rest import ApiClient
from cluster.machinery.objects import Object
from cluster.machinery.status_errors import NotFound
from cluster.waiting import Wait
from federation.api.refs import Ref, placement_key, placement_resource
from federation.placement.assignments import DELETING
from federation.placement.record import Record, record_of
from federation.placement.reports import Report, is_ready, reports_of

POLL_SECONDS = 0.2  # seconds
STUCK = frozenset({"Conflict", "Failed"})


class Unfinished(Exception):
    """The expected state was not reached. The message says what is missing."""


class Placed:
    """A snapshot of a Placement."""

    def __init__(self, ref: Ref, placement: Object | None) -> None:
        self.ref = ref
        self.record: Record | None = record_of(placement) if placement is not None else None
        self.data = self.record.data if self.record is not None else None
        self.reports: dict[str, Report] = reports_of(placement) if placement is not None else {}
        self.schedule: str = ((placement or {}).get("spec", {}).get("follows") or {}).get("schedule") or ""
        """The BackupSchedule whose data the object follows."""

    @property
    def assigned(self) -> set[str]:
        return {assignment.cluster for assignment in self.record.clusters} if self.record else set()

    @property
    def running(self) -> set[str]:
        """The assigned clusters, except for those with zero replicas."""
        return {entry.cluster for entry in self.record.clusters if entry.running != 0} if self.record else set()

    def holds(self, cluster: str) -> bool:
        """Return whether the cluster has, or may still have, a copy."""
        return self.record is not None and cluster in self.record.holders()

    def lacks(self, cluster: str) -> str:
        """
        Return why the cluster does not have its assignment ready, or an empty string if it does.

        Raises Unfinished if that will not resolve by itself.
        """
        if self.record is None:
            return f"{self.ref} is not placed"
        report = self.reports.get(cluster, Report())
        if report.state in STUCK:
            raise Unfinished(f"{self.ref} in {cluster}: {report.state}, {report.message}")
        if self.record.move is not None:
            return f"{self.ref} is still moving: {self.record.move.message}"
        assignment = next((entry for entry in self.record.clusters if entry.cluster == cluster), None)
        if assignment is None:
            why = (
                self.record.reasons.get(cluster) or self.record.fault or self._pending_deletion() or "it was not chosen"
            )
            return f"{self.ref} is not assigned to {cluster}: {why}"
        if not is_ready(self.ref, assignment, report):
            return f"{self.ref} is not ready in {cluster}"
        return ""

    def _pending_deletion(self) -> str:
        """A StatefulSet's ordinals are not assigned again until their old copy is gone."""
        return next((report.message for report in self.reports.values() if report.state == DELETING), "")


async def read_placement(federation: ApiClient, ref: Ref) -> Placed:
    """Read an object's Placement. Raises ApiError."""
    key = placement_key(ref)
    try:
        return Placed(ref, await federation.get(placement_resource(ref), key.name, namespace=key.namespace))
    except NotFound:
        return Placed(ref, None)


async def until(federation: ApiClient, refs: Collection[Ref], lacks: Callable[[Placed], str], seconds: float) -> None:
    """Wait until `lacks` returns nothing for every object. Raises Unfinished with its last result, or ApiError."""
    wait = Wait(seconds, POLL_SECONDS)
    for ref in refs:
        while message := lacks(await read_placement(federation, ref)):
            if not await wait.pause():
                raise Unfinished(f"{message} after {seconds:g} s")
