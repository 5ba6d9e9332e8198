"""Carries out the requests to restore or discard a deletion, and discards those that have expired."""

import asyncio
import contextlib
import datetime as dt
import logging
from collections import defaultdict
from collections.abc import Mapping, Sequence

from msgspec.structs import replace

from cluster.api.resources import NAMESPACES, SECRETS, Resource
from cluster.backups.selection import list_all
from cluster.client.controller import Controller, Requeue
from cluster.client.informer import Informer
from cluster.client.rest import ApiClient, get_or_none
from cluster.clock import utc_now
from cluster.machinery.objects import Key, Object, labels_of, name_of
from cluster.machinery.status_errors import NotFound
from cluster.machinery.timestamps import format_time, parse_time
from federation.api.kinds import SYSTEM_NAMESPACE
from federation.failover.applications.data import ApplicationData
from federation.failover.deletions.record import (
    DELETED_FROM,
    TOGETHER,
    Deletion,
    Entry,
    Request,
    Role,
    Stage,
    deletions_in,
    entry_of,
    request_name,
    request_of,
    request_secret,
)
from federation.failover.deletions.restoring import Refusal, Restoring, clusters_deleting
from federation.failover.members.access import FAILURES, Members, describe_failure
from federation.failover.standby.updates import WarmStandbys
from federation.membership.retention.kept_objects import secret_name, unpacked
from federation.membership.retention.kept_volumes import stop_keeping

log = logging.getLogger(__name__)

STEP_SECONDS, CLEAN_SECONDS, IDLE_SECONDS, STEP_TIMEOUT = 1.0, 5.0, 60.0, 120.0
SETTLED = dt.timedelta(seconds=60)
"""A request to delete an object has ended by then, so an entry whose object still exists is of one that failed."""
SHOWN = dt.timedelta(minutes=2)
"""How long a request outlasts its end, so that the command can read the result."""


class DeletionController:
    """Call `run` in a task. The caller runs `secrets`, the informer of federation-system."""

    def __init__(
        self, client: ApiClient, secrets: Informer, data: ApplicationData, members: Members, standbys: WarmStandbys
    ) -> None:
        self._client, self._secrets, self._data = client, secrets, data
        self._members, self._standbys = members, standbys
        self._controller = Controller("deletions", self._reconcile, workers=4)
        self._deletions: dict[str, list[Deletion]] = {}
        """By namespace, until one of its Secrets changes."""
        self._confirmed: dict[str, set[str]] = defaultdict(set)
        """By namespace, the entries whose object was seen to be deleted."""
        secrets.add_handler(self._changed, lambda _, new: self._changed(new), self._changed)

    async def run(self) -> None:
        await self._controller.run()

    def deleted_claims(self, schedule: Key) -> Mapping[str, Sequence[str]]:
        """Return the patterns of an application's deleted claims by origin. It is empty unless a deletion is kept."""
        claims: dict[str, list[str]] = {}
        for deletion in (each for each in self._deletions_of(schedule.namespace) if each.is_kept):
            for entry in (entry for entry in deletion.entries if entry.role != Role.OTHER):
                for application in (each for each in entry.applications if each.schedule == schedule.name):
                    claims.setdefault(application.origin, []).extend(entry.destroys)
        return claims

    def _changed(self, secret: Object) -> None:
        if namespace := labels_of(secret).get(DELETED_FROM):
            self._deletions.pop(namespace, None)
            self._controller.queue.add_after(Key("", namespace), 0.1)

    def _own(self, namespace: str) -> list[Object]:
        return [secret for secret in self._secrets.list() if labels_of(secret).get(DELETED_FROM) == namespace]

    def _deletions_of(self, namespace: str) -> list[Deletion]:
        if namespace not in self._deletions and (own := self._own(namespace)):
            self._deletions[namespace] = deletions_in(own)
        return self._deletions.get(namespace, [])

    async def _reconcile(self, key: Key) -> Requeue | None:
        if not (secrets := self._own(key.name)):
            self._confirmed.pop(key.name, None)
            return None
        deletions, waits = self._deletions_of(key.name), [IDLE_SECONDS]
        await self._drop_entries(key.name, secrets, deletions)
        idle = [each for each in deletions if each.request is None or each.request.stage == Stage.FAILED]
        waits += [await self._expire(deletion) for deletion in idle]
        waits += [await self._advance(request, stored) for stored in secrets if (request := request_of(stored))]
        return Requeue(min(waits))

    async def _drop_entries(self, namespace: str, secrets: Sequence[Object], deletions: Sequence[Deletion]) -> None:
        """Drop the entries that belong to no deletion, and those whose object was not deleted after all."""
        grouped, now = {entry.uid for deletion in deletions for entry in deletion.entries}, utc_now()
        confirmed = self._confirmed[namespace]
        confirmed &= grouped
        for secret in secrets:
            if (entry := entry_of(secret)) is None or entry.uid in confirmed or now - parse_time(entry.time) < SETTLED:
                continue
            if entry.uid not in grouped:
                if now - parse_time(entry.time) > TOGETHER + SETTLED:
                    await self._delete(secret)
            elif await self._still_exists(entry):
                await self._delete(secret)
            else:
                confirmed.add(entry.uid)

    async def _still_exists(self, entry: Entry) -> bool:
        version = entry.api_version.rpartition("/")[2]
        resource = Resource(entry.ref.group, version, entry.plural, entry.kind, entry.is_namespaced)
        if (live := await get_or_none(self._client, resource, entry.name, entry.ref.namespace)) is None:
            return False
        return entry.uid.startswith(live["metadata"]["uid"]) and not live["metadata"].get("deletionTimestamp")

    async def _delete(self, secret: Object) -> None:
        options = {"preconditions": {"resourceVersion": secret["metadata"]["resourceVersion"]}}
        with contextlib.suppress(NotFound):
            await self._client.delete(SECRETS, name_of(secret), namespace=SYSTEM_NAMESPACE, options=options)

    async def _expire(self, deletion: Deletion) -> float:
        """Return the seconds until it expires."""
        if (seconds := (deletion.expires - utc_now()).total_seconds()) > 0:
            return seconds
        log.info("the deletion of %s has expired", deletion.what)
        stored = self._secrets.get(Key(SYSTEM_NAMESPACE, request_name(deletion.name)))
        earlier = deletion.request or Request(deletion.name, deletion.namespace, "")
        secret = request_secret(
            replace(earlier, time=format_time(utc_now()), discards=True, stage=Stage.WAITING), stored
        )
        await (self._client.update(SECRETS, secret) if stored else self._client.create(SECRETS, secret))
        return STEP_SECONDS

    async def _advance(self, request: Request, stored: Object) -> float:
        """Run one step, and return the seconds until the next. A request that has changed meanwhile is not updated."""
        if request.end_time or request.stage == Stage.FAILED:
            is_shown = utc_now() - parse_time(request.end_time or request.time) < SHOWN
            has_deletion = any(each.name == request.name for each in self._deletions_of(request.namespace))
            if not is_shown and not has_deletion:
                await self._delete(stored)
            return IDLE_SECONDS
        try:
            async with asyncio.timeout(STEP_TIMEOUT):
                following = await self._step(request, stored)
        except Refusal as refusal:
            following = replace(request, stage=Stage.FAILED, message=str(refusal))
        except FAILURES as error:
            following = replace(request, message=f"trying again after an error: {describe_failure(error)}")
        if following != request:
            await self._client.update(SECRETS, request_secret(following, stored))
        return CLEAN_SECONDS if following.is_over else STEP_SECONDS

    async def _step(self, request: Request, stored: Object) -> Request:
        if request.stage in (Stage.RESTORED, Stage.DISCARDING):
            return await self._clean_up(request)
        namespace = await get_or_none(self._client, NAMESPACES, request.namespace)
        if namespace is not None and namespace["metadata"].get("deletionTimestamp"):
            return replace(request, message=f"waiting until namespace {request.namespace} is deleted")
        # The cache may lack the last entries of the namespace, or the last change of the request.
        secrets = await list_all(self._client, SECRETS, SYSTEM_NAMESPACE, f"{DELETED_FROM}={request.namespace}")
        if (deletion := next((each for each in deletions_in(secrets) if each.name == request.name), None)) is None:
            raise Refusal("the deletion is no longer kept")
        if deletion.request != request:
            return request
        if request.discards or not request.entries:
            entries = tuple(entry.uid for entry in deletion.entries)
            stage = Stage.DISCARDING if request.discards else request.stage
            return replace(request, entries=entries, applications=deletion.applications, stage=stage, message="")
        restoring = Restoring(
            federation=self._client,
            data=self._data,
            members=self._members,
            deletion=deletion,
            request=request,
            identity=stored["metadata"]["uid"],
            objects=_objects_of(deletion, secrets),
        )
        return await restoring.step()

    async def _clean_up(self, request: Request) -> Request:
        """After a restore, a member that was away keeps its volumes, because they may have later writes."""
        for uid in request.entries:
            if secret := self._secrets.get(Key(SYSTEM_NAMESPACE, secret_name(uid))):
                await self._delete(secret)
        deleting, cleaned, waits = clusters_deleting(self._data, set(request.entries)), list(request.cleaned), []
        for name, member in self._data.fleet.members.copy().items():
            if name in cleaned:
                continue
            if not member.ready or name in deleting or self._members.why_read_only(name):
                waits.append(name)
                continue
            try:
                await self._remove_standbys(request, name)
                await stop_keeping(self._members.client(name), set(request.entries), reclaims=request.discards)
                cleaned.append(name)
            except FAILURES as error:
                waits.append(f"{name} ({describe_failure(error)})")
        message = f"waiting for {', '.join(waits)}" if waits else ""
        end_time = "" if waits else format_time(utc_now())
        return replace(request, cleaned=tuple(cleaned), message=message, end_time=end_time)

    async def _remove_standbys(self, request: Request, cluster: str) -> None:
        for application in request.applications:
            key = Key(request.namespace, application.schedule)
            is_unwanted = key not in self._data.schedules() and not self.deleted_claims(key)
            if is_unwanted and application.standby == cluster and application.cluster in self._data.fleet.members:
                await self._standbys.forget(key, application.cluster, cluster)


def _objects_of(deletion: Deletion, secrets: Sequence[Object]) -> list[tuple[Entry, Object | None]]:
    stored = {entry.uid: (entry, secret) for secret in secrets if (entry := entry_of(secret))}
    needed = [uid for entry in deletion.entries for uid in entry.needs if uid in stored]
    newest = {stored[uid][0].ref: stored[uid] for uid in (*needed, *(entry.uid for entry in deletion.entries))}
    return [(entry, unpacked(secret)) for entry, secret in newest.values()]
