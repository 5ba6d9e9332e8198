"""Implements `federate get`: lists objects in each member cluster and reports members that do not respond."""

import asyncio
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any

from cluster.api.resources import Resource
from cluster.apiserver.negotiation import OBJECT, TABLE, View
from cluster.machinery.objects import Object
from cluster.machinery.status_errors import ApiError, NotFound
from federation.apiserver.views import cluster_label
from federation.apiserver.views.member_request import (
    RESPONSE_TIMEOUT,
    UnansweredError,
    accept,
    get_from_member,
    response_timeout,
)
from federation.errors import UnreachableError, WrongInputError
from federation.host.kinds import find_kind, served
from federation.membership.fleet import Fleet
from federation.membership.member_clients import Member
from federation.placement.rendering.render import MANAGED


@dataclass(frozen=True, slots=True)
class Query:
    kind: str
    name: str = ""
    namespace: str = "default"
    all_namespaces: bool = False
    selector: str = ""
    seconds: float = RESPONSE_TIMEOUT
    """The response timeout for a member that is Ready."""


@dataclass(frozen=True, slots=True)
class QueryResult:
    columns: tuple[str, ...]
    rows: tuple[tuple[str, ...], ...]
    items: tuple[Object, ...]
    """The objects, labelled with their cluster. Empty if a table was requested."""
    warnings: tuple[str, ...]


async def get(fleet: Fleet, query: Query, *, as_table: bool) -> QueryResult:
    """
    Query all members.

    Raises WrongInputError for an unknown kind or a name that no member has, and UnreachableError if no member responds.
    """
    resource = await _resource(fleet, query.kind, query.seconds)
    namespace = "" if query.all_namespaces and not query.name else query.namespace
    path = resource.path(namespace, query.name)
    params = {"labelSelector": query.selector} if query.selector else {}
    form = accept(View(TABLE if as_table else OBJECT), many=not query.name)
    warnings = [str(UnansweredError(name, why)) for name, why in fleet.errors.items()]
    responses: list[tuple[str, Object]] = []
    absent: list[str] = []

    async def one(member: Member) -> tuple[str, Object] | None:
        seconds = response_timeout(fleet.clusters[member.name], query.seconds)
        try:
            return member.name, await get_from_member(member, path, params, form, seconds)
        except NotFound as error:
            absent.append(member.name)
            if not query.name:
                warnings.append(str(UnansweredError(member.name, error.message)))
        except (UnansweredError, ApiError) as error:
            message = error.message if isinstance(error, ApiError) else ""
            warnings.append(str(UnansweredError(member.name, message)) if message else str(error))
        return None

    results = await asyncio.gather(*(one(member) for member in fleet.members.values()))
    responses += [response for response in results if response is not None]
    _check(query, resource, fleet, bool(responses), absent, warnings)
    if as_table:
        return _table(responses, warnings, show_namespace=query.all_namespaces and resource.namespaced)
    return QueryResult((), (), tuple(_items(resource, responses)), tuple(warnings))


async def _resource(fleet: Fleet, kind: str, ready_timeout: float) -> Resource:
    """Resolve a kind at the federation, or else at the first member that serves it, since not all are federated."""
    try:
        return find_kind(kind, await served(fleet.federation))
    except WrongInputError:
        for member in fleet.members.values():
            try:
                async with asyncio.timeout(response_timeout(fleet.clusters[member.name], ready_timeout)):
                    return find_kind(kind, await served(member.client))
            except (WrongInputError, ApiError, TimeoutError):
                continue
        raise


def _check(
    query: Query, resource: Resource, fleet: Fleet, answered: bool, absent: Sequence[str], warnings: Sequence[str]
) -> None:
    if answered or (fleet.members and len(absent) == len(fleet.members) and not query.name):
        return
    if query.name and absent:
        raise WrongInputError(
            f'no reachable cluster has {resource.qualified} "{query.name}"',
            why="; ".join(warnings) or f"queried {', '.join(sorted(absent))}",
            next_step="Find its namespace with --all-namespaces.",
        )
    if not fleet.clusters:
        raise WrongInputError(
            "no clusters to query", why="the federation has no members", next_step="Add one with `federate join`."
        )
    raise UnreachableError(
        "no cluster is reachable", why="; ".join(warnings), next_step="Check their health with `federate status`."
    )


def _items(resource: Resource, responses: Sequence[tuple[str, Object]]) -> list[Object]:
    head = {"apiVersion": resource.api_version, "kind": resource.kind}
    items = []
    for cluster, response in responses:
        listed = response["items"] if isinstance(response.get("items"), list) else [response]
        items += [cluster_label.mark({**head, **item}, cluster) for item in listed]
    return items


def _table(responses: Sequence[tuple[str, Object]], warnings: Sequence[str], *, show_namespace: bool) -> QueryResult:
    columns = cluster_label.Columns()
    taken: list[Object] = []
    for cluster, response in responses:
        taken += columns.take(response, cluster, cluster_label.column_names(response))
    shown = [at for at, column in enumerate(columns.definitions) if not column.get("priority")]
    names = [str(columns.definitions[at].get("name")) for at in shown]
    head = (*(("NAMESPACE",) if show_namespace else ()), *(name.upper() for name in names), "FEDERATED")
    return QueryResult(
        head, tuple(_row(row, shown, show_namespace=show_namespace) for row in taken), (), tuple(warnings)
    )


def _row(row: Object, shown: Sequence[int], *, show_namespace: bool) -> tuple[str, ...]:
    cells: list[Any] = row["cells"]
    metadata = (row.get("object") or {}).get("metadata") or {}
    managed = (metadata.get("labels") or {}).get(MANAGED) == "true"
    namespace = (str(metadata.get("namespace") or ""),) if show_namespace else ()
    picked = (cells[at] if at < len(cells) else None for at in shown)
    return (*namespace, *("" if cell is None else str(cell) for cell in picked), "yes" if managed else "no")
