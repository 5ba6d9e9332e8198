"""
The requests that a sync sends to its member, with a shared rate limit, timeout and server-side apply detection.

Writes are rate limited. A 429 lowers the rate and is then raised. The first 415 shows that the member does not support
server-side apply.
"""

import asyncio
import time
from collections.abc import Callable, Mapping
from typing import Any

import orjson

from cluster.api.resources import Resource
from cluster.client.metrics import Counter, Histogram
from cluster.client.rest import PATCH_MEDIA_TYPES, ApiClient, PatchType
from cluster.clock import monotonic
from cluster.machinery.objects import Object, key_of
from cluster.machinery.status_errors import ApiError, NotFound, ServiceUnavailable, TooManyRequests
from federation.member_copies.copies import FIELD_MANAGER
from federation.member_copies.write_budget import Budget

REQUEST_TIMEOUT = 15.0  # seconds per request, so that a hung member does not block each worker for a minute
WRITES = Counter("hanse_federation_member_writes_total", "Writes sent to a member.", ("cluster", "verb"))
SECONDS = Histogram("hanse_federation_apply_duration_seconds", "Duration of member writes in seconds.", ("cluster",))


class MemberApi:
    """The API of one member. Every method raises ApiError, or ServiceUnavailable on a timeout."""

    def __init__(self, name: str, client: ApiClient) -> None:
        self.name = name
        self.client = client
        self.budget = Budget(monotonic)
        self.applies = True
        """Whether the member supports server-side apply."""
        self.on_write: Callable[[], None] = lambda: None

    async def get(self, resource: Resource, namespace: str, name: str) -> Object | None:
        try:
            return await self._send("GET", resource.path(namespace, name))
        except NotFound:
            return None

    async def apply(
        self,
        resource: Resource,
        obj: Object,
        *,
        dry_run: bool = False,
        force: bool = True,
        manager: str = FIELD_MANAGER,
    ) -> Object:
        """Apply the object server-side, by default as the federation's field manager."""
        params = {"fieldManager": manager, "force": "true" if force else "false"}
        return await self._patch(resource, obj["metadata"], obj, "apply", params, dry_run=dry_run)

    async def patch(
        self, resource: Resource, metadata: Object, patch: Any, patch_type: PatchType, *, dry_run: bool = False
    ) -> Object:
        return await self._patch(
            resource, metadata, patch, patch_type, {"fieldManager": FIELD_MANAGER}, dry_run=dry_run
        )

    async def patch_status(self, resource: Resource, patch: Object) -> Object:
        path = resource.path(*key_of(patch), "status")
        headers = {"Content-Type": PATCH_MEDIA_TYPES["merge"]}
        return await self._write("PATCH", path, patch, {"fieldManager": FIELD_MANAGER}, headers)

    async def create(self, resource: Resource, obj: Object) -> Object:
        """Create an object. Only for members without server-side apply, as a POST adds its own managedFields entry."""
        path = resource.path(obj["metadata"].get("namespace") or "")
        return await self._write("POST", path, obj, {"fieldManager": FIELD_MANAGER})

    async def delete(self, resource: Resource, namespace: str, name: str, uid: str, propagation: str) -> None:
        """Delete an object. Raises Conflict if it has been replaced by another with the same name."""
        options = {
            "apiVersion": "v1",
            "kind": "DeleteOptions",
            "preconditions": {"uid": uid},
            "propagationPolicy": propagation,
        }
        await self._write("DELETE", resource.path(namespace, name), options, {})

    async def _patch(
        self,
        resource: Resource,
        metadata: Object,
        patch: Any,
        patch_type: PatchType,
        params: Mapping[str, str],
        *,
        dry_run: bool,
    ) -> Object:
        path = resource.path(metadata.get("namespace") or "", metadata["name"])
        headers = {"Content-Type": PATCH_MEDIA_TYPES[patch_type]}
        if dry_run:
            return await self._send("PATCH", path, patch, {**params, "dryRun": "All"}, headers)
        return await self._write("PATCH", path, patch, params, headers)

    async def _write(
        self, verb: str, path: str, body: Any, params: Mapping[str, str], headers: Mapping[str, str] | None = None
    ) -> Object:
        await self.budget.take()
        WRITES.inc(self.name, verb)
        self.on_write()
        started = time.perf_counter()
        try:
            return await self._send(verb, path, body, params, headers)
        finally:
            SECONDS.observe(time.perf_counter() - started, self.name)

    async def _send(
        self,
        verb: str,
        path: str,
        body: Any = None,
        params: Mapping[str, str] | None = None,
        headers: Mapping[str, str] | None = None,
    ) -> Object:
        content = None if body is None else orjson.dumps(body)
        try:
            async with asyncio.timeout(REQUEST_TIMEOUT):
                response = await self.client.request(
                    verb, path, params=params, body=content, headers=headers, patient=False
                )
        except TimeoutError:
            raise ServiceUnavailable(f"no response to {verb} {path} within {REQUEST_TIMEOUT:g} s") from None
        except TooManyRequests as error:
            self.budget.refused(error.retry_after)
            raise
        try:
            obj = orjson.loads(response)
        except orjson.JSONDecodeError:
            raise ApiError(f"the response to {verb} {path} is not JSON: {response[:100]!r}") from None
        if not isinstance(obj, dict) or not isinstance(obj.get("metadata"), dict):
            raise ApiError(f"the response to {verb} {path} is not an API object: {response[:100]!r}")
        return obj
