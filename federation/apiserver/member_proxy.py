"""
Proxies a member's entire API at `/apis/federation/v1beta1/clusters/NAME/proxy/…`.

Requests use the federation's own credentials, so permission for `clusters/proxy` grants full access to the member.
Pull-mode members are reached through their tunnel. Used by kubectl and by the federation's controllers and commands.
"""

import re
from urllib.parse import unquote

from aiohttp import web

from cluster.apiserver.authorization.authorizer import forbidden_error
from cluster.apiserver.call import Call
from cluster.apiserver.proxy.headers import is_upgrade
from cluster.apiserver.requests import Attributes, Authorizer
from cluster.machinery.status_errors import BadRequest
from federation.apiserver.views.streams import forward_request
from federation.membership.member_clients import Member

_BEFORE = re.compile(r"/*(?:[^/]+/+){5}[^/]+")
"""Matches the segments apis, group, version, clusters, NAME and proxy, however they are encoded."""


async def proxy_to_member(call: Call, member: Member, authorizer: Authorizer) -> web.StreamResponse:
    """Forward a request to the member. Raises ApiError."""
    if is_upgrade(call.http.headers):
        # A WebSocket starts with a GET, but read-only users must not be able to exec into Pods.
        session = _as_session(call)
        decision = await authorizer.authorize(session)
        if not decision.allowed:
            raise forbidden_error(session, decision.reason)
    return await forward_request(
        call, member, member_path(call.http.rel_url.raw_path), call.http.rel_url.raw_query_string
    )


def member_path(raw_path: str) -> str:
    """Return the raw path on the member. Raises BadRequest if it could escape the member's API."""
    before = _BEFORE.match(raw_path)
    rest = raw_path[before.end() :] if before is not None else ""
    if any(unquote(part) in (".", "..") for part in rest.split("/")):
        raise BadRequest("a member path must not contain . or .. segments")
    return rest or "/"


def _as_session(call: Call) -> Attributes:
    route = call.route
    return Attributes(
        user=call.user,
        verb="create",
        group=route.group,
        version=route.version,
        resource=route.resource,
        subresource=route.subresource,
        namespace="",
        name=route.name,
        path=route.path,
    )
