"""
LIST across members: queries all concurrently, merges their items and warns about members that do not respond.

With a limit, each page takes a share from every member that has more, so members are never queried sequentially. Each
response is labelled and re-encoded immediately, because decoded items would use several times the memory.
"""

import asyncio
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass

import orjson

from cluster.api.resources import Resource
from cluster.apiserver.negotiation import PARTIAL, TABLE, View
from cluster.machinery.objects import Object
from cluster.machinery.status_errors import ApiError, BadRequest, Gone
from federation.apiserver.views import cluster_label, versions
from federation.apiserver.views.member_request import UnansweredError, accept, get_from_member
from federation.membership.member_clients import Member


@dataclass(frozen=True, slots=True)
class ListRequest:
    """The list request that is sent to every member."""

    resource: Resource
    path: str
    params: Mapping[str, str]
    view: View
    timeout_for: Callable[[str], float]
    """Returns the current response timeout for a member."""

    async def send(self, member: Member, params: Mapping[str, str]) -> Object:
        """Return the member's list. Raises ApiError or UnansweredError."""
        form = accept(self.view, many=True)
        return await get_from_member(member, self.path, params, form, self.timeout_for(member.name))


@dataclass(frozen=True, slots=True)
class _Part:
    """One member's response."""

    name: str
    metadata: Object
    items: bytes = b""
    """The labelled items as JSON, without the enclosing brackets."""
    table: Object | None = None
    """Set instead of `items` if the client requested a table."""


async def listed(
    wanted: ListRequest,
    members: Sequence[Member],
    limit: int,
    token: str,
    warnings: list[str],
    local: Object | None = None,
) -> list[bytes]:
    """
    Return the response body in chunks, which avoids a second copy in memory.

    Args:
        limit: items per page, or 0 for all. Each page has at least one from every member that it queries.
        token: the continue token of the previous page.
        local: items that the federation adds to the first page, in the form of a member response.

    Raises BadRequest if all members reject the request or the token is invalid, and Gone if a member's next page has
    expired.
    """
    pages, waiting = _pages(members, limit, versions.unpack_continue(token) if token else None)
    share = {"limit": str(max(1, limit // len(pages)))} if limit and pages else {}
    parts = await _gather(wanted, pages, share, warnings)
    seen: dict[str, str] = {}
    more: dict[str, str] = dict(waiting)
    remaining = 0
    for part in parts:
        metadata = part.metadata
        seen[part.name] = str(metadata.get("resourceVersion") or "")
        if metadata.get("continue"):
            more[part.name] = str(metadata["continue"])
            remaining += int(metadata.get("remainingItemCount") or 0)
    metadata = {"resourceVersion": versions.pack(seen)}
    if more:
        metadata["continue"] = versions.pack(more)
    if local is not None and not token:
        parts.append(_part(wanted, "", local))
    return _body(wanted, parts, {**metadata, **({"remainingItemCount": remaining} if remaining else {})})


def _pages(
    members: Sequence[Member], limit: int, positions: Mapping[str, str] | None
) -> tuple[list[tuple[Member, str]], dict[str, str]]:
    """Return the members on this page with their tokens, and those that do not fit on it."""
    left = (
        [(member, positions.get(member.name, "")) for member in members if member.name in positions]
        if positions is not None
        else [(member, "") for member in members]
    )
    if not limit or len(left) <= limit:
        return left, {}
    return left[:limit], {member.name: token for member, token in left[limit:]}


async def _gather(
    wanted: ListRequest, pages: Sequence[tuple[Member, str]], share: Mapping[str, str], warnings: list[str]
) -> list[_Part]:
    """Return each member's response in order. Errors from individual members become warnings."""

    async def one(member: Member, token: str) -> _Part | UnansweredError | ApiError:
        params = {**wanted.params, **share, **({"continue": token} if token else {})}
        try:
            response = await wanted.send(member, params)
        except (UnansweredError, ApiError) as error:
            return error
        return _part(wanted, member.name, response)

    parts: list[_Part] = []
    refusals: list[BadRequest] = []
    responses = await asyncio.gather(*(one(member, token) for member, token in pages))
    for (member, token), response in zip(pages, responses, strict=True):
        if isinstance(response, Gone) and token:
            raise Gone(f"the list of cluster {member.name} cannot be continued: {response.message}")
        if isinstance(response, BadRequest):
            refusals.append(response)
        if isinstance(response, ApiError):
            warnings.append(str(UnansweredError(member.name, response.message)))
        elif isinstance(response, UnansweredError):
            warnings.append(str(response))
        else:
            parts.append(response)
    if refusals and not parts:
        raise refusals[0]
    return parts


def _part(wanted: ListRequest, name: str, response: Object) -> _Part:
    metadata = response.get("metadata") or {}
    if wanted.view.shape == TABLE:
        return _Part(name, metadata, table=response)
    items = [cluster_label.mark(item, name) for item in response.get("items") or []]
    if wanted.resource.plural == "events" and "involvedObject.name=" in wanted.params.get("fieldSelector", ""):
        for event in items:
            cluster_label.mark_source(event, name)
    return _Part(name, metadata, orjson.dumps(items)[1:-1])


def _body(wanted: ListRequest, parts: Sequence[_Part], metadata: Object) -> list[bytes]:
    view = wanted.view
    if view.shape == TABLE:
        columns = cluster_label.Columns()
        tables = [(part.name, part.table) for part in parts if part.table is not None]
        rows = [row for name, table in tables for row in columns.take(table, name, cluster_label.column_names(table))]
        definitions = columns.definitions or [
            {**cluster_label.COLUMN, "name": "Name", "format": "name"},
            cluster_label.COLUMN,
        ]
        head: Object = {"kind": "Table", "apiVersion": f"meta.k8s.io/{view.version}", "metadata": metadata}
        return [orjson.dumps({**head, "columnDefinitions": definitions, "rows": rows})]
    if view.shape == PARTIAL:
        head = {"kind": "PartialObjectMetadataList", "apiVersion": f"meta.k8s.io/{view.version}"}
    else:
        head = {"kind": f"{wanted.resource.kind}List", "apiVersion": wanted.resource.api_version}
    pieces = [orjson.dumps({**head, "metadata": metadata})[:-1] + b',"items":[']
    for items in (part.items for part in parts if part.items):
        pieces += (b",", items) if len(pieces) > 1 else (items,)
    return [*pieces, b"]}"]
