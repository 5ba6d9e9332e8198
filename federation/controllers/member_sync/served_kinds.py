"""
Discovers the kinds that a member serves and caches its managed objects.

One informer per kind runs from the first object placed on the member until the member stops serving the kind. Only
objects with the managed label are cached.
"""

import asyncio
import logging
from collections.abc import Callable

from cluster.api.resources import Resource
from cluster.client.discovery import served_resources
from cluster.client.informer import Informer
from cluster.client.rest import ApiClient
from cluster.machinery.objects import Key, Object, key_of
from cluster.machinery.status_errors import ApiError
from federation.api.refs import Ref
from federation.controllers.member_sync.decide import Missing, ObservedState
from federation.member_copies.copies import Copy, copy_in, copy_of, slim
from federation.placement.not_propagated import is_propagated_kind
from federation.placement.rendering.render import MANAGED

log = logging.getLogger(__name__)

DEBOUNCE_SECONDS = 0.1  # seconds; CRDs often arrive in batches, and discovery lags behind them
RENEW = 120.0  # seconds between periodic discovery refreshes
RETRY = 2.0  # seconds before a failed discovery is retried
LIST_CONCURRENCY = 8
NO_OBJECT_CODES = frozenset({403, 404, 405})
"""Status codes that mean the member has no managed objects of a kind."""
CORE_GROUPS = ("", "apps")
"""API groups that every working API server can list."""
SLOW = 10.0  # seconds after which waiting objects report that the kind cannot be listed
Kind = tuple[str, str]
"""(group, kind)"""


class _KindCache:
    """The informer for one kind, in one version."""

    def __init__(self, resource: Resource, informer: Informer) -> None:
        self.resource, self.informer = resource, informer
        self.tasks: list[asyncio.Task[None]] = []
        self.since = asyncio.get_running_loop().time()
        self.fresh: dict[Key, tuple[int, Copy]] = {}
        """Responses to the sync's own writes, kept until the informer catches up."""

    def cached_response(self, obj: Object) -> Copy | None:
        """Return the existing Copy if the object is exactly the response to one of the sync's writes."""
        if not self.fresh:
            return None
        metadata = obj["metadata"]
        fresh = self.fresh.get(Key(metadata.get("namespace") or "", metadata["name"]))
        if fresh is None or (fresh[1].version, fresh[1].uid) != (metadata["resourceVersion"], metadata["uid"]):
            return None
        return fresh[1]


class ServedKinds:
    """
    The discovery data and object cache of one member.

    Args:
        on_kinds: called when kinds are added or removed, or when a kind's informer has synced.
        on_copy: called with each added, changed or deleted object, and whether it was deleted.
    """

    def __init__(
        self, name: str, client: ApiClient, on_kinds: Callable[[], None], on_copy: Callable[[Ref, bool], None]
    ) -> None:
        self._name, self._client = name, client
        self._on_kinds, self._on_copy = on_kinds, on_copy
        self._resources: dict[Kind, dict[str, Resource]] = {}
        """Resources by version, the preferred version first."""
        self._missing: frozenset[str] = frozenset()
        """API groups whose discovery failed."""
        self._read: dict[Kind, _KindCache] = {}
        self._refresh_requested = asyncio.Event()
        self._second: asyncio.TimerHandle | None = None
        self._tasks: asyncio.TaskGroup | None = None
        self._discovered = asyncio.Event()
        self.known = False
        """Discovery has succeeded at least once."""
        self.silent = False
        """Discovery has not responded for a long time."""

    # Served kinds.

    def refresh(self) -> None:
        """Refresh discovery now and again shortly afterwards, because discovery lags behind new CRDs."""
        self._refresh_requested.set()
        if self._second is None:
            self._second = asyncio.get_running_loop().call_later(RETRY, self._refresh_once_more)

    def _refresh_once_more(self) -> None:
        self._second = None
        self._refresh_requested.set()

    def resource(self, wanted: Resource) -> Resource | None:
        """Return the member's resource in exactly this version. Fields may differ in other versions."""
        return self._resources.get((wanted.group, wanted.kind), {}).get(wanted.version)

    def any_version(self, kind: Kind) -> Resource | None:
        """Return the kind's resource in any version, which is sufficient for deletion."""
        read = self._read.get(kind)
        if read is not None:
            return read.resource
        return next(iter(self._resources.get(kind, {}).values()), None)

    def versions(self, kind: Kind) -> list[str]:
        return list(self._resources.get(kind, {}))

    def is_gone(self, kind: Kind) -> bool:
        """Return whether discovery shows that the member does not serve the kind, so no such object can exist."""
        return self.known and kind not in self._resources and kind[0] not in self._missing

    def is_slow(self, kind: Kind) -> bool:
        """Return whether the kind's informer has failed to sync for a long time."""
        read = self._read.get(kind)
        if read is None or read.informer.has_synced:
            return False
        return asyncio.get_running_loop().time() - read.since >= SLOW

    # Cached objects.

    def watch(self, resource: Resource) -> bool:
        """Start the kind's informer if necessary and return whether it has synced."""
        kind = (resource.group, resource.kind)
        read = self._read.get(kind)
        if read is None or read.resource != resource:
            self._stop(kind)
            read = self._start(resource)
        return read.informer.has_synced

    def copy(self, ref: Ref) -> ObservedState:
        """Return the cached state of an object."""
        read = self._read.get((ref.group, ref.kind))
        if read is None:
            return Missing.UNSEEN
        key = Key(ref.namespace, ref.name)
        fresh = read.fresh.get(key)
        kept = read.informer.get(key)
        if fresh is not None:
            version, written = fresh
            if _number(read.informer.last_version) < version and (
                kept is None or _number(kept["metadata"]["resourceVersion"]) < version
            ):
                return written
            del read.fresh[key]
        return copy_in(kept) if kept is not None else Missing.UNSEEN

    def wrote(self, ref: Ref, response: Object) -> Copy:
        """Cache the response to a write until the informer catches up."""
        copy = copy_of(response)
        read = self._read.get((ref.group, ref.kind))
        version = _number(copy.version)
        if read is not None and version:
            read.fresh[Key(ref.namespace, ref.name)] = (version, copy)
        return copy

    async def survey(self) -> tuple[list[tuple[Ref, Copy]], bool]:
        """
        List the managed objects of all kinds, and return whether every kind could be listed.

        Raises ApiError if the member is unreachable or overloaded. One broken kind must not stop all writes.
        """
        slots, complete = asyncio.Semaphore(LIST_CONCURRENCY), True

        async def list_kind(resource: Resource) -> list[tuple[Ref, Copy]]:
            nonlocal complete
            try:
                async with slots:
                    listed = await self._client.list(resource, label_selector=f"{MANAGED}=true", metadata_only=True)
            except ApiError as rejected:
                if rejected.http_code not in NO_OBJECT_CODES:
                    if resource.group in CORE_GROUPS:
                        raise
                    log.info("cannot list %s in cluster %s: %s", resource.qualified, self._name, rejected)
                    complete = False
                return []
            return [
                (Ref(resource.group, resource.kind, *key_of(item)), copy_of(item)) for item in listed.get("items") or ()
            ]

        preferred = (next(iter(versions.values())) for versions in self._resources.values())
        lists = await asyncio.gather(*(list_kind(resource) for resource in preferred if is_propagated_kind(resource)))
        return [item for listed_objects in lists for item in listed_objects], complete

    async def wait_known(self) -> None:
        await self._discovered.wait()

    def __len__(self) -> int:
        return sum(len(read.informer) for read in self._read.values())

    # Discovery loop.

    async def run(self) -> None:
        """Run until cancelled."""
        async with asyncio.TaskGroup() as tasks:
            self._tasks = tasks
            tasks.create_task(self._detect_unresponsive(), name=f"{self._name}: silence")
            self._refresh_requested.set()
            while True:
                try:
                    async with asyncio.timeout(RENEW):
                        await self._refresh_requested.wait()
                except TimeoutError:
                    log.debug("%s: refreshing discovery", self._name)
                self._refresh_requested.clear()
                if self.known:
                    await asyncio.sleep(DEBOUNCE_SECONDS)
                if not await self._discover():
                    asyncio.get_running_loop().call_later(RETRY, self._refresh_requested.set)

    async def _discover(self) -> bool:
        """Refresh discovery and return whether the result is complete."""
        try:
            served, missing = await served_resources(self._client)
        except ApiError as error:
            log.info("API discovery failed in cluster %s, retrying: %s", self._name, error)
            return False
        resources: dict[Kind, dict[str, Resource]] = {}
        for resource in served:
            if {"get", "list", "watch", "patch", "delete"} <= resource.verbs:
                resources.setdefault((resource.group, resource.kind), {})[resource.version] = resource
        self._missing = frozenset(version.rpartition("/")[0] for version in missing)
        for kind, versions in self._resources.items():
            if kind[0] in self._missing:
                resources.setdefault(kind, versions)  # keep the last known versions
        changed = resources != self._resources
        self._resources = resources
        first, self.known = not self.known, True
        self._discovered.set()
        for kind in [kind for kind in self._read if kind not in resources]:
            self._stop(kind)
        if changed or first:
            self._on_kinds()
        return not missing

    def _start(self, resource: Resource) -> _KindCache:
        if self._tasks is None:
            raise RuntimeError("a kind can only be read while run() runs")
        informer = Informer(
            self._client,
            resource,
            label_selector=f"{MANAGED}=true",
            keep=lambda obj: slim(obj, read.cached_response(obj)),
        )
        read = self._read[(resource.group, resource.kind)] = _KindCache(resource, informer)
        notify = self._handler_for(resource, read)
        informer.add_handler(
            lambda obj: notify(obj, gone=False),
            lambda _, new: notify(new, gone=False),
            lambda obj: notify(obj, gone=True),
        )
        title = f"{self._name}: {resource.qualified}"
        read.tasks = [
            self._tasks.create_task(informer.run(), name=title),
            self._tasks.create_task(self._announce(read), name=f"{title}, first list"),
        ]
        return read

    async def _announce(self, read: _KindCache) -> None:
        try:
            async with asyncio.timeout(SLOW):
                await read.informer.wait_synced()
        except TimeoutError:
            self._on_kinds()
            await read.informer.wait_synced()
        self._on_kinds()

    async def _detect_unresponsive(self) -> None:
        await asyncio.sleep(SLOW)
        if not self.known:
            self.silent = True
            self._on_kinds()

    def _handler_for(self, resource: Resource, read: _KindCache) -> "_Handler":
        def notify(obj: Object, *, gone: bool) -> None:
            metadata = obj["metadata"]
            namespace, name = metadata.get("namespace") or "", metadata["name"]
            if gone:
                read.fresh.pop(Key(namespace, name), None)
            self._on_copy(Ref(resource.group, resource.kind, namespace, name), gone)

        return notify

    def _stop(self, kind: Kind) -> None:
        read = self._read.pop(kind, None)
        if read is not None:
            for task in read.tasks:
                task.cancel()


_Handler = Callable[..., None]


def _number(version: str) -> int:
    """Parse a resourceVersion, which increases on Kubernetes servers. Return 0 if it is not numeric."""
    return int(version) if version.isdecimal() else 0
