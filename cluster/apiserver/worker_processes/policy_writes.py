"""
Makes a change of policy effective in all processes of the server before its writer gets the response.

Reads and writes consult etcd's revision, but authorization and admission use the watch cache as it is. Without this, a
client that creates a RoleBinding could still be refused in its next request.
"""

import contextlib
from typing import Any

from cluster.api import resources
from cluster.apiserver.worker_processes.roles import Role
from cluster.store.backend import Backend
from cluster.store.cacher import Cacher, TooNewError
from cluster.store.encoding import Entry
from cluster.store.encryption import Encryption
from cluster.store.keys import storage_prefix
from cluster.store.object_store import ObjectStore

WAIT_SECONDS = 1.0
_PLACES = frozenset(storage_prefix(resource) for resource in resources.ALL if resource.is_policy)


class PolicyStore(ObjectStore):
    def __init__(self, client: Backend, encryption: Encryption | None, cache: Cacher, role: Role) -> None:
        super().__init__(client, encryption, cache.own_writes)
        self._watch_cache = cache
        self._started = role.started
        self._reach_everywhere = role.in_every_process(self._reach)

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
        if place in _PLACES and self._started.is_set():
            await self._reach_everywhere(revision)

    async def _reach(self, revision: int) -> None:
        # The write has succeeded. A process whose watch is behind catches up later, as another server would.
        with contextlib.suppress(TooNewError):
            await self._watch_cache.wait_for(revision, WAIT_SECONDS)
