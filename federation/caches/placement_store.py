"""
Reads Placements, including the controller's own recent writes, and is the only writer of their specs.

Each spec update is conditional on the generation that was read, so concurrent status updates do not conflict with it.
"""

from collections.abc import Callable

from cluster.api.resources import Resource
from cluster.client.informer import Informer
from cluster.client.metrics import Counter
from cluster.client.rest import ApiClient
from cluster.clock import monotonic
from cluster.machinery.json_values import json_equal
from cluster.machinery.objects import Key, Object, key_of
from cluster.machinery.status_errors import AlreadyExists, Conflict, Invalid, NotFound
from federation.api.refs import Ref, outliving_key, placement_key
from federation.api.resources import CLUSTER_PLACEMENTS, PLACEMENTS
from federation.placement.record import Record, record_of, spec_of
from federation.placement.reports import GONE, NO_REPORT, Report, reports_of

WRITTEN = Counter("federation_placements_written_total", "Writes of Placements' specs.", ("verb",))
STALE_REPORT_SECONDS = 30.0
"""Seconds to ignore a Gone report that predates its tombstone. By then the member will have rechecked."""


class PlacementStore:
    """A write-through cache over the Placement and ClusterPlacement informers, which the caller runs."""

    def __init__(
        self,
        client: ApiClient,
        placements: Informer,
        cluster_placements: Informer,
        clock: Callable[[], float] = monotonic,
    ) -> None:
        self.client, self._clock = client, clock
        self.placements, self.cluster_placements = placements, cluster_placements
        self._newest: dict[Key, Object] = {}
        """Response to the last write, kept until the informer catches up."""
        self._deleted: dict[Key, str] = {}
        """UIDs of deleted Placements, kept until the informer catches up."""
        self._stale_reports: dict[Key, dict[tuple[str, str], float]] = {}
        """Gone reports that predate their tombstone, by cluster and UID, with the time until which they are ignored."""
        self._decided: dict[Key, Object] = {}
        """The last written specs, kept until their watch event arrives."""
        self._parsed: dict[Key, tuple[Object, Record]] = {}
        """The Placements of the objects of applications with data, which several loops read every second."""
        self._validated: dict[Key, tuple[object, dict[str, Report]]] = {}
        """The last reports on their BackupSchedules. Each lists up to a hundred backups, and rarely changes."""
        for informer in (placements, cluster_placements):
            informer.add_handler(self._on_observed, lambda _, new: self._on_observed(new), self._on_deleted)

    async def wait_synced(self) -> None:
        await self.placements.wait_synced()
        await self.cluster_placements.wait_synced()

    def get(self, ref: Ref) -> Object | None:
        return self._get_newest(placement_key(ref))

    def record(self, ref: Ref) -> Record | None:
        if (stored := self._get_newest(key := placement_key(ref))) is None:
            return None
        if (parsed := self._parsed.get(key)) is not None and parsed[0] is stored:
            return parsed[1]
        record = record_of(stored)
        if record.data is not None or record.follows is not None:
            self._parsed[key] = stored, record
        return record

    def outliving(self, ref: Ref) -> Object | None:
        """Return the ClusterPlacement with the tombstones of an object whose namespace was deleted."""
        return self._get_newest(outliving_key(ref)) if ref.namespace else None

    def all(self) -> list[Object]:
        listed = [*self.cluster_placements.list(), *self.placements.list()]
        if not self._newest and not self._deleted:
            return listed
        keys = dict.fromkeys([*map(key_of, listed), *self._newest])
        return [placement for key in keys if (placement := self._get_newest(key)) is not None]

    def reports(self, stored: Object) -> dict[str, Report]:
        """Return the member reports, omitting Gone reports about an earlier tombstone for the same copy."""
        reported, stale = self._reports_of(stored), self._stale_reports.get(key_of(stored))
        if not stale:
            return reported
        now = self._clock()
        return {
            cluster: report
            for cluster, report in reported.items()
            if report.state != GONE or stale.get((cluster, report.uid), 0.0) < now
        }

    def _reports_of(self, stored: Object) -> dict[str, Report]:
        if "data" not in stored["spec"] or self._get_cached(key := key_of(stored)) is None:
            return reports_of(stored)
        entries, known = (stored.get("status") or {}).get("clusters"), self._validated.get(key)
        reports = known[1] if known and (known[0] is entries or json_equal(known[0], entries)) else reports_of(stored)
        self._validated[key] = entries, reports
        return dict(reports)

    def has_stale_reports(self, ref: Ref) -> bool:
        """Return whether a report is being ignored temporarily."""
        return placement_key(ref) in self._stale_reports

    def is_echo(self, placement: Object) -> bool:
        """Return True, once, if an event only reflects the controller's own write. It may precede the response."""
        key = key_of(placement)
        if self._decided.get(key) != placement["spec"]:
            return False
        del self._decided[key]
        return True

    async def write(self, key: Key, stored: Object | None, record: Record) -> Object:
        """Create or update the Placement's spec. Raises Conflict if it changed since it was read."""
        spec = self._decided[key] = spec_of(record)
        resource = _resource(key)
        if stored is None:
            metadata = {"name": key.name, **({"namespace": key.namespace} if key.namespace else {})}
            obj = {"apiVersion": resource.api_version, "kind": resource.kind, "metadata": metadata, "spec": spec}
            try:
                response = await self.client.create(resource, obj)
            except AlreadyExists as existing:
                raise Conflict(f"Placement {key} already exists but is not cached yet: {existing}") from None
            WRITTEN.inc("create")
        else:
            response = await self._replace(resource, key, stored, spec)
            self._record_stale_reports(key, stored, record)
            WRITTEN.inc("update")
        cached = self._get_cached(key)
        if cached is None or _version(cached) < _version(response):
            self._newest[key] = response
        return response

    async def delete(self, stored: Object) -> None:
        """Delete the Placement. Raises Conflict if it changed since it was read."""
        key, metadata = key_of(stored), stored["metadata"]
        conditions = {"uid": metadata["uid"], "resourceVersion": metadata["resourceVersion"]}
        try:
            await self.client.delete(
                _resource(key), key.name, namespace=key.namespace, options={"preconditions": conditions}
            )
        except NotFound:
            return  # already deleted
        self._newest.pop(key, None)
        cached = self._get_cached(key)
        if cached is not None and cached["metadata"]["uid"] == metadata["uid"]:
            self._deleted[key] = metadata["uid"]
        WRITTEN.inc("delete")

    async def _replace(self, resource: Resource, key: Key, stored: Object, spec: Object) -> Object:
        metadata = stored["metadata"]
        patch = [
            {"op": "test", "path": "/metadata/uid", "value": metadata["uid"]},
            {"op": "test", "path": "/metadata/generation", "value": metadata.get("generation")},
            {"op": "replace", "path": "/spec", "value": spec},
        ]
        try:
            return await self.client.patch(resource, key.name, patch, namespace=key.namespace, patch_type="json")
        except Invalid as rejected:
            if (rejected.details or {}).get("causes"):
                raise  # the spec is invalid, as opposed to a failed test operation
            raise Conflict(f"Placement {key} was changed by another client: {rejected}") from None
        except NotFound:
            self._newest.pop(key, None)
            raise Conflict(f"Placement {key} was deleted by another client") from None

    def _get_newest(self, key: Key) -> Object | None:
        cached = self._get_cached(key)
        if cached is not None and self._deleted.get(key) == cached["metadata"]["uid"]:
            cached = None
        newest = self._newest.get(key)
        if newest is None or (cached is not None and _version(cached) >= _version(newest)):
            return cached
        return newest

    def _get_cached(self, key: Key) -> Object | None:
        return (self.placements if key.namespace else self.cluster_placements).get(key)

    def _record_stale_reports(self, key: Key, stored: Object, record: Record) -> None:
        """Detect a leftover Gone report for a copy that was deleted, recreated and is now deleted again."""
        before = {(earlier.cluster, earlier.uid) for earlier in record_of(stored).tombstones}
        reports = reports_of(stored)
        for tombstone in record.tombstones:
            report = reports.get(tombstone.cluster, NO_REPORT)
            if (tombstone.cluster, tombstone.uid) not in before and (report.state, report.uid) == (GONE, tombstone.uid):
                self._stale_reports.setdefault(key, {})[tombstone.cluster, tombstone.uid] = (
                    self._clock() + STALE_REPORT_SECONDS
                )

    def _clear_stale_reports(self, key: Key, placement: Object) -> None:
        stale, reports = self._stale_reports[key], reports_of(placement)
        for cluster, uid in list(stale):
            report = reports.get(cluster, NO_REPORT)
            if (report.state, report.uid) != (GONE, uid):
                del stale[cluster, uid]
        if not stale:
            del self._stale_reports[key]

    def _on_observed(self, placement: Object) -> None:
        key = key_of(placement)
        if key in self._stale_reports:
            self._clear_stale_reports(key, placement)
        newest = self._newest.get(key)
        if newest is not None and _version(newest) <= _version(placement):
            del self._newest[key]

    def _on_deleted(self, placement: Object) -> None:
        key = key_of(placement)
        self._stale_reports.pop(key, None)
        self._decided.pop(key, None)
        self._parsed.pop(key, None)
        self._validated.pop(key, None)
        if self._deleted.get(key) == placement["metadata"]["uid"]:
            del self._deleted[key]
        newest = self._newest.get(key)
        if newest is not None and newest["metadata"]["uid"] == placement["metadata"]["uid"]:
            del self._newest[key]


def _resource(key: Key) -> Resource:
    return PLACEMENTS if key.namespace else CLUSTER_PLACEMENTS


def _version(obj: Object) -> int:
    """Return the resourceVersion, which is numeric on the federation API server."""
    return int(obj["metadata"]["resourceVersion"])
