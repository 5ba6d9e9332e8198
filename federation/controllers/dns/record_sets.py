"""
Writes DNSRecordSets: one per Service, with the Service's name.

With an external zone, a finalizer keeps the object until its records are removed from the zone. Otherwise deleting a
namespace would lose the only list of records to remove.
"""

import logging
from collections.abc import Mapping

from cluster.client.rest import ApiClient
from cluster.machinery.objects import Key, Object
from cluster.machinery.status_errors import NotFound
from federation.api.resources import DNS_RECORD_SETS
from federation.dns.probes.targets import Probe
from federation.dns.recordsets import RecordSet, to_spec

log = logging.getLogger(__name__)

FINALIZER = "federation.hanse.io/zone"
ProbesByField = Mapping[str, tuple[Probe, ...]]


class RecordSets:
    """Stores DNSRecordSets. `in_zone` indicates that they are published to an external zone."""

    def __init__(self, client: ApiClient, *, in_zone: bool) -> None:
        self._client = client
        self._in_zone = in_zone

    async def store(
        self, key: Key, records: tuple[RecordSet, ...], stored: Object | None, probes: ProbesByField | None = None
    ) -> None:
        """
        Write the DNSRecordSet if it changed, or delete it if there are neither records nor `probes`.

        With empty `probes`, it stays without records, so that its status can say why there are none.
        """
        if not records and probes is None:
            if stored is not None:
                await self.remove_finalizer(key, stored)
                await self._delete(key)
            return
        spec = to_spec(records)
        spec |= {field: [probe._asdict() for probe in listed] for field, listed in (probes or {}).items() if listed}
        finalizers = [FINALIZER] if self._in_zone else []
        if stored is None:
            metadata = {"name": key.name, "namespace": key.namespace, "finalizers": finalizers}
            obj = {"apiVersion": DNS_RECORD_SETS.api_version, "kind": "DNSRecordSet"}
            await self._client.create(DNS_RECORD_SETS, {**obj, "metadata": metadata, "spec": spec})
        elif stored["spec"] != spec or (finalizers and not _has_finalizer(stored)):
            metadata = {**stored["metadata"]}
            if finalizers:
                metadata["finalizers"] = list({*(metadata.get("finalizers") or ()), *finalizers})
            await self._client.update(DNS_RECORD_SETS, {**stored, "metadata": metadata, "spec": spec})

    async def remove_finalizer(self, key: Key, stored: Object) -> None:
        """Remove the finalizer, after the records have been removed from the zone."""
        if _has_finalizer(stored):
            rest = [finalizer for finalizer in stored["metadata"]["finalizers"] if finalizer != FINALIZER]
            patch = {"metadata": {"finalizers": rest, "uid": stored["metadata"]["uid"]}}
            try:
                await self._client.patch(DNS_RECORD_SETS, key.name, patch, namespace=key.namespace)
            except NotFound:
                log.debug("DNSRecordSet %s was already deleted", key)

    async def _delete(self, key: Key) -> None:
        try:
            await self._client.delete(DNS_RECORD_SETS, key.name, namespace=key.namespace)
        except NotFound:
            log.debug("DNSRecordSet %s was already deleted", key)


def _has_finalizer(stored: Object) -> bool:
    return FINALIZER in (stored["metadata"].get("finalizers") or ())
