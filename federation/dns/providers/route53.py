"""
DNS provider for an Amazon Route 53 hosted zone.

A change batch is atomic. A name's old record sets, including its owner record, are deleted by their exact observed
values and recreated in the same batch, so the name is never empty. If another client or a later leader changed the
name, the batch fails and changes nothing. See route53_records for the record format and route53_api for the calls.
"""

import asyncio
import hashlib
import logging
import uuid
from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import NamedTuple

from cluster.client.metrics import Gauge
from cluster.clock import monotonic
from federation.dns.edits import Edit, is_within, plain_record
from federation.dns.ownership import Owner, owner_name, read_owner
from federation.dns.plan import Change, Observed, next_owner
from federation.dns.providers import route53_records as records
from federation.dns.providers.provider import ProviderError
from federation.dns.providers.route53_api import PACE, RefusedCall, Rejected, Route53Api
from federation.dns.providers.route53_records import Set
from federation.dns.recordsets import Group, HealthCheck, RecordSet, checked_host, managed_types, zone_text

log = logging.getLogger(__name__)

OWNER_TTL = 60  # seconds
MAX_RECORDS, MAX_CHARACTERS = 1000, 32_000
"""Limits per batch: number of records, and total characters of their values."""
CACHE_SECONDS = 30.0  # seconds to cache the zone; a stale cache fails the batch and is then refreshed
SYNC_POLL_SECONDS, SYNC_TIMEOUT = 2.0, 120.0  # seconds between polls of a change's status, and before a warning
_NO_CHECK, _REFERENCE_USED = "NoSuchHealthCheck", "HealthCheckAlreadyExists"
LAG = Gauge("federation_dns_route53_sync_seconds", "Time for the last change to reach all Route 53 servers.")


@dataclass(frozen=True, slots=True)
class Route53Settings:
    zone: str
    federation: str
    """The federation's UID."""
    epoch: int | None
    """Leadership epoch, or None without leader election."""
    zone_id: str = ""
    """If empty, the zone is looked up by name."""
    private: bool = False
    pace: float = PACE
    """Seconds between calls."""
    credentials_file: Path | None = None
    """None uses boto3's credential chain."""


@dataclass(frozen=True, slots=True)
class _Work:
    """The change to one name, in API form."""

    change: Change
    before: tuple[Set, ...]
    after: tuple[Set, ...]

    @property
    def size(self) -> tuple[int, int]:
        values = [
            record["Value"]
            for record_set in (*self.before, *self.after)
            for record in record_set.get("ResourceRecords") or ()
        ]
        return len(values), sum(map(len, values))


class Check(NamedTuple):
    """A Route 53 health check."""

    address: str
    how: HealthCheck
    host: str = ""
    """The Host header. Empty for TCP."""


class Route53Provider:
    def __init__(self, settings: Route53Settings) -> None:
        self._settings = settings
        self._api = Route53Api(settings.pace, settings.credentials_file)
        self._zone_id = settings.zone_id
        self._sets: dict[str, list[Set]] = {}
        """The cached record sets by name."""
        self._until = 0.0
        """When the cache expires."""
        self._checks: dict[str, Check] = {}
        self._busy = asyncio.Lock()
        self._unsynced: asyncio.Queue[tuple[str, float]] = asyncio.Queue()

    def express(self, group: Group) -> Group:
        """See Provider."""
        return records.expressible(group)

    def omitted(self, group: Group) -> str:
        """See Provider."""
        addresses = records.uncheckable_addresses(group)
        return (
            f"Route53 checks no private addresses, and treats these as healthy: {', '.join(addresses)}"
            if addresses
            else ""
        )

    async def check(self) -> Sequence[str]:
        """Check that the zone exists and is readable."""
        zone = await self._api.call("get_hosted_zone", Id=await self._zone())
        name = zone["HostedZone"]["Name"].rstrip(".")
        if name != self._settings.zone:
            raise ProviderError(f"hosted zone {self._zone_id} is {name}, not {self._settings.zone}")
        return ()

    async def _zone(self) -> str:
        if self._zone_id:
            return self._zone_id
        zones = await self._api.zones(self._settings.zone)
        wanted = [zone for zone in zones if bool(zone["Config"].get("PrivateZone")) == self._settings.private]
        kind = "private" if self._settings.private else "public"
        if len(wanted) != 1:
            ids = ", ".join(zone["Id"].removeprefix("/hostedzone/") for zone in wanted) or "none"
            raise ProviderError(f"Route53 has these {kind} zones {self._settings.zone}: {ids}; select one by its ID")
        self._zone_id = str(wanted[0]["Id"]).removeprefix("/hostedzone/")
        return self._zone_id

    async def observe(self, names: Iterable[str]) -> Mapping[str, Observed]:
        """See Provider."""
        async with self._busy:
            await self._refresh_cache()
            observed = {name: await self._observed_records(name) for name in dict.fromkeys(names)}
        return {name: observation for name, observation in observed.items() if observation.group or observation.owner}

    async def _refresh_cache(self) -> None:
        if monotonic() < self._until:
            return
        started, sets = monotonic(), dict[str, list[Set]]()
        async for record_set in self._api.record_sets(await self._zone()):
            sets.setdefault(records.name_of(record_set), []).append(record_set)
        # Cache a zone for longer if it is slow to list.
        self._sets, self._until = sets, monotonic() + max(CACHE_SECONDS, 10 * (monotonic() - started))

    async def _observed_records(self, name: str) -> Observed:
        for record_set in self._sets.get(name, ()):
            identity = record_set.get("HealthCheckId")
            if identity and identity not in self._checks:
                try:
                    config = (await self._api.call("get_health_check", HealthCheckId=identity))["HealthCheck"]
                except RefusedCall as error:
                    if error.code != _NO_CHECK:
                        raise
                else:
                    self._checks[identity] = _read_check(config["HealthCheckConfig"])
        sets = self._sets.get(name, ())
        group = records.group_of(sets, {identity: check.how for identity, check in self._checks.items()})
        return Observed(group, self._owner(name))

    def _owner(self, name: str) -> Owner | None:
        texts = [
            text
            for record_set in self._sets.get(owner_name(name), ())
            if record_set["Type"] == "TXT"
            for text in records.texts(record_set)
        ]
        return next((owner for text in texts if (owner := read_owner(text))), None)

    async def apply(self, changes: Iterable[Change]) -> Mapping[str, str]:
        """Apply the changes in shared batches. If a batch is rejected, each of its names is retried alone."""
        refused: dict[str, str] = {}
        async with self._busy:
            await self._refresh_cache()
            work = []
            for change in changes:
                prepared = await self._prepare(change)
                if isinstance(prepared, str):
                    refused[change.name] = prepared
                else:
                    work.append(prepared)
            for batch in _batches(work):
                refused.update(await self._submit(batch))
        return refused

    async def records_within(self, zone: str, names: Collection[str]) -> Sequence[RecordSet]:
        """See Provider."""
        await self._refresh_cache()
        return [
            plain_record(name, record_set["Type"], record_set.get("TTL", 0), records.texts(record_set))
            for name, record_sets in self._sets.items()
            for record_set in record_sets
            if is_within(name, zone)
        ]

    async def edit(self, edits: Sequence[Edit]) -> None:
        """Make the edits in one batch."""
        old = [entry for edit in edits for entry in self._sets.get(edit.name, ()) if entry["Type"] == edit.type]
        new = [entry for edit in edits if edit.after for entry in records.sets_of({edit.type: edit.after}, {})]
        self._until = 0.0
        try:
            batch = {"Changes": _replacement(old, new)}
            await self._api.call("change_resource_record_sets", HostedZoneId=await self._zone(), ChangeBatch=batch)
        except Rejected as rejected:
            raise ProviderError(f"Route53 rejected the records: {rejected}") from rejected

    async def _prepare(self, change: Change) -> _Work | str:
        """Convert a change to API form, or return why it is not allowed."""
        name, settings = change.name, self._settings
        owner = next_owner(change, settings.zone, settings.federation, settings.epoch)
        if isinstance(owner, str):
            return owner
        before = change.before.owner if change.before else None
        old = [record_set for record_set in self._sets.get(name, ()) if record_set["Type"] in managed_types(name)]
        marks = [record_set for record_set in self._sets.get(owner_name(name), ()) if record_set["Type"] == "TXT"]
        if before is None and (old or marks):
            return f"{name} has another owner"
        if before is not None and self._owner(name) != before:
            return f"{name} was changed concurrently"
        after: list[Set] = []
        if change.after:
            group = records.expressible(change.after)
            after = records.sets_of(group, await self._make_checks(name, group, old, owner.generation))
            value = [{"Value": zone_text("TXT", owner.text())}]
            after.append({"Name": f"{owner_name(name)}.", "Type": "TXT", "TTL": OWNER_TTL, "ResourceRecords": value})
        return _Work(change, (*old, *marks), tuple(after))

    async def _submit(self, batch: Sequence[_Work]) -> dict[str, str]:
        changes = [change for work in batch for change in _replacement(work.before, work.after)]
        try:
            answer = await self._api.call(
                "change_resource_record_sets", HostedZoneId=await self._zone(), ChangeBatch={"Changes": changes}
            )
        except Rejected as rejected:
            if rejected.lost_race:
                self._until = 0.0
            if len(batch) == 1:
                name = batch[0].change.name
                await self._delete_checks(batch[0].after, batch[0].before)
                if rejected.lost_race:
                    return {name: f"{name} has another owner or was changed concurrently ({rejected})"}
                return {name: f"Route53 rejected the records of {name}: {rejected}"}
            refused: dict[str, str] = {}
            for work in batch:
                refused.update(await self._submit([work]))
            return refused
        self._unsynced.put_nowait((answer["ChangeInfo"]["Id"], monotonic()))
        for work in batch:
            name = work.change.name
            for at in (name, owner_name(name)):
                kept = [record_set for record_set in self._sets.get(at, ()) if record_set not in work.before]
                self._sets[at] = [
                    *kept,
                    *(record_set for record_set in work.after if records.name_of(record_set) == at),
                ]
            await self._delete_checks(work.before, work.after)
        return {}

    async def _make_checks(self, name: str, group: Group, old: Sequence[Set], generation: int) -> dict[str, str]:
        """Return the health check ID for each cluster, reusing existing checks."""
        present = [str(record_set.get("HealthCheckId")) for record_set in old]
        existing = {self._checks[identity]: identity for identity in present if identity in self._checks}
        check_ids, host = {}, checked_host(name)
        for cluster, (address, health_check) in records.clusters_to_check(group).items():
            check = Check(address, health_check, "" if health_check.protocol == "TCP" else host)
            if check not in existing:
                check_key = repr((self._settings.federation, name, cluster, check, generation))
                existing[check] = await self._make_check(check, hashlib.sha256(check_key.encode()).hexdigest()[:60])
                self._checks[existing[check]] = check
            check_ids[cluster] = existing[check]
        return check_ids

    async def _make_check(self, check: Check, reference: str) -> str:
        """
        Create a health check and return its ID.

        The caller reference makes this idempotent, so a crash leaks no check. The reference of a deleted check is
        unusable for days, in which case a random one is used.
        """
        for caller_reference in (reference, uuid.uuid4().hex):
            try:
                created = await self._api.call(
                    "create_health_check", CallerReference=caller_reference, HealthCheckConfig=_check_config(check)
                )
                return str(created["HealthCheck"]["Id"])
            except RefusedCall as error:
                if error.code != _REFERENCE_USED or caller_reference != reference:
                    raise
        raise AssertionError("unreachable")

    async def _delete_checks(self, of: Iterable[Set], but: Iterable[Set]) -> None:
        """Delete the health checks that the first sets reference and the second do not."""
        unused, used = ({record_set.get("HealthCheckId") for record_set in sets} for sets in (of, but))
        for identity in unused - used - {None}:
            try:
                await self._api.call("delete_health_check", HealthCheckId=identity)
            except ProviderError as error:
                if getattr(error, "code", "") != _NO_CHECK:
                    log.warning("cannot delete health check %s: %s", identity, error)
            self._checks.pop(str(identity), None)

    async def run(self) -> None:
        """Poll until changes have reached all Route 53 servers."""
        while True:
            identity, since = await self._unsynced.get()
            while True:
                try:
                    status = (await self._api.call("get_change", Id=identity))["ChangeInfo"]["Status"]
                except ProviderError as error:
                    log.warning("cannot read the status of a change: %s", error)
                    break
                waited = monotonic() - since
                LAG.set(waited)
                if status == "INSYNC":
                    break
                if waited >= SYNC_TIMEOUT:
                    log.warning("Route53 has not propagated change %s to all servers after %.0f s", identity, waited)
                    break
                await asyncio.sleep(SYNC_POLL_SECONDS)


def _replacement(before: Iterable[Set], after: Iterable[Set]) -> list[dict[str, object]]:
    steps = (("DELETE", before), ("CREATE", after))
    return [{"Action": action, "ResourceRecordSet": record_set} for action, sets in steps for record_set in sets]


def _batches(work: Sequence[_Work]) -> list[list[_Work]]:
    batches: list[list[_Work]] = []
    count = characters = 0
    for item in work:
        more, longer = item.size
        if not batches or count + more > MAX_RECORDS or characters + longer > MAX_CHARACTERS:
            batches.append([])
            count = characters = 0
        batches[-1].append(item)
        count, characters = count + more, characters + longer
    return batches


def _check_config(check: Check) -> dict[str, object]:
    health_check = check.how
    site = (
        {"ResourcePath": health_check.path, "FullyQualifiedDomainName": check.host}
        if health_check.protocol != "TCP"
        else {}
    )
    return {
        "IPAddress": check.address,
        "Port": health_check.port,
        "Type": health_check.protocol,
        "RequestInterval": health_check.interval,
        "FailureThreshold": health_check.failures,
        **site,
    }


def _read_check(config: Mapping[str, object]) -> Check:
    port, interval, failures = (
        int(str(config.get(key, default)))
        for key, default in (("Port", 80), ("RequestInterval", 30), ("FailureThreshold", 3))
    )
    health_check = HealthCheck(str(config.get("Type")), port, str(config.get("ResourcePath") or ""), interval, failures)
    return Check(str(config.get("IPAddress") or ""), health_check, str(config.get("FullyQualifiedDomainName") or ""))
