"""
The records of a zone in a Hetzner Cloud project, through Hetzner's SDK. Each record set is replaced atomically.

Hetzner has no zones for subdomains, so the federation's zone is usually a part of the hosted one.
Source: the Hetzner Cloud API, "Zones", "Zone RRSets" and "Zone RRSet Actions".
"""

import asyncio
import functools
import os
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any, TypeVar

import hcloud
from hcloud.actions import ActionFailedException
from hcloud.zones import Zone, ZoneRecord, ZoneRRSet

from cluster.version import VERSION
from federation.dns.edits import Edit, enclosing_zones, plain_record, values_of
from federation.dns.providers.plain_zone import EditsRejected, Throttled
from federation.dns.providers.provider import ProviderError
from federation.dns.providers.tokens import read_token
from federation.dns.recordsets import RecordSet, zone_text

ENDPOINT = "https://api.hetzner.cloud/v1"
TIMEOUT = 20.0  # seconds
PAGE_SIZE = 100
_REJECTIONS = ("invalid_input", "uniqueness_error", "not_found", "protected", "resource_limit_exceeded")
Result = TypeVar("Result")


class HetznerApi:
    """See RecordApi."""

    title = "Hetzner"
    min_ttl: int | None = 60
    batch_values = 0  # the API has no batches

    def __init__(self, zone: str, token_file: Path) -> None:
        self._name, self._token_file = zone, token_file
        self._zone: Any = None

    async def check(self) -> Sequence[str]:
        zone = await self._call(self._find_zone)
        if (status := zone.authoritative_nameservers.delegation_status) in ("valid", "unknown", None):
            return ()
        return [f"the delegation of the Hetzner zone {zone.name} is {status}; check its name servers at the registrar"]

    async def read(self) -> Sequence[RecordSet]:
        return await self._call(self._list)

    async def write(self, edits: Sequence[Edit]) -> None:
        for edit in edits:
            await self._call(functools.partial(self._edit, edit))

    def _list(self, zones: Any) -> list[RecordSet]:
        zone, zones.max_per_page = self._find_zone(zones), PAGE_SIZE
        return [
            plain_record(
                f"{rrset.name}.{zone.name}".removeprefix("@."),
                rrset.type,
                rrset.ttl or zone.ttl,
                (record.value for record in rrset.records),
            )
            for rrset in zones.get_rrset_all(zone)
        ]

    def _edit(self, edit: Edit, zones: Any) -> None:
        zone = self._find_zone(zones)
        name = edit.name.removesuffix(zone.name).rstrip(".") or "@"
        rrset = ZoneRRSet(name=name, type=edit.type, zone=Zone(id=zone.id))
        records = [ZoneRecord(zone_text(edit.type, value)) for value in values_of(edit.after)]
        if edit.after is None:
            _finish(zones.delete_rrset(rrset).action)
        elif edit.before is None:
            _finish(zones.create_rrset(zone, name=name, type=edit.type, ttl=edit.after.ttl, records=records).action)
        else:
            if edit.before.targets != edit.after.targets:
                _finish(zones.set_rrset_records(rrset, records))
            if edit.before.ttl != edit.after.ttl:
                _finish(zones.change_rrset_ttl(rrset, edit.after.ttl))

    def _find_zone(self, zones: Any) -> Any:
        if self._zone is None:
            hosted = {zone.name: zone for zone in zones.get_all()}
            zone = next(filter(None, map(hosted.get, enclosing_zones(self._name))), None)
            if zone is None:
                raise ProviderError(f"the token's Hetzner project has no zone that contains {self._name}")
            if zone.mode != "primary":
                raise ProviderError(f"the Hetzner zone {zone.name} is a secondary; use the provider of its primary")
            self._zone = zone
        return self._zone

    async def _call(self, work: Callable[[Any], Result]) -> Result:
        def call() -> Result:
            endpoint = os.environ.get("HCLOUD_ENDPOINT") or ENDPOINT
            client = hcloud.Client(read_token(self._token_file), endpoint, "hanse", VERSION, timeout=TIMEOUT)
            return work(client.zones)

        try:
            return await asyncio.to_thread(call)
        except hcloud.APIException as error:
            if error.code == "rate_limit_exceeded":
                raise Throttled("Hetzner's limit of 3,600 requests in an hour is reached") from error
            if error.code in ("unauthorized", "forbidden", "token_readonly"):
                raise ProviderError("Hetzner rejects the API token; it needs read and write permissions") from error
            kind = EditsRejected if error.code in _REJECTIONS else ProviderError
            raise kind(f"Hetzner: {error.message} ({error.code})") from error
        except ActionFailedException as error:
            raise EditsRejected(f"Hetzner: {error}") from error
        except (hcloud.HCloudException, OSError) as error:
            raise ProviderError(f"the request to Hetzner failed: {error}") from error


def _finish(action: Any) -> None:
    if action.status != "success":
        action.wait_until_finished()
