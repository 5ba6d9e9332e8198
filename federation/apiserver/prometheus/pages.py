"""
Serves /prometheus/api/v1/… by querying every member's Prometheus on demand.

Requests are authorized by path and verb like any other non-resource URL. Members are queried with the federation's
credentials. Decision record: federation/decisions/0011-query-member-prometheus-on-demand.md
"""

import asyncio
import re
from collections.abc import Awaitable, Callable, Iterable, Sequence
from typing import Any
from urllib.parse import parse_qsl, urlencode

import orjson
from aiohttp import web

from cluster.apiserver import responses
from cluster.apiserver.monitoring.connection import PREFIX
from cluster.apiserver.router import Route
from cluster.machinery.status_errors import ApiError, method_not_allowed
from cluster.net.connection_errors import why
from cluster.net.streams import read_body
from federation.apiserver.prometheus import queries
from federation.apiserver.views.member_request import BROKEN, MAX_BODY, NOT_READY_TIMEOUT, UnansweredError
from federation.membership.member_clients import Member

_API = f"{PREFIX}/api/v1/"
_PAGES = frozenset({"query", "query_range", "series", "labels", "metadata", "alerts", "rules", "status/buildinfo"})
_OF_A_LABEL = re.compile(r"label/[A-Za-z_][A-Za-z0-9_]*/values")
_QUERIES = frozenset({"query", "match[]"})
READY_SECONDS = 30.0
"""Timeout for a ready member. A query over a month can be slow."""
Refusal = tuple[int, bytes]


class MemberPrometheus:
    """Implements `cluster.apiserver.profile.Pages`."""

    def __init__(
        self, members: Callable[[list[str]], Awaitable[Sequence[Member]]], lost: Callable[[str], bool]
    ) -> None:
        """`members` returns the usable members and warns about the rest. `lost` returns whether a member is down."""
        self._members = members
        self._lost = lost

    def serves(self, path: str) -> bool:
        return path.startswith(_API)

    async def serve(self, request: web.BaseRequest, route: Route) -> web.StreamResponse:
        """Query all members and merge the results. Raises ApiError."""
        page = route.path.removeprefix(_API).strip("/")
        # Allow only known paths, because the request reaches the member with full privileges.
        if page not in _PAGES and not _OF_A_LABEL.fullmatch(page):
            return responses.no_such_page(route.path)
        if route.method not in ("GET", "HEAD", "POST"):
            raise method_not_allowed()
        params = parse_qsl(request.rel_url.raw_query_string, keep_blank_values=True)
        if route.method == "POST":
            params += parse_qsl((await request.read()).decode(errors="replace"), keep_blank_values=True)
        warnings: list[str] = []
        members = await self._members(warnings)
        reported = await asyncio.gather(*(self._query(member, page, params) for member in members))
        results, refusals = {}, []
        for member, response in zip(members, reported, strict=True):
            if isinstance(response, UnansweredError):
                warnings.append(str(response))
            elif isinstance(response, tuple):
                refusals.append(response)
                warnings.append(str(UnansweredError(member.name, _reason(response))))
            else:
                results[member.name] = response
        if results:
            data = queries.merged(page, results)
            return _json({"status": "success", "data": data, **({"warnings": warnings} if warnings else {})})
        status, error = (refusals[0][0], _reason(refusals[0])) if refusals else (503, "; ".join(warnings))
        kind = "bad_data" if status < 500 else "unavailable"
        return _json({"status": "error", "errorType": kind, "error": error or "the federation has no members"}, status)

    async def _query(self, member: Member, page: str, params: Iterable[tuple[str, str]]) -> Any:
        """Query one member. Return the response's `data`, a Refusal or an UnansweredError."""
        requested = [
            (key, queries.query_for_member(value, member.name) if key in _QUERIES else value) for key, value in params
        ]
        foreign = "label/__name__/values" if page == f"label/{queries.LABEL}/values" else page
        try:
            async with (
                asyncio.timeout(NOT_READY_TIMEOUT if self._lost(member.name) else READY_SECONDS),
                member.client.stream("GET", f"{_API}{foreign}?{urlencode(requested)}") as response,
            ):
                status, body = response.status, await read_body(response, MAX_BODY)
        except BROKEN as error:
            return UnansweredError(member.name, why(error))
        except ApiError as error:
            return UnansweredError(member.name, error.message)
        if status == 404:
            return UnansweredError(member.name, "it has no Prometheus (`provision cluster NAME --monitoring`)")
        if status != 200:
            return status, body
        try:
            return orjson.loads(body)["data"]
        except (orjson.JSONDecodeError, KeyError, TypeError):
            return UnansweredError(member.name, "its Prometheus returned an unreadable response")


def _reason(rejection: Refusal) -> str:
    """Return the error message from Prometheus or from the member's API server."""
    try:
        message = orjson.loads(rejection[1])
        return str(message.get("error") or message.get("message") or "")
    except (orjson.JSONDecodeError, AttributeError):
        return rejection[1][:200].decode(errors="replace")


def _json(response: dict[str, Any], status: int = 200) -> web.Response:
    return web.Response(body=orjson.dumps(response), status=status, content_type="application/json")
