"""
WATCH across members: merges their streams. Each event's version packs the positions of all members, so a client can
resume from any event.

A member stream that ends normally is reopened. One that breaks ends the watch with 410, so that the client relists. A
member that was unreachable at the start is added when it responds.
"""

import asyncio
import contextlib
from collections.abc import AsyncGenerator, Mapping, Sequence
from dataclasses import dataclass, field

import orjson
from aiohttp import web

from cluster.api.resources import Resource
from cluster.apiserver.negotiation import OBJECT, PARTIAL, TABLE
from cluster.machinery.objects import Object
from cluster.machinery.status_errors import ApiError, Gone
from federation.apiserver.views import cluster_label, versions
from federation.apiserver.views.lists import ListRequest
from federation.apiserver.views.member_request import BROKEN, UnansweredError, accept
from federation.membership.member_clients import Member

RETRY_SECONDS = 2.0
"""Seconds between retries for an unreachable member."""
MIN_OPEN_SECONDS = 4.5
"""The minimum timeout for opening a member's stream. A failure makes the client list all members again."""
_LINE_LIMIT = 16 << 20
_INITIAL_END = "k8s.io/initial-events-end"


class _EndedError(Exception):
    """Ends the watch, with the error to send to the client."""

    def __init__(self, error: ApiError) -> None:
        super().__init__(error.message)
        self.fault = error


@dataclass(slots=True)
class MergedWatch:
    wanted: ListRequest
    bookmarks: bool
    seen: dict[str, str]
    """The last version sent to the client for each cluster."""
    response: web.StreamResponse
    _columns: cluster_label.Columns = field(default_factory=cluster_label.Columns)
    _named: dict[str, list[str]] = field(default_factory=dict)
    """The column names of each member."""
    _headed: bool = False
    _writing: asyncio.Lock = field(default_factory=asyncio.Lock)

    async def run(self, members: Sequence[Member], seconds: float, *, initial: bool, mark_initial_end: bool) -> None:
        """
        Run until the timeout, or until a stream breaks, which is reported as an ERROR event.

        Args:
            initial: start with the existing objects.
            mark_initial_end: send a bookmark after them.
        """
        ended: list[ApiError] = []
        try:
            async with asyncio.timeout(seconds):
                await self._merge(members, ended, initial=initial, mark_initial_end=mark_initial_end)
        except TimeoutError:
            if self.bookmarks:
                await self._bookmark()
        if ended:
            await self.error(ended[0])

    async def _merge(
        self, members: Sequence[Member], ended: list[ApiError], *, initial: bool, mark_initial_end: bool
    ) -> None:
        if initial:
            await self._start(members)
            if mark_initial_end and self.bookmarks:
                await self._bookmark(initial_end=True)
        try:
            async with asyncio.TaskGroup() as tasks:
                for member in members:
                    tasks.create_task(self._follow(member), name=f"watch {member.name}")
                tasks.create_task(asyncio.Event().wait(), name="without members a watch is quiet")
        except* _EndedError as errors:
            ended += [error.fault for error in errors.exceptions if isinstance(error, _EndedError)]

    async def error(self, fault: ApiError) -> None:
        await self._write("ERROR", fault.status)

    # Reading from one member.

    async def _start(self, members: Sequence[Member]) -> None:
        async def one(member: Member) -> None:
            with contextlib.suppress(UnansweredError, ApiError):
                await self._state(member)

        await asyncio.gather(*(one(member) for member in members))

    async def _state(self, member: Member) -> None:
        """Send the member's existing objects as ADDED events. Raises UnansweredError or ApiError."""
        wanted = self.wanted
        found = await wanted.send(member, wanted.params)
        version = str((found.get("metadata") or {}).get("resourceVersion") or "")
        if wanted.view.shape == TABLE:
            rows = found.pop("rows", None) or []
            for row in rows:
                await self._event(member.name, "ADDED", {**found, "rows": [row]}, version)
        else:
            names = {"kind": wanted.resource.kind, "apiVersion": wanted.resource.api_version}
            if wanted.view.shape == PARTIAL:
                names = {"kind": "PartialObjectMetadata", "apiVersion": f"meta.k8s.io/{wanted.view.version}"}
            for item in found.get("items") or []:
                await self._event(member.name, "ADDED", {**names, **item}, version)
        self.seen[member.name] = version

    async def _follow(self, member: Member) -> None:
        while member.name not in self.seen:
            try:
                await self._state(member)
            except (UnansweredError, ApiError):
                await asyncio.sleep(RETRY_SECONDS)
        while True:
            try:
                async with contextlib.aclosing(self._events(member)) as events:
                    async for kind, obj in events:
                        await self._event(member.name, kind, obj, _version(obj))
            except ApiError as error:
                raise _EndedError(Gone(f"the watch of cluster {member.name} ended: {error.message}")) from error
            except BROKEN as error:
                why = str(error) or type(error).__name__
                raise _EndedError(Gone(f"the watch of cluster {member.name} broke: {why}; list again")) from error

    async def _events(self, member: Member) -> AsyncGenerator[tuple[str, Object]]:
        """Yield events until the member ends its stream. Raises ApiError or a connection error."""
        wanted = self.wanted
        params = {
            **wanted.params,
            "watch": "true",
            "allowWatchBookmarks": "true",
            "resourceVersion": self.seen[member.name],
        }
        head = {"Accept": accept(wanted.view, many=False)}
        async with asyncio.timeout(max(MIN_OPEN_SECONDS, wanted.timeout_for(member.name))) as limit:
            async with member.client.stream("GET", wanted.path, params=params, headers=head) as response:
                limit.reschedule(None)
                if response.status >= 400:
                    raise ApiError(f"it returned status {response.status}", code=response.status)
                rest = b""
                async for chunk in response.content.iter_any():
                    *lines, rest = (rest + chunk).split(b"\n")
                    if len(rest) > _LINE_LIMIT:
                        raise ConnectionError("it sent an oversized event")
                    for line in lines:
                        if not line.strip():
                            continue
                        event = orjson.loads(line)
                        if event["type"] == "ERROR":
                            raise ApiError(str(event["object"].get("message")), code=410)
                        yield event["type"], event["object"]

    # Writing to the client.

    async def _event(self, cluster: str, kind: str, obj: Object, version: str) -> None:
        if kind == "BOOKMARK":
            self.seen[cluster] = version or self.seen[cluster]
            if self.bookmarks:
                await self._bookmark()
            return
        async with self._writing:
            before = self.seen.get(cluster)
            token = versions.pack({**self.seen, **({cluster: version} if before is not None else {})})
            if before is not None and version:
                self.seen[cluster] = version
            await self._send(kind, self._with_cluster_metadata(cluster, obj, token))

    def _with_cluster_metadata(self, cluster: str, obj: Object, token: str) -> Object:
        if self.wanted.view.shape != TABLE:
            cluster_label.mark(obj, cluster)["metadata"]["resourceVersion"] = token
            return obj
        if obj.get("columnDefinitions"):
            self._named[cluster] = cluster_label.column_names(obj)
        rows = self._columns.take(obj, cluster, self._named.get(cluster, []))
        for row in rows:
            if isinstance(row.get("object"), dict):
                row["object"]["metadata"]["resourceVersion"] = token
        shown = {**obj, "metadata": {"resourceVersion": token}, "rows": rows}
        shown["columnDefinitions"] = None if self._headed else self._columns.definitions
        self._headed = True
        return shown

    async def _bookmark(self, *, initial_end: bool = False) -> None:
        metadata: Object = {"resourceVersion": versions.pack(self.seen)}
        if initial_end:
            metadata["annotations"] = {_INITIAL_END: "true"}
        await self._write("BOOKMARK", _bookmark(self.wanted, metadata))

    async def _write(self, kind: str, obj: Object) -> None:
        async with self._writing:
            await self._send(kind, obj)

    async def _send(self, kind: str, obj: Object) -> None:
        await self.response.write(orjson.dumps({"type": kind, "object": obj}) + b"\n")


def _bookmark(wanted: ListRequest, metadata: Object) -> Object:
    resource: Resource = wanted.resource
    view = wanted.view
    if view.shape == OBJECT:
        return {"kind": resource.kind, "apiVersion": resource.api_version, "metadata": metadata}
    partial = {"kind": "PartialObjectMetadata", "apiVersion": f"meta.k8s.io/{view.version}", "metadata": metadata}
    if view.shape == PARTIAL:
        return partial
    head = {"kind": "Table", "apiVersion": f"meta.k8s.io/{view.version}"}
    table = {"metadata": {"resourceVersion": metadata["resourceVersion"]}, "columnDefinitions": None}
    return {**head, **table, "rows": [{"cells": [], "object": partial}]}


def _version(obj: Object) -> str:
    """Return an event's version: that of the object, or of the only row of a Table."""
    if obj.get("kind") == "Table":
        rows = obj.get("rows") or []
        inner: Mapping[str, object] = ((rows[0].get("object") or {}).get("metadata") or {}) if rows else {}
        return str(inner.get("resourceVersion") or (obj.get("metadata") or {}).get("resourceVersion") or "")
    return str((obj.get("metadata") or {}).get("resourceVersion") or "")
