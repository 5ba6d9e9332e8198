"""A client that repeats no get or list until a watch shows a change. For loops that read few of many objects."""

import asyncio
import logging
import zlib
from collections.abc import Awaitable, Callable, Collection, Mapping
from typing import Any

import orjson

from cluster.api.projections import Projection
from cluster.api.resources import Resource
from cluster.client.kubeconfig import ClientConfig
from cluster.client.rest import ApiClient
from cluster.clock import monotonic
from cluster.machinery.memo import MIB, Memo, size_of, trimmed
from cluster.machinery.objects import Object, key_of
from cluster.machinery.status_errors import ApiError, NotFound

log = logging.getLogger(__name__)

WATCH_SECONDS, RETRY_SECONDS = 300, 30.0
_Subject = tuple[str, str, str]
"""A resource, a namespace and a name. The name of a list is empty."""
_Responses = dict[object, bytes | str]
"""By the options of the request. A text is the message of NotFound."""
_COUNTERS = 1024


def _counter(namespace: str) -> int:
    return 1 + zlib.crc32(namespace.encode()) % (_COUNTERS - 1) if namespace else 0


class CachedReads(ApiClient):
    """
    It sees its own writes immediately, and those of others as soon as an informer would.

    The watches carry only metadata. Each begins with the first read of its resource, and ends when none follows.
    Without a watch, every read goes to the server.
    """

    def __init__(self, config: ClientConfig, kinds: Collection[Resource], **options: Any) -> None:
        super().__init__(config, **options)
        self._kinds = {kind.qualified: kind for kind in kinds}
        self._responses: Memo[_Subject, _Responses] = Memo("cached_reads", 32 * MIB)
        self._watches: dict[str, asyncio.Task[None]] = {}
        self._watched: set[str] = set()
        self._is_read: set[str] = set()
        self._changes = [0] * _COUNTERS
        """By a hash of the namespace."""

    def version(self, namespace: str) -> object:
        """Return a value that stays equal while the cached objects in the namespace and outside of any do."""
        if not self._watched or len(self._watched) < len(self._watches):
            return object()
        return self, self._changes[_counter("")], self._changes[_counter(namespace)]

    async def get(self, resource: Resource, name: str, *, namespace: str = "", subresource: str = "") -> Object:
        def read() -> Awaitable[Object]:
            return ApiClient.get(self, resource, name, namespace=namespace, subresource=subresource)

        return await (read() if subresource else self._remembered(resource, namespace, name, (), read))

    async def list(
        self,
        resource: Resource,
        *,
        namespace: str = "",
        label_selector: str = "",
        field_selector: str = "",
        resource_version: str = "",
        limit: int = 0,
        continue_: str = "",
        metadata_only: bool = False,
        projection: Projection | None = None,
    ) -> Object:
        options: dict[str, Any] = {"label_selector": label_selector, "field_selector": field_selector, "limit": limit}
        options |= {"metadata_only": metadata_only, "projection": projection}

        def read() -> Awaitable[Object]:
            return ApiClient.list(
                self, resource, namespace=namespace, resource_version=resource_version, continue_=continue_, **options
            )

        if resource_version or continue_ or projection:
            return await read()
        return await self._remembered(resource, namespace, "", tuple(options.values()), read)

    async def _remembered(
        self, resource: Resource, namespace: str, name: str, options: object, read: Callable[[], Awaitable[Object]]
    ) -> Object:
        if not self._follow(resource.qualified):
            return await read()
        subject = resource.qualified, namespace if resource.namespaced else "", name
        if (responses := self._responses.use(subject)) is None:
            responses = self._responses.put(subject, {})
        if (response := responses.get(options)) is None:
            try:
                result = await read()
            except NotFound as error:
                self._keep(subject, responses, options, str(error))
                raise
            if not result.get("metadata", {}).get("continue"):
                self._keep(subject, responses, options, trimmed(orjson.dumps(result)))
            return result
        if isinstance(response, str):
            raise NotFound(response)
        copy: Object = orjson.loads(response)
        return copy

    def _keep(self, subject: _Subject, responses: _Responses, options: object, response: bytes | str) -> None:
        if self._responses.get(subject) is responses:  # otherwise it has changed during the request
            responses[options] = response
            self._responses.put(subject, responses, size_of(subject, responses))

    def _forget(self, kind: str, namespace: str, name: str) -> None:
        self._changes[_counter(namespace)] += 1
        for subject in ((kind, namespace, name), (kind, namespace, ""), (kind, "", "")):
            self._responses.pop(subject)

    async def _json(
        self,
        method: str,
        path: str,
        *,
        body: Any = None,
        params: Mapping[str, str] | None = None,
        headers: Mapping[str, str] | None = None,
    ) -> Object:
        try:
            return await super()._json(method, path, body=body, params=params, headers=headers)
        finally:
            if method != "GET":
                self._wrote(method, path, body)

    def _wrote(self, method: str, path: str, body: Any) -> None:
        for kind in self._kinds.values():
            if path.startswith(f"{kind.root}/"):
                parts = path.removeprefix(f"{kind.root}/").split("/")
                namespace, (plural, *names) = (parts[1], parts[2:]) if kind.namespaced and parts[2:] else ("", parts)
                if plural == kind.plural and (names or method == "POST"):
                    self._forget(kind.qualified, namespace, names[0] if names else body["metadata"].get("name", ""))
                elif plural == kind.plural:
                    self._changes[_counter("")] += 1
                    self._responses.clear()

    def _follow(self, kind: str) -> bool:
        """Return whether a change would be noticed."""
        if kind in self._kinds:
            self._is_read.add(kind)
            if kind not in self._watches:
                self._watches[kind] = asyncio.create_task(self._watch(self._kinds[kind]), name=f"changes of {kind}")
        return kind in self._watched

    async def _watch(self, resource: Resource) -> None:
        kind, began = resource.qualified, monotonic()
        try:
            try:
                await self._forget_changes(resource)
            except (ApiError, TimeoutError) as error:
                log.debug("cannot watch %s, so they are read each time: %s", kind, error)
            finally:
                self._watched.discard(kind)
                self._changes[_counter("")] += 1
                for subject, _ in self._responses.entries():
                    if subject[0] == kind:
                        self._responses.pop(subject)
            await asyncio.sleep(began + RETRY_SECONDS - monotonic())
        finally:
            del self._watches[kind]

    async def _forget_changes(self, resource: Resource) -> None:
        kind = resource.qualified
        version = (await ApiClient.list(self, resource, limit=1, metadata_only=True))["metadata"]["resourceVersion"]
        while kind in self._is_read:
            self._is_read.discard(kind)
            async with asyncio.timeout(WATCH_SECONDS + RETRY_SECONDS):
                async for event in self.watch(
                    resource,
                    resource_version=version,
                    timeout_seconds=WATCH_SECONDS,
                    metadata_only=True,
                    on_open=lambda: self._opened(kind),
                ):
                    version = event.object["metadata"]["resourceVersion"]
                    if event.type != "BOOKMARK":
                        self._forget(kind, *key_of(event.object))

    def _opened(self, kind: str) -> None:
        self._changes[_counter("")] += kind not in self._watched
        self._watched.add(kind)

    async def close(self) -> None:
        watches = [*self._watches.values()]
        for watch in watches:
            watch.cancel()
        await asyncio.gather(*watches, return_exceptions=True)
        self._watches.clear()
        await super().close()
