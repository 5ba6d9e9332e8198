"""Informers for the custom resources of one group, started and stopped as their CRDs are created and deleted."""

import asyncio
import contextlib
import logging
from collections.abc import Callable, Iterable, Sequence

import orjson

from cluster.api import resources
from cluster.api.resources import Resource
from cluster.client.informer import Informer
from cluster.client.rest import ApiClient
from cluster.machinery.objects import Key, Object
from cluster.machinery.status_errors import ApiError, NotFound
from cluster.waiting import Backoff

log = logging.getLogger(__name__)

RETRY, _FIRST_RECHECK, _LAST_RECHECK = 2.0, 0.5, 300.0  # seconds
_DEFINITIONS = resources.named("customresourcedefinitions.apiextensions.k8s.io")

Change = Callable[[Object | None], None]


class ServedKinds:
    """
    Watches the served kinds of one group. Start `run` in a task.

    Args:
        kinds: Resources of one group and version.
        changed: Called with an object that was added, deleted or had its spec changed, and with None when a kind
            starts or stops being served. Status updates count only if `statuses` is set.
    """

    def __init__(
        self, client: ApiClient, kinds: Sequence[Resource], changed: Change, *, statuses: bool = False
    ) -> None:
        self._client, self._kinds, self._changed, self._statuses = client, kinds, changed, statuses
        self._group, self._root = kinds[0].group, kinds[0].root
        self._definitions = Informer(client, _DEFINITIONS, metadata_only=True)
        self._definitions.add_handler(self._on_definition, lambda _, new: self._on_definition(new), self._on_definition)
        self._refresh_requested = asyncio.Event()
        self._known = asyncio.Event()
        self._running: dict[Resource, tuple[Informer, asyncio.Task[None]]] = {}

    def _on_definition(self, definition: Object) -> None:
        if definition["metadata"]["name"].endswith(f".{self._group}"):
            self._refresh_requested.set()

    def serves(self, kind: Resource) -> bool:
        return kind in self._running

    async def wait_known(self) -> None:
        """Wait until discovery has determined which kinds are served."""
        await self._known.wait()

    def list(self, *kinds: Resource) -> Iterable[Object]:
        for kind in kinds:
            if kind in self._running:
                yield from self._running[kind][0].list()

    def get(self, kind: Resource, key: Key) -> Object | None:
        return self._running[kind][0].get(key) if kind in self._running else None

    @property
    def has_synced(self) -> bool:
        """Whether the informers of all served kinds have synced."""
        return self._known.is_set() and all(informer.has_synced for informer, _ in self._running.values())

    async def run(self) -> None:
        """Run until cancelled."""
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(self._definitions.run(), name="watch definitions")
            await self._definitions.wait_synced()
            self._refresh_requested.set()
            recheck = Backoff(_FIRST_RECHECK, _LAST_RECHECK)
            while True:
                with contextlib.suppress(TimeoutError):
                    async with asyncio.timeout(recheck.delay or None):
                        await self._refresh_requested.wait()
                        recheck.reset()
                self._refresh_requested.clear()
                try:
                    served = await self._served_resources()
                except ApiError as error:
                    log.warning("discovery of group %s failed, retrying: %s", self._group, error)
                    await asyncio.sleep(RETRY)
                    self._refresh_requested.set()
                    continue
                self._sync_informers(served, tasks)
                self._known.set()
                # Upstream's API server updates its discovery after the CRD's last event.
                is_settled = all(self._is_defined(kind) == (kind.plural in served) for kind in self._kinds)
                if is_settled:
                    recheck.reset()
                else:
                    recheck.fail()

    def _is_defined(self, kind: Resource) -> bool:
        return self._definitions.get(Key("", kind.qualified)) is not None

    def _sync_informers(self, served: frozenset[str], tasks: asyncio.TaskGroup) -> None:
        for kind in self._kinds:
            if kind in self._running and kind.plural not in served:
                self._running.pop(kind)[1].cancel()
                self._changed(None)
            elif kind not in self._running and kind.plural in served:
                informer = Informer(self._client, kind)
                informer.add_handler(self._changed, self._on_update, self._changed)
                watch = tasks.create_task(informer.run(), name=f"watch {kind.plural}")
                self._running[kind] = (informer, watch)
                tasks.create_task(self._notify_synced(informer), name=f"first list of {kind.plural}")

    async def _served_resources(self) -> frozenset[str]:
        try:
            response = orjson.loads(await self._client.request("GET", self._root))
        except NotFound:
            return frozenset()
        return frozenset(resource["name"] for resource in response.get("resources") or ())

    def _on_update(self, old: Object, new: Object) -> None:
        if self._statuses or _spec_version(old) != _spec_version(new):
            self._changed(new)

    async def _notify_synced(self, informer: Informer) -> None:
        await informer.wait_synced()
        self._changed(None)


def _spec_version(obj: Object) -> tuple[object, object]:
    metadata = obj["metadata"]
    return metadata.get("generation"), metadata.get("uid")
