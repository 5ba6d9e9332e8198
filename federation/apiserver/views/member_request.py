"""Sends one request to one member. A member that does not start responding in time counts as unreachable."""

import asyncio
from collections.abc import Mapping
from http import HTTPStatus

import aiohttp
import orjson

from cluster.apiserver.negotiation import OBJECT, TABLE, View
from cluster.durations import go_seconds
from cluster.machinery.objects import Object
from cluster.machinery.status_errors import ApiError, from_status
from cluster.net.connection_errors import why
from cluster.net.streams import read_body
from federation.membership.member_clients import Member

RESPONSE_TIMEOUT = 10
"""Default timeout in seconds for the response headers. A distant or busy member can need several seconds."""
NOT_READY_TIMEOUT = 0.9
"""The timeout for a member that is not Ready, so that a dead member delays a client by less than a second."""
TIMEOUT_ANNOTATION = "federation.hanse.io/response-timeout"
"""Annotation on a Cluster: a duration that extends the timeout for this member while it is Ready."""
MAX_BODY = 256 << 20  # bytes
BODY_SECONDS = 30.0
BROKEN = (aiohttp.ClientError, OSError, TimeoutError)


class UnansweredError(Exception):
    """The member did not respond, or its response was invalid. The message is used as a Warning."""

    def __init__(self, cluster: str, why: str) -> None:
        super().__init__(f"cluster {cluster} is omitted: {why}")


def is_not_ready(cluster: Object) -> bool:
    """Return whether the Cluster has a Ready condition that is not True."""
    conditions = (cluster.get("status") or {}).get("conditions") or ()
    return any(condition["type"] == "Ready" and condition["status"] != "True" for condition in conditions)


def response_timeout(cluster: Object, ready_timeout: float) -> float:
    """Return the seconds to wait for the member's response headers."""
    if is_not_ready(cluster):
        return min(NOT_READY_TIMEOUT, ready_timeout)
    return max(ready_timeout, annotated_timeout(cluster) or 0.0)


def annotated_timeout(cluster: Object) -> float | None:
    """Return the seconds in the Cluster's annotation, or None unless it is a duration that is greater than zero."""
    annotations = (cluster.get("metadata") or {}).get("annotations") or {}
    try:
        return go_seconds(annotations.get(TIMEOUT_ANNOTATION, "0")) or None
    except ValueError:
        return None


def accept(view: View, *, many: bool) -> str:
    """Return the Accept header for a view."""
    if view.shape == OBJECT:
        return "application/json"
    shape = "Table" if view.shape == TABLE else "PartialObjectMetadata" + ("List" if many else "")
    return f"application/json;as={shape};v={view.version};g=meta.k8s.io"


async def get_from_member(member: Member, path: str, params: Mapping[str, str], form: str, seconds: float) -> Object:
    """
    Send a GET, and wait `seconds` for the response to start.

    Raises ApiError if the member rejects it, and UnansweredError for any other failure.
    """
    try:
        async with asyncio.timeout(seconds) as limit:
            async with member.client.stream("GET", path, params=params, headers={"Accept": form}) as response:
                limit.reschedule(asyncio.get_running_loop().time() + BODY_SECONDS)
                body = await read_body(response, MAX_BODY)
                status = response.status
    except TimeoutError as error:
        raise UnansweredError(member.name, "it did not respond in time") from error
    except (aiohttp.ClientError, OSError) as error:
        raise UnansweredError(member.name, why(error)) from error
    except ApiError as error:
        raise UnansweredError(member.name, error.message) from error
    return _decode_response(member.name, path, status, body)


def _decode_response(name: str, path: str, status: int, body: bytes) -> Object:
    try:
        document = orjson.loads(body)
    except orjson.JSONDecodeError:
        if status == HTTPStatus.NOT_FOUND:  # a plain-text 404 means that the path is not served
            raise UnansweredError(name, _not_served_message(path)) from None
        raise UnansweredError(name, f"it returned status {status} with a body that is not JSON") from None
    if status >= 400:
        raise from_status(document, status)
    if not isinstance(document, dict):
        raise UnansweredError(name, "its response is not a JSON object")
    return document


def _not_served_message(path: str) -> str:
    if path.startswith("/apis/metrics.k8s.io/"):
        return "it has no metrics API (metrics-server)"
    return f"it does not serve {path}"
