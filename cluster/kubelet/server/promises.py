"""
The kubelet's routes as the witness of replicated volumes. See cluster/data/leases/promises.py.

    POST /promises          from another node, with a list of terms: those that this node confirms
    GET  /hanse/silences    {TERM: seconds since it was last confirmed}
    PUT  /hanse/silences    the same for the terms that are revoked, after reading the records again
"""

import msgspec
from aiohttp import web

from cluster.data.leases.node import NodeFences
from cluster.machinery.status_errors import ApiError


async def promise(fences: NodeFences | None, request: web.BaseRequest, node: str) -> web.Response:
    """Raises HTTPException."""
    if request.method != "POST":
        raise web.HTTPMethodNotAllowed(request.method, ["POST"])
    try:
        terms = msgspec.json.decode(await request.read(), type=list[str])
    except msgspec.DecodeError as error:
        raise web.HTTPBadRequest(text=f"the body is not a list of terms: {error}\n") from error
    return _json(fences.promise(node, terms) if fences else [])


async def silences(fences: NodeFences | None, request: web.BaseRequest) -> web.Response:
    """Raises HTTPException."""
    if request.method not in ("GET", "PUT"):
        raise web.HTTPMethodNotAllowed(request.method, ["GET", "PUT"])
    if fences is None:
        return _json({})
    try:
        return _json(fences.silences() if request.method == "GET" else await fences.final_silences())
    except (ApiError, TimeoutError, ValueError) as error:
        raise web.HTTPServiceUnavailable(text=f"cannot read the records: {str(error) or 'timed out'}\n") from error


def _json(document: object) -> web.Response:
    return web.Response(body=msgspec.json.encode(document), content_type="application/json")
