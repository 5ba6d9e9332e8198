"""
Caches all resource templates, with one informer per kind. Kinds are added and removed with their CRDs.

    templates = Templates(client)
    tasks.create_task(templates.run())
    templates.listen(lambda ref, change: queue.add(ref))
    await templates.wait_synced()

federation.placement.not_propagated defines which objects are excluded.
"""

import asyncio
import logging
from collections.abc import Callable, Iterator
from enum import Enum
from typing import Any, NamedTuple

from cluster.api.resources import Resource
from cluster.client.discovery import preferred_resources
from cluster.client.informer import Informer
from cluster.client.rest import ApiClient
from cluster.data.applications.carrying.rules import needs_managed_fields
from cluster.data.applications.carrying.table import Way
from cluster.data.applications.finished_jobs import is_finished_job
from cluster.machinery.json_values import json_equal
from cluster.machinery.objects import Key, Object, has_condition, key_of
from cluster.machinery.status_errors import ApiError
from federation.api.refs import Ref, ref_of
from federation.placement.not_propagated import is_propagated, is_propagated_kind
from federation.placement.rollout.revisions import REVISION, snapshot_source

log = logging.getLogger(__name__)

DEBOUNCE_SECONDS = 0.1  # seconds; CRDs often arrive in batches
RETRY = 1.0  # seconds between retries while discovery is incomplete or lags behind the CRDs
MAX_BACKOFF = 2.0
"""Maximum backoff in seconds while the federation API server is down. Short, because all members depend on it."""
RENEW = 300.0  # seconds between periodic discovery refreshes, in case the server was replaced
_DEFINITIONS = ("apiextensions.k8s.io", "CustomResourceDefinition")


class Change(Enum):
    """How a template changed, and whether the change was observed by a watch."""

    LISTED = "listed"
    """Found new or different by a list, at startup or after a watch interruption."""
    CHANGED = "changed"
    """Created or updated in a watch event, so a user is waiting. Includes objects that stop being templates."""
    DELETED = "deleted"
    """Deleted in a watch event."""
    MISSING = "missing"
    """Found missing by a list or by discovery. The deletion itself was not observed."""


class GroupKind(NamedTuple):
    group: str
    kind: str


Listener = Callable[[Ref, Change], None]


class _Kind:
    """The informer for one kind and its tasks."""

    def __init__(self, resource: Resource, informer: Informer) -> None:
        self.resource = resource
        self.informer = informer
        self.tasks: list[asyncio.Task[None]] = []

    def stop(self) -> None:
        for task in self.tasks:
            task.cancel()


class Templates:
    """
    The template cache. Call `run` in a task. Objects are shared, so copy them before modifying.

    Args:
        client: needs one connection per kind (`ApiClient(…, connections=0)` has no limit).
        informer_of: creates a kind's informer, given whether it needs managedFields. The default lists all objects.
    """

    def __init__(self, client: ApiClient, informer_of: Callable[[Resource, bool], Informer] | None = None) -> None:
        self._client = client
        self._informer_of = informer_of or (
            lambda kind, managed: Informer(client, kind, managed_fields=managed, last_backoff=MAX_BACKOFF)
        )
        self._kinds: dict[GroupKind, _Kind] = {}
        """Kinds whose informer has synced."""
        self._syncing: dict[GroupKind, _Kind] = {}
        """Kinds whose informer is still listing, including new versions of synced kinds."""
        self._deleted_definitions: set[GroupKind] = set()
        """Kinds whose CRD deletion was observed, which counts as deleting all their objects."""
        self._listeners: list[Listener] = []
        self._changed = asyncio.Event()
        self._discovered = False
        self._synced = asyncio.Event()

    # Reading.

    async def wait_synced(self) -> None:
        await self._synced.wait()

    def get(self, ref: Ref) -> Object | None:
        """Return the template, or None if it does not exist or is not propagated."""
        template = self.stored(ref)
        return template if template is not None and is_propagated(template) else None

    def stored(self, ref: Ref) -> Object | None:
        """Return an object of a propagated kind even if it is not a template, such as the snapshot of a revision."""
        kind = self._kinds.get(GroupKind(ref.group, ref.kind))
        return kind.informer.get(Key(ref.namespace, ref.name)) if kind is not None else None

    def namespace(self, name: str) -> Object | None:
        """Return a Namespace, even if it is not propagated."""
        kind = self._kinds.get(GroupKind("", "Namespace"))
        return kind.informer.get(Key("", name)) if kind is not None else None

    def list(self, namespace: str = "") -> Iterator[Object]:
        """Yield all templates, or those in one namespace."""
        for kind in list(self._kinds.values()):
            yield from filter(is_propagated, kind.informer.list(namespace))

    def list_kind(self, group: str, kind: str, namespace: str = "") -> Iterator[Object]:
        """Yield all templates of one kind. Yields nothing if the kind is not served."""
        watched = self._kinds.get(GroupKind(group, kind))
        if watched is not None:
            yield from filter(is_propagated, watched.informer.list(namespace))

    def list_stored(self, group: str, kind: str, namespace: str) -> Iterator[Object]:
        """Yield all objects of one kind in a namespace, including those that are not templates."""
        watched = self._kinds.get(GroupKind(group, kind))
        if watched is not None:
            yield from watched.informer.list(namespace)

    def resource_of(self, ref: Ref) -> Resource | None:
        """Return the resource in the version being read, or None if the kind is unknown."""
        kind = self._kinds.get(GroupKind(ref.group, ref.kind))
        return kind.resource if kind is not None else None

    def listen(self, listener: Listener) -> None:
        """
        Register a callback for all existing templates and for every change other than a status update.

        The end of a Job counts as a change.

        Callbacks are synchronous and must not block.
        """
        self._listeners.append(listener)
        for obj in list(self.list()):
            _call(listener, ref_of(obj), Change.LISTED)

    # Discovery.

    async def run(self) -> None:
        """Run until cancelled."""
        self._changed.set()
        async with asyncio.TaskGroup() as tasks:
            while True:
                try:
                    async with asyncio.timeout(RENEW):
                        await self._changed.wait()
                except TimeoutError:
                    log.debug("refreshing discovery")
                await asyncio.sleep(DEBOUNCE_SECONDS)
                self._changed.clear()
                if not await self._discover(tasks):
                    asyncio.get_running_loop().call_later(RETRY, self._changed.set)

    async def _discover(self, tasks: asyncio.TaskGroup) -> bool:
        """Refresh discovery and return whether the result is complete."""
        try:
            served, missing = await preferred_resources(self._client)
        except ApiError as error:
            log.warning("federation API discovery failed, retrying: %s", error)
            return False
        wanted = {
            GroupKind(candidate.group, candidate.kind): candidate
            for candidate in served
            if is_propagated_kind(candidate)
        }
        for name, resource in wanted.items():
            known = self._syncing.get(name) or self._kinds.get(name)
            if known is None or known.resource != resource:
                self._start(tasks, name, resource)
        self._discovered = True
        self._note_synced()
        if missing:
            log.warning("discovery failed for API groups: %s", ", ".join(missing))
            return False  # a missing kind may belong to one of those groups
        for name in {*self._kinds, *self._syncing} - wanted.keys():
            self._stop(name)
        self._note_synced()
        return self._agrees_with_definitions(wanted)

    def _agrees_with_definitions(self, wanted: dict[GroupKind, Resource]) -> bool:
        """Return whether discovery, which lags behind CRDs, includes every served CRD."""
        if _DEFINITIONS not in self._kinds:
            return True
        for definition in self._kinds[GroupKind(*_DEFINITIONS)].informer.list():
            name = GroupKind(definition["spec"]["group"], definition["spec"]["names"]["kind"])
            if _is_served(definition) and is_propagated(definition) and name not in wanted:
                return False
        return True

    def _start(self, tasks: asyncio.TaskGroup, name: GroupKind, resource: Resource) -> None:
        if name in self._syncing:
            self._syncing.pop(name).stop()
        log.debug("reading %s in %s", resource.qualified, resource.version)
        informer = self._informer_of(resource, needs_managed_fields(*name, Way.TEMPLATE))
        kind = self._syncing[name] = _Kind(resource, informer)
        informer.add_handler(
            lambda obj: self._on_event(name, kind, None, obj),
            lambda old, new: self._on_event(name, kind, old, new),
            lambda obj: self._on_event(name, kind, obj, None),
        )
        title = f"templates {resource.qualified}"
        kind.tasks = [
            tasks.create_task(informer.run(), name=title),
            tasks.create_task(self._install(name, kind), name=f"{title}, first list"),
        ]

    async def _install(self, name: GroupKind, kind: _Kind) -> None:
        """Wait for a kind's informer to sync, then replace the previous informer with it."""
        await kind.informer.wait_synced()
        if self._syncing.get(name) is not kind:
            return
        del self._syncing[name]
        before = self._kinds.pop(name, None)
        self._kinds[name] = kind
        if before is not None:
            before.stop()
            for obj in before.informer.list():
                if is_propagated(obj) and kind.informer.get(key_of(obj)) is None:
                    self._notify(ref_of(obj), Change.MISSING)
        for obj in kind.informer.list():
            if is_propagated(obj):
                self._notify(ref_of(obj), Change.LISTED)
        if name == _DEFINITIONS:
            self._changed.set()
        self._note_synced()

    def _stop(self, name: GroupKind) -> None:
        syncing, known = self._syncing.pop(name, None), self._kinds.pop(name, None)
        if syncing is not None:
            syncing.stop()
        if known is not None:
            known.stop()
            change = Change.DELETED if name in self._deleted_definitions else Change.MISSING
            for obj in known.informer.list():
                if is_propagated(obj):
                    self._notify(ref_of(obj), change)
        self._deleted_definitions.discard(name)

    def _note_synced(self) -> None:
        if self._discovered and not self._syncing:
            self._synced.set()

    # Event dispatch.

    def _on_event(self, name: GroupKind, kind: _Kind, old: Object | None, new: Object | None) -> None:
        if self._kinds.get(name) is not kind:
            return  # all objects are announced when the informer is installed
        if name == _DEFINITIONS:
            self._changed.set()
            if not kind.informer.catching_up:
                self._note_definition(old, new)
        if (changed := new or old) is not None and (source := snapshot_source(changed)):
            self._notify(ref_of(changed)._replace(name=source), Change.LISTED)
        was_propagated, stays = old is not None and is_propagated(old), new is not None and is_propagated(new)
        listed = kind.informer.catching_up
        if name == ("", "Namespace") and new is not None and new["metadata"]["name"] == "default":
            self._notify(ref_of(new), Change.LISTED)  # not a template, but its annotations affect its templates
        if new is None and old is not None and was_propagated:
            self._notify(ref_of(old), Change.MISSING if listed else Change.DELETED)
        elif (
            new is not None
            and (stays or was_propagated)
            and not (was_propagated and stays and _same_but_status(old, new))
        ):
            self._notify(ref_of(new), Change.LISTED if listed else Change.CHANGED)

    def _note_definition(self, old: Object | None, new: Object | None) -> None:
        definition = new or old or {}
        spec = definition["spec"]
        ends = new is None or bool(definition["metadata"].get("deletionTimestamp"))
        (self._deleted_definitions.add if ends else self._deleted_definitions.discard)(
            GroupKind(spec["group"], spec["names"]["kind"])
        )

    def _notify(self, ref: Ref, change: Change) -> None:
        for listener in self._listeners:
            _call(listener, ref, change)


def _call(listener: Listener, ref: Ref, change: Change) -> None:
    try:
        listener(ref, change)
    except Exception:
        log.exception("a listener failed on %s", ref)


def _is_served(definition: Object) -> bool:
    served = any(version.get("served") for version in definition["spec"]["versions"])
    return served and has_condition(definition, "Established") and not definition["metadata"].get("deletionTimestamp")


def _same_but_status(old: Object | None, new: Object) -> bool:
    return old is not None and json_equal(_without_status(old), _without_status(new))


def _without_status(obj: Object) -> dict[str, Any]:
    metadata = {key: value for key, value in obj["metadata"].items() if key not in ("resourceVersion", "managedFields")}
    metadata["annotations"] = {
        key: value for key, value in (metadata.get("annotations") or {}).items() if key != REVISION
    }
    return {**obj, "metadata": metadata, "status": is_finished_job(obj)}
