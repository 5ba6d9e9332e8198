"""Discards expired deletions, and cleans up after those that were discarded or restored."""

import asyncio
import contextlib
import datetime as dt
import logging
from collections import defaultdict
from collections.abc import Collection, Mapping, Sequence

from msgspec.structs import replace

from cluster.api.resources import SECRETS
from cluster.client.controller import Controller, Requeue
from cluster.client.informer import Informer
from cluster.client.rest import ApiClient, get_or_none
from cluster.clock import utc_now
from cluster.data.deletions.entries import TOGETHER, secret_name
from cluster.machinery.objects import Key, Object, labels_of, name_of
from cluster.machinery.status_errors import Conflict, NotFound
from cluster.machinery.timestamps import format_time, parse_time
from federation.api.kinds import SYSTEM_NAMESPACE
from federation.api.records.operation import Operation, operation_of
from federation.api.refs import ref_of
from federation.api.resources import DATA_OPERATIONS
from federation.applications.members.access import FAILURES, Members, describe_failure
from federation.applications.operations.deletions.endings import with_entries, write_ending
from federation.applications.operations.deletions.record import (
    DELETED_FROM,
    Application,
    Deletion,
    Ending,
    Entry,
    Phase,
    deleted_claims_in,
    deletions_in,
    ending_name,
    ending_of,
    entry_of,
)
from federation.applications.operations.deletions.restoring import clusters_deleting
from federation.applications.standby.updates import WarmStandbys
from federation.applications.state.data import ApplicationData
from federation.membership.retention.kept_volumes import stop_keeping
from federation.placement.volumes.patterns import claims_of, is_opaque

log = logging.getLogger(__name__)

CLEAN_SECONDS, IDLE_SECONDS, CLEAN_TIMEOUT = 5.0, 60.0, 120.0
SETTLED = dt.timedelta(seconds=60)
"""A request to delete an object has ended by then, so an entry whose object still exists is of one that failed."""
SHOWN = dt.timedelta(minutes=2)
"""How long an ending and an Undelete outlast their end, so that the command can read the result."""


class DeletionController:
    """Call `run` in a task. The caller runs the informers. `secrets` is that of federation-system."""

    def __init__(
        self,
        client: ApiClient,
        secrets: Informer,
        operations: Informer,
        data: ApplicationData,
        members: Members,
        standbys: WarmStandbys,
    ) -> None:
        self._client, self._secrets, self._operations, self._data = client, secrets, operations, data
        self._members, self._standbys = members, standbys
        self._controller = Controller("deletions", self._reconcile, workers=4)
        self._deletions: dict[str, list[Deletion]] = {}
        """By namespace, until one of its Secrets changes."""
        self._confirmed: dict[str, set[str]] = defaultdict(set)
        """By namespace, the entries whose object was seen to be deleted."""
        secrets.add_handler(self._changed, lambda _, new: self._changed(new), self._changed)

    async def run(self) -> None:
        await self._operations.wait_synced()
        changed = self._operation_changed
        self._operations.add_handler(changed, lambda _, new: changed(new), changed)
        await self._controller.run()

    def deleted_claims(self, schedule: Key) -> Mapping[str, Sequence[str]]:
        return deleted_claims_in(self._deletions_of(schedule.namespace), schedule)

    def awaited_claims(self, schedule: Key, cluster: str) -> set[str]:
        """Return the claims that a restore has brought back in another cluster, and that must not be created empty."""
        return {
            claim
            for deletion in self._deletions_of(schedule.namespace)
            if (ending := deletion.ending) and deletion.is_kept and not (ending.force or ending.cluster)
            for application in deletion.applications
            if application.schedule == schedule.name and application.cluster not in ("", cluster)
            for claim in deletion.left_claims(application)
        }

    def deleted_generation(self, schedule: Key) -> int:
        """Return the highest generation that an application had at a deletion."""
        return max((each.generation for each in self._at_deletions(schedule)), default=0)

    def spawned_at_deletion(self, schedule: Key) -> tuple[str, ...]:
        """Return the claims that an application's programs had added when it was deleted."""
        return tuple(sorted({name for each in self._at_deletions(schedule) for name in each.spawned_claims}))

    def _at_deletions(self, schedule: Key) -> list[Application]:
        applications = (each for deletion in self._deletions_of(schedule.namespace) for each in deletion.applications)
        return [each for each in applications if each.schedule == schedule.name]

    def _changed(self, secret: Object) -> None:
        if namespace := labels_of(secret).get(DELETED_FROM):
            self._deletions.pop(namespace, None)
            for template in self._data.templates.list(namespace) if ending_of(secret) else ():
                if any(claims_of(template)) or is_opaque(template):
                    self._data.enqueue(ref_of(template))  # it may await other claims now
            self._controller.queue.add_after(Key("", namespace), 0.1)

    def _operation_changed(self, operation: Object) -> None:
        if deletion := operation["spec"].get("deletion"):
            self._controller.queue.add_after(Key("", deletion["namespace"]), 0.1)

    def _undeletes(self, namespace: str) -> list[Operation]:
        listed = (operation_of(each) for each in self._operations.list(SYSTEM_NAMESPACE) if "deletion" in each["spec"])
        return [operation for operation in listed if operation.namespace == namespace]

    def _own(self, namespace: str) -> list[Object]:
        return [secret for secret in self._secrets.list() if labels_of(secret).get(DELETED_FROM) == namespace]

    def _deletions_of(self, namespace: str) -> list[Deletion]:
        if namespace not in self._deletions and (own := self._own(namespace)):
            self._deletions[namespace] = deletions_in(own)
        return self._deletions.get(namespace, [])

    async def _reconcile(self, key: Key) -> Requeue | None:
        secrets, operations = self._own(key.name), self._undeletes(key.name)
        if not secrets and not operations:
            self._confirmed.pop(key.name, None)
            return None
        deletions, waits = self._deletions_of(key.name), [IDLE_SECONDS]
        await self._drop_entries(key.name, secrets, deletions)
        busy = {each.spec.deletion.name for each in operations if each.spec.deletion and not each.status.result}
        idle = [each for each in deletions if each.ending is None or each.ending.phase == Phase.FAILED]
        waits += [await self._discard_if_expired(deletion) for deletion in idle if deletion.name not in busy]
        for stored in secrets:
            if (ending := ending_of(stored)) and ending.is_restoring:
                await self._record_progress(ending, stored)
            elif ending and ending.name not in busy:
                waits.append(await self._finish(ending, stored))
        for operation in operations:
            if operation.status.result and utc_now() - parse_time(operation.status.completion_time) > SHOWN:
                with contextlib.suppress(NotFound):
                    await self._client.delete(DATA_OPERATIONS, operation.key.name, namespace=SYSTEM_NAMESPACE)
        return Requeue(min(waits))

    async def _drop_entries(self, namespace: str, secrets: Sequence[Object], deletions: Sequence[Deletion]) -> None:
        """Drop the entries that belong to no deletion, and those whose object was not deleted after all."""
        grouped, now = {entry.uid for deletion in deletions for entry in deletion.entries}, utc_now()
        confirmed = self._confirmed[namespace]
        confirmed &= grouped
        alone = {}
        for secret in secrets:
            if (entry := entry_of(secret)) is None or entry.uid in confirmed or now - parse_time(entry.time) < SETTLED:
                continue
            if entry.uid not in grouped:
                if now - parse_time(entry.time) > TOGETHER + SETTLED:
                    alone[entry] = secret
            elif await self._still_exists(entry):
                await self._delete(secret)
            else:
                confirmed.add(entry.uid)
        await self._release_in_members({entry.uid for entry in alone if entry.is_kept_in_members})
        for secret in alone.values():
            await self._delete(secret)

    async def _release_in_members(self, uids: Collection[str]) -> None:
        """Delete what the members have kept of objects that were deleted alone. One that is absent keeps its record."""
        for name, member in self._data.fleet.members.copy().items() if uids else ():
            try:
                if member.ready and not self._members.why_read_only(name):
                    async with asyncio.timeout(CLEAN_TIMEOUT):
                        await stop_keeping(self._members.client(name), uids, reclaims=False)
            except FAILURES as error:
                log.warning("cannot delete the kept objects in %s: %s", name, describe_failure(error))

    async def _still_exists(self, entry: Entry) -> bool:
        if (live := await get_or_none(self._client, entry.resource, entry.name, entry.ref.namespace)) is None:
            return False
        return entry.uid.startswith(live["metadata"]["uid"]) and not live["metadata"].get("deletionTimestamp")

    async def _delete(self, secret: Object) -> None:
        options = {"preconditions": {"resourceVersion": secret["metadata"]["resourceVersion"]}}
        with contextlib.suppress(NotFound):
            await self._client.delete(SECRETS, name_of(secret), namespace=SYSTEM_NAMESPACE, options=options)

    async def _discard_if_expired(self, deletion: Deletion) -> float:
        """Discard an expired deletion. Return the seconds until the next check."""
        if (seconds := (deletion.expires - utc_now()).total_seconds()) > 0:
            return seconds
        stored = self._secrets.get(Key(SYSTEM_NAMESPACE, ending_name(deletion.name)))
        if (ending_of(stored) if stored else None) == deletion.ending:
            log.info("the deletion of %s has expired", deletion.what)
            earlier = deletion.ending or Ending(deletion.name, deletion.namespace, "")
            ending = replace(earlier, time=format_time(utc_now()), discards=True, phase=Phase.BEGUN)
            await write_ending(self._client, ending, stored)
        return CLEAN_SECONDS

    async def _record_progress(self, ending: Ending, stored: Object) -> None:
        """Write the operation's message into the ending. If the operation has failed, the deletion can expire again."""
        found = await get_or_none(self._client, DATA_OPERATIONS, ending.operation, SYSTEM_NAMESPACE)
        status = operation_of(found).status if found else None
        following = replace(
            ending,
            phase=Phase.FAILED if status is None or status.result else ending.phase,
            message=status.message if status else "it was canceled",
        )
        if following != ending:
            with contextlib.suppress(Conflict):  # the newer version queues the namespace again
                await write_ending(self._client, following, stored)

    async def _finish(self, ending: Ending, stored: Object) -> float:
        """Clean up after a deletion that is over, and then delete its ending. Return the seconds until the next try."""
        if ending.end_time or ending.phase == Phase.FAILED:
            is_shown = utc_now() - parse_time(ending.end_time or ending.time) < SHOWN
            has_deletion = any(each.name == ending.name for each in self._deletions_of(ending.namespace))
            if not is_shown and not has_deletion:
                await self._delete(stored)
            return IDLE_SECONDS
        if ending.phase in (Phase.RESTORED, Phase.DISCARDING):
            following = await self._clean_up(ending)
        elif fixed := await with_entries(self._client, ending):
            following = replace(fixed, phase=Phase.DISCARDING)
        else:
            return CLEAN_SECONDS
        if following != ending:
            await write_ending(self._client, following, stored)
        return CLEAN_SECONDS

    async def _clean_up(self, ending: Ending) -> Ending:
        """Delete what was kept. After a restore, an absent member keeps its volumes, which may have later writes."""
        for uid in ending.entries:
            if secret := self._secrets.get(Key(SYSTEM_NAMESPACE, secret_name(uid))):
                await self._delete(secret)
        deleting, cleaned, waits = clusters_deleting(self._data, set(ending.entries)), list(ending.cleaned), []
        for name, member in self._data.fleet.members.copy().items():
            if name in cleaned:
                continue
            if not member.ready or name in deleting or self._members.why_read_only(name):
                waits.append(name)
                continue
            try:
                async with asyncio.timeout(CLEAN_TIMEOUT):
                    await self._remove_standbys(ending, name)
                    await stop_keeping(self._members.client(name), set(ending.entries), reclaims=ending.discards)
                cleaned.append(name)
            except FAILURES as error:
                waits.append(f"{name} ({describe_failure(error)})")
        message = f"waiting for {', '.join(waits)}" if waits else ""
        end_time = "" if waits else format_time(utc_now())
        return replace(ending, cleaned=tuple(cleaned), message=message, end_time=end_time)

    async def _remove_standbys(self, ending: Ending, cluster: str) -> None:
        for application in ending.applications:
            key = Key(ending.namespace, application.schedule)
            is_unwanted = key not in self._data.schedules() and not self.deleted_claims(key)
            if is_unwanted and application.standby == cluster and application.cluster in self._data.fleet.members:
                await self._standbys.forget(key, application.cluster, cluster)
