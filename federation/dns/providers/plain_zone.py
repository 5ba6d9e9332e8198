"""
DNS provider for HTTP APIs that store plain record sets and have no conditional writes: Cloudflare, Hetzner, webhooks.

Requests are scarce there. So the zone is cached, concurrent changes share a batch, and failures are retried after
a pause. An owner record is written before its name and deleted after it, so that an interruption leaves no orphan.
"""

import asyncio
import re
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass
from typing import Protocol

from cluster.clock import monotonic
from federation.dns.edits import Edit, edits_between, is_within, plain_record, values_of
from federation.dns.ownership import EPOCH_SIZE, portable_owner_name, read_owner
from federation.dns.plan import Change, Observed, next_owner
from federation.dns.providers.provider import ProviderError
from federation.dns.recordsets import CHALLENGE_PREFIX, Group, RecordSet, by_name, managed_types, values_only

CACHE_SECONDS, OWNER_TTL = 60.0, 300
FAILURE_PAUSE, REJECTION_PAUSE = 10.0, 60.0  # seconds
RESERVED_VALUES = 20
"""What new names leave free in a zone, for failovers, ACME challenges and the zone's owner."""
_REQUESTED_TTL = re.compile(r",ttl=([0-9]+)$")
_SAVE_RECORDS = "set localNames: false in a DNSPolicy, or see `federate dns delegate`"


class EditsRejected(ProviderError):
    """The provider does not accept these records. It may accept others."""


class Throttled(ProviderError):
    """The account has used up its requests."""


class RecordApi(Protocol):
    """All methods raise ProviderError."""

    title: str
    min_ttl: int | None
    """None if it is unknown what the provider does to TTLs."""
    batch_values: int
    """The number of values up to which names share a call of `write`."""
    max_values: int | None
    """How many values the zone holds, if `read` has found that out."""

    async def check(self) -> Sequence[str]:
        """Return warnings."""

    async def read(self) -> Sequence[RecordSet]:
        """Return all record sets, made with `plain_record`."""

    async def write(self, edits: Sequence[Edit]) -> None:
        """Edit record sets that were read or written earlier. After an error, some edits may have been made."""


@dataclass(eq=False, slots=True)
class _Pending:
    change: Change
    error: str | None = None
    """Empty after a success, and None until the change was tried."""


class PlainZoneProvider:
    def __init__(
        self, api: RecordApi, zone: str, federation: str, epoch: int | None, clock: Callable[[], float] = monotonic
    ) -> None:
        self._api, self._zone, self._federation, self._epoch, self._clock = api, zone, federation, epoch, clock
        self._groups: dict[str, Group] = {}
        self._expiry = float("-inf")
        self._failure = (float("-inf"), "")
        """Until when no request is sent, and why."""
        self._rejected: dict[str, tuple[float, Group, str]] = {}
        """Until when which records of a name are not sent again, and why."""
        self._pending: list[_Pending] = []
        self._busy = asyncio.Lock()

    def express(self, group: Group) -> Group:
        return values_only(group, self._api.min_ttl or 1)

    def omitted(self, group: Group) -> str:
        targets = [target for record in group.values() for target in record.targets]
        limits = []
        if any(target.weight is not None or target.networks or target.places for target in targets):
            limits.append("ignores weights and client locations")
        if (lowest := self._api.min_ttl) and any(record.ttl <= lowest for record in group.values()):
            limits.append(f"has no TTL below {lowest} s")
        return f"{self._api.title} {' and '.join(limits)} (see `federate dns delegate`)" if limits else ""

    async def check(self) -> Sequence[str]:
        warnings = await self._api.check()
        await self.observe(())
        if (limit := self._api.max_values) is not None and self._values() > limit * 0.75:
            return [*warnings, f"the {self._api.title} zone has {self._values()} of {limit} records; {_SAVE_RECORDS}"]
        return warnings

    async def run(self) -> None:
        """There is no background work."""

    async def observe(self, names: Iterable[str]) -> Mapping[str, Observed]:
        async with self._busy:
            await self._refresh()
            observed = {name: self._observed(name) for name in names}
        return {name: entry for name, entry in observed.items() if entry.group or entry.owner}

    async def apply(self, changes: Iterable[Change]) -> Mapping[str, str]:
        own = [_Pending(change) for change in changes]
        self._pending += own
        try:
            while any(entry.error is None for entry in own):
                async with self._busy:
                    await self._flush()
        finally:
            self._pending = [entry for entry in self._pending if entry not in own]
        return {entry.change.name: entry.error for entry in own if entry.error}

    async def records_within(self, zone: str, names: Collection[str]) -> Sequence[RecordSet]:
        return [record for record in await self._api.read() if is_within(record.name, zone)]

    async def edit(self, edits: Sequence[Edit]) -> None:
        await self._api.write(edits)

    async def _refresh(self, *, force: bool = False) -> None:
        now = self._clock()
        if now < self._failure[0]:
            raise ProviderError(self._failure[1])
        for name in [name for name, (until, _, _) in self._rejected.items() if until <= now]:
            del self._rejected[name]
        if force or now >= self._expiry:
            try:
                self._groups = by_name(await self._api.read())
            except ProviderError as error:
                self._pause(error)
                raise
            self._expiry = self._clock() + CACHE_SECONDS

    def _pause(self, error: ProviderError) -> None:
        seconds = REJECTION_PAUSE if isinstance(error, Throttled) else FAILURE_PAUSE
        self._failure = (self._clock() + seconds, str(error))

    def _values(self) -> int:
        return sum(map(_size, self._groups.values()))

    def _urgency(self, entry: _Pending) -> tuple[bool, bool]:
        """Sort new names last, and the names of regions and zones after those that clients use."""
        name = entry.change.name
        return entry.change.before is None, ".svc." in name.removesuffix(f".{self._zone}")

    def _owner_record(self, name: str) -> RecordSet | None:
        return self._groups.get(portable_owner_name(name), {}).get("TXT")

    def _observed(self, name: str) -> Observed:
        group = {rtype: record for rtype, record in self._groups.get(name, {}).items() if rtype in managed_types(name)}
        for text in values_of(self._owner_record(name)):
            if owner := read_owner(text):
                if requested := _REQUESTED_TTL.search(text):
                    group = {rtype: record._replace(ttl=int(requested[1])) for rtype, record in group.items()}
                return Observed(group, owner)
        return Observed(group, None)

    async def _flush(self) -> None:
        """Write one batch of the most urgent changes, with at most the oldest one of each name."""
        waiting = {entry.change.name: entry for entry in reversed(self._pending) if entry.error is None}
        if not waiting:
            return
        # New names take more steps, and get their turn in the next call.
        updates = {name: entry for name, entry in waiting.items() if entry.change.before and entry.change.after}
        waiting = updates or waiting
        # Someone may have taken a name since the zone was read.
        used, claims = self._values(), [entry.change for entry in waiting.values() if entry.change.before is None]
        claims = [change for change in claims if not self._shortage(change, used + _size(change.after) + 1)]
        await self._refresh(force=any(isinstance(self._edits(change), list) for change in claims))
        batch: list[_Pending] = []
        size = 0
        oldest_first = [entry for entry in self._pending if waiting.get(entry.change.name) is entry]
        for entry in sorted(oldest_first, key=self._urgency):
            values = 1 + _size(entry.change.after) + _size(self._observed(entry.change.name).group)
            if batch and size + values > self._api.batch_values:
                break
            batch.append(entry)
            size += values
        await self._submit(batch)

    async def _submit(self, batch: Sequence[_Pending], *, is_retry: bool = False) -> None:
        """Write a batch. If it is rejected, the zone is read again and each name is tried alone."""
        await self._refresh()
        edits: list[Edit] = []
        used = self._values()
        for entry in batch:
            if isinstance(prepared := self._edits(entry.change), str):
                entry.error = prepared
                continue
            growth = sum(len(values_of(edit.after)) - len(values_of(edit.before)) for edit in prepared)
            if shortage := self._shortage(entry.change, used + growth):
                entry.error = shortage
            else:
                edits += prepared
                used += growth
        batch = [entry for entry in batch if entry.error is None]
        rejection = await self._write(edits) if edits else ""
        for entry in batch:
            if not rejection:
                entry.error = ""
            elif not is_retry:
                await self._submit([entry], is_retry=True)
            else:
                entry.error = f"cannot change {entry.change.name}: {rejection}"
                self._rejected[entry.change.name] = (self._clock() + REJECTION_PAUSE, entry.change.after, entry.error)

    def _shortage(self, change: Change, values: int) -> str:
        limit = self._api.max_values
        if limit is None or change.before or change.name.startswith(CHALLENGE_PREFIX):
            return ""
        if values <= limit - RESERVED_VALUES:
            return ""
        return f"no room for {change.name} among the {limit} records of the {self._api.title} zone; {_SAVE_RECORDS}"

    async def _write(self, edits: Sequence[Edit]) -> str:
        """Return why the edits were rejected, or an empty string."""
        expiry, self._expiry = self._expiry, float("-inf")
        try:
            await self._api.write(edits)
        except EditsRejected as error:
            return str(error)
        except ProviderError as error:
            self._pause(error)
            raise
        self._expiry = expiry
        for edit in edits:
            if edit.after:
                self._groups.setdefault(edit.name, {})[edit.type] = edit.after
            else:
                del self._groups[edit.name][edit.type]
        return ""

    def _edits(self, change: Change) -> list[Edit] | str:
        """Return the edits for a change, or why it is not allowed."""
        name, present, mark = change.name, self._observed(change.name), self._owner_record(change.name)
        if name in self._rejected and self._rejected[name][1] == change.after:
            return self._rejected[name][2]
        is_own = present.owner and (present.owner.federation, present.owner.obj) == (self._federation, change.obj)
        if (present.group or mark) and not is_own:
            return f"{name} has another owner"
        owner = next_owner(Change(name, change.after, change.obj, present), self._zone, self._federation, self._epoch)
        if isinstance(owner, str):
            return owner
        edits, marks = edits_between(present.group.values(), change.after.values()), [mark] if mark else []
        if not change.after:
            return [*edits, *edits_between(marks, ())]
        if present.owner and present.owner.generation // EPOCH_SIZE == owner.generation // EPOCH_SIZE:
            owner = present.owner  # one write for each leader is enough to stop earlier ones
        text = owner.text()
        ttl = min(record.ttl for record in change.after.values())
        if self._api.min_ttl is None:  # comparing with the stored TTL could update the name forever
            text += f",ttl={ttl}"
        new_mark = plain_record(portable_owner_name(name), "TXT", mark.ttl if mark else max(ttl, OWNER_TTL), [text])
        return [*edits_between(marks, [new_mark]), *edits]


def _size(group: Group) -> int:
    return sum(len(record.targets) for record in group.values())
