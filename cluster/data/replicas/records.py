"""Writes the records of replicated volumes. Every change is conditional, so no two decisions contradict each other."""

import asyncio
from collections.abc import Callable, Collection, Mapping

from cluster.api.resources import CONFIG_MAPS
from cluster.api.storage.replicas import NAME, NAMESPACE, Record, decode_record
from cluster.client.rest import ApiClient, get_or_none
from cluster.data.errors import BackupError
from cluster.machinery.objects import Object
from cluster.machinery.status_errors import AlreadyExists, Conflict

Change = Callable[[dict[str, Record]], Mapping[str, Record | None]]
"""Takes the stored records, and returns those to replace. None deletes one. It may raise an error."""


class ChangedError(BackupError):
    """The records are not those on which a step was based."""

    def __init__(self) -> None:
        super().__init__("the records of the volumes have changed")


class RecordWriter:
    def __init__(self, client: ApiClient, on_read: Callable[[Object], None] = lambda _: None) -> None:
        """`on_read` gets each version of the ConfigMap that is read or written, before an informer has it."""
        self._client, self._on_read, self._lock = client, on_read, asyncio.Lock()

    async def change(self, volumes: Collection[str], change: Change) -> dict[str, Record]:
        """Change the records of these volumes in one write, and return them. Raises BackupError or ApiError."""
        async with self._lock:
            while True:
                try:
                    return await self._try(volumes, change)
                except (Conflict, AlreadyExists):
                    continue

    async def _try(self, volumes: Collection[str], change: Change) -> dict[str, Record]:
        stored = await get_or_none(self._client, CONFIG_MAPS, NAME, NAMESPACE)
        if stored is not None:
            self._on_read(stored)
        data = dict((stored or {}).get("data") or {})
        try:
            before = {name: decode_record(name, data[name]) for name in volumes if name in data}
        except ValueError as error:
            raise BackupError(str(error)) from error
        changed = {name: record for name, record in change(before).items() if record != before.get(name)}
        data = {name: text for name, text in data.items() if name not in changed}
        data |= {name: record.encode() for name, record in changed.items() if record is not None}
        if changed and stored is not None:
            self._on_read(await self._client.update(CONFIG_MAPS, {**stored, "data": data}))
        elif changed:
            metadata = {"name": NAME, "namespace": NAMESPACE}
            self._on_read(await self._client.create(CONFIG_MAPS, {"metadata": metadata, "data": data}))
        return {name: record for name, record in (before | changed).items() if record is not None}

    async def change_each(self, known: Mapping[str, Record], change: Callable[[Record], Record]) -> dict[str, Record]:
        """Change the records, unless their files have changed hands since they were `known`."""

        def change_all(stored: dict[str, Record]) -> dict[str, Record]:
            if _places(stored) != _places(known):
                raise ChangedError
            return {name: change(record) for name, record in stored.items()}

        return await self.change(known, change_all)


def _places(records: Mapping[str, Record]) -> dict[str, tuple[str, int]]:
    return {name: (record.node, record.revision) for name, record in records.items()}
