"""
Makes a change of policy effective in all workers before its writer gets the response.

Reads and writes consult etcd's revision, but authorization and admission use the watch cache as it is. Without this, a
client that creates a RoleBinding could still be refused on its next connection.
"""

import contextlib
from typing import Any

from cluster.api import resources
from cluster.apiserver.worker_processes.worker import Worker
from cluster.store.backend import Backend
from cluster.store.cacher import Cacher, TooNewError
from cluster.store.encoding import Entry
from cluster.store.encryption import Encryption
from cluster.store.keys import storage_prefix
from cluster.store.object_store import ObjectStore

WAIT_SECONDS = 1.0
_GROUPS = frozenset(
    f"{name}.k8s.io"
    for name in (
        "admissionregistration", "apiextensions", "apiregistration", "flowcontrol.apiserver", "node",
        "rbac.authorization", "scheduling",
    )
)  # fmt: skip
_PLURALS = frozenset(
    {"ingressclasses", "limitranges", "namespaces", "servicecidrs", "serviceaccounts", "storageclasses"}
)
_PLACES = frozenset(storage_prefix(one) for one in resources.ALL if one.group in _GROUPS or one.plural in _PLURALS)
"""The kinds that decide how other requests are handled, and that change rarely."""


class WorkerStore(ObjectStore):
    def __init__(self, client: Backend, encryption: Encryption | None, cache: Cacher, worker: Worker) -> None:
        super().__init__(client, encryption, cache.own_writes)
        self._watch_cache = cache
        self._worker = worker
        worker.answer("revision", self._reach)

    async def create(self, place: str, *arguments: Any, **options: Any) -> Entry:
        entry = await super().create(place, *arguments, **options)
        await self._spread(place, entry.revision)
        return entry

    async def replace(self, place: str, *arguments: Any, **options: Any) -> Entry:
        entry = await super().replace(place, *arguments, **options)
        await self._spread(place, entry.revision)
        return entry

    async def update(self, place: str, *arguments: Any, **options: Any) -> tuple[Entry, bool]:
        entry, written = await super().update(place, *arguments, **options)
        await self._spread(place, entry.revision)
        return entry, written

    async def remove(self, place: str, *arguments: Any, **options: Any) -> int:
        revision = await super().remove(place, *arguments, **options)
        await self._spread(place, revision)
        return revision

    async def _spread(self, place: str, revision: int) -> None:
        if place in _PLACES and self._worker.started.is_set():
            await self._worker.ask_all("revision", revision)

    async def _reach(self, revision: int) -> None:
        # The write has succeeded. A worker whose watch is behind catches up later, as another server would.
        with contextlib.suppress(TooNewError):
            await self._watch_cache.wait_for(revision, WAIT_SECONDS)
