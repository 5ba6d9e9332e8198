"""
Create the namespace of the kept deletions, end those that have expired, and delete the files that none needs.

See cluster/decisions/0130-undoing-deletions.md.
"""

import asyncio
import contextlib
import datetime as dt
import logging
from collections.abc import Iterable, Iterator

from cluster.api.resources import NAMESPACES, NODES, SECRETS
from cluster.api.storage.local_volumes import HAS_KEPT_FILES, host_of_volume
from cluster.client.controller import Controller, Requeue
from cluster.client.informer import Informer
from cluster.client.rest import delete_if_present, get_or_none
from cluster.clock import utc_now
from cluster.controller_manager.context import Context
from cluster.controller_manager.volumes.local_volumes import NodeDisks, has_kubelet, hostname_of
from cluster.controller_manager.volumes.protection import CLAIMS, VOLUMES
from cluster.data.deletions import records, selection
from cluster.data.deletions.entries import TOGETHER, secret_name
from cluster.data.deletions.records import NAMESPACE, Deletion, KeptObject, KeptVolume
from cluster.data.waiting import for_each
from cluster.machinery.objects import Key, Object, annotations_of, is_being_deleted, is_ready, name_of
from cluster.machinery.status_errors import AlreadyExists
from cluster.machinery.timestamps import format_time, parse_time

log = logging.getLogger(__name__)

_ALL = Key("", "all")
_JOIN_SECONDS, _CHECK_SECONDS, _RETRY_SECONDS = 2.0, 60.0, 10.0
_SETTLED = dt.timedelta(minutes=1)
"""An object that is not being deleted this long after its entry was written has survived the request."""


def kept_informer(context: Context) -> Informer:
    return context.informers.of(SECRETS, namespace=NAMESPACE, metadata_only=True)


class KeptDeletions:
    def __init__(self, context: Context) -> None:
        self._client, self._disks, of = context.client, NodeDisks(context.client), context.informers.of
        self._secrets, self._namespaces, self._nodes = kept_informer(context), of(NAMESPACES), of(NODES)
        self._claims = of(CLAIMS)
        self._entries: dict[str, KeptObject] = {}
        """By the name of the Secret."""
        self._deletions = Controller("kept-deletions", self._reconcile, workers=1)
        self._files = Controller("kept-volumes", self._reconcile_files, workers=5)
        self._deletions.queue.add(_ALL)
        self._secrets.add_handler(self._written, lambda _, new: self._written(new), self._deleted)

    async def run(self) -> None:
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(self._deletions.run())
            tasks.create_task(self._files.run())

    def _written(self, secret: Object) -> None:
        if entry := records.entry_of(secret):
            self._entries[name_of(secret)] = entry
            self._deletions.queue.add_after(_ALL, _JOIN_SECONDS)
        elif kept := records.volume_in(secret):
            self._files.queue.add(Key("", kept.claim_uid))
            self._deletions.queue.add_after(_ALL, _JOIN_SECONDS)

    def _deleted(self, secret: Object) -> None:
        if (entry := self._entries.pop(name_of(secret), None)) and entry.keeps_files:
            self._files.queue.add(Key("", entry.uid))

    # --- objects ---------------------------------------------------------------------------------------------

    async def _reconcile(self, _: Key) -> Requeue:
        if self._namespaces.get(Key("", NAMESPACE)) is None:
            with contextlib.suppress(AlreadyExists):
                await self._client.create(NAMESPACES, {"metadata": {"name": NAMESPACE}})
        now, secrets = utc_now(), {name_of(secret): secret for secret in self._secrets.list()}
        known = dict(self._entries)
        entries = [entry for entry in known.values() if not await self._has_survived(entry, now)]
        deletions = records.deletions_of(entries, self._kept_volumes(entries))
        lasting = [each for each in deletions if now < each.expires or await self._is_unfinished(each)]
        early = {each.name: each for each in selection.giving_way(lasting)}
        await self._report(early.values(), now)
        grouped = {entry.uid for each in deletions for entry in each.entries}
        kept = {entry.uid for each in lasting if each.name not in early for entry in each.entries}
        kept |= {each.uid for each in entries if each.uid not in grouped and now - parse_time(each.time) < 2 * TOGETHER}
        ended = [secrets[name] for name, entry in known.items() if entry.uid not in kept]
        await for_each(ended, self._delete)
        await self._mark_nodes(each for each in lasting if each.name not in early)
        return Requeue(_CHECK_SECONDS)

    async def _mark_nodes(self, deletions: Iterable[Deletion]) -> None:
        """The claims of test runs must not keep idle machines running."""
        missed = filter(selection.is_established, deletions)
        hosts = {host_of_volume(kept.volume) for deletion in missed for kept in deletion.volumes}
        for node in self._nodes.list():
            if (is_marked := hostname_of(node) in hosts) != (HAS_KEPT_FILES in annotations_of(node)):
                mark = {HAS_KEPT_FILES: "true" if is_marked else None}
                await self._client.patch(NODES, name_of(node), {"metadata": {"annotations": mark}})

    async def _delete(self, secret: Object) -> None:
        await delete_if_present(self._client, SECRETS, secret, is_unchanged=True)

    def _kept_volumes(self, entries: Iterable[KeptObject]) -> Iterator[KeptVolume]:
        return filter(None, (self._kept_volume(entry.uid) for entry in entries if entry.keeps_files))

    def _kept_volume(self, claim_uid: str) -> KeptVolume | None:
        secret = self._secrets.get(Key(NAMESPACE, records.volume_secret_name(claim_uid)))
        return records.volume_in(secret) if secret else None

    def _live(self, entry: KeptObject) -> Object | None:
        """Return the claim or the Namespace of the entry, if it still exists."""
        live = self._claims.get(Key(entry.namespace, entry.name)) if entry.is_claim else None
        live = self._namespaces.get(Key("", entry.name)) if entry.is_namespace else live
        return live if live and live["metadata"]["uid"] == entry.uid else None

    async def _has_survived(self, entry: KeptObject, now: dt.datetime) -> bool:
        live = self._live(entry)
        if live is None or is_being_deleted(live) or now - parse_time(entry.time) <= _SETTLED:
            return False
        live = await get_or_none(self._client, entry.resource, entry.name, entry.namespace * entry.is_namespaced)
        return live is not None and live["metadata"]["uid"] == entry.uid and not is_being_deleted(live)

    async def _is_unfinished(self, deletion: Deletion) -> bool:
        """A Pod or a dead node can delay a deletion for any time, and its files must be kept when it continues."""
        if any(map(self._live, deletion.entries)):
            return True
        recorded = {kept.claim_uid for kept in deletion.volumes}
        for entry in (each for each in deletion.entries if each.keeps_files and each.uid not in recorded):
            # The caches can show the end of the volume before its record.
            volume = await get_or_none(self._client, VOLUMES, entry.volume)
            if volume is not None and _awaits_deletion(volume, entry.uid):
                return True
            if await get_or_none(self._client, SECRETS, records.volume_secret_name(entry.uid), NAMESPACE):
                return True
        return False

    async def _report(self, early: Iterable[Deletion], now: dt.datetime) -> None:
        for deletion in early:
            log.warning("the deletion of %s can no longer be undone, because too many are kept", deletion.what)
            if selection.is_established(deletion):
                note = {records.GAVE_WAY: f"{format_time(now)} {deletion.namespace}"}
                await self._client.patch(NAMESPACES, NAMESPACE, {"metadata": {"annotations": note}})

    # --- files -----------------------------------------------------------------------------------------------

    async def _reconcile_files(self, key: Key) -> Requeue | None:
        """Delete the files of a claim that has no entry any more, unless a PersistentVolume has them again."""
        if secret_name(key.name) in self._entries or (kept := self._kept_volume(key.name)) is None:
            return None
        if await get_or_none(self._client, SECRETS, secret_name(key.name), NAMESPACE):  # it cannot be read
            return None
        if (
            secret := await get_or_none(self._client, SECRETS, records.volume_secret_name(key.name), NAMESPACE)
        ) is None:
            return None
        volume, host = await get_or_none(self._client, VOLUMES, kept.name), host_of_volume(kept.volume)
        if volume is not None and _awaits_deletion(volume, key.name):
            return Requeue(_JOIN_SECONDS)
        node = next((each for each in self._nodes.list() if hostname_of(each) == host), None)
        if volume is None and node is not None and has_kubelet(node):
            if not is_ready(node):
                return Requeue(_RETRY_SECONDS)
            await self._disks.remove_kept(name_of(node), kept.name, kept.time)
        await self._delete(secret)
        return None


def _awaits_deletion(volume: Object, claim_uid: str) -> bool:
    is_own = (volume["spec"].get("claimRef") or {}).get("uid") == claim_uid
    return bool(is_own and volume["spec"].get("persistentVolumeReclaimPolicy") == "Delete")
