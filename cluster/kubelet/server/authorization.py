"""
Authenticate kubelet API requests and authorize them as nodes/<subresource> through the apiserver.

Source: upstream pkg/kubelet/server/auth.go.
"""

from aiohttp import web

from cluster.client.delegated_auth import Access, Caller, DelegatedAuth
from cluster.client.rest import ApiClient

ANONYMOUS = Caller("system:anonymous", ("system:unauthenticated",))

_VERBS = {"GET": "get", "HEAD": "get", "POST": "create", "PUT": "update", "PATCH": "patch", "DELETE": "delete"}
_NODE_PREFIX = "system:node:"
_FINE_GRAINED = ("pods", "healthz", "configz")
"""Fine-grained subresources. For compatibility, nodes/proxy also grants access to them."""


def subresource_of(path: str) -> str:
    """Return the nodes subresource for a request path, `proxy` by default."""
    for prefix, name in (("/stats", "stats"), ("/metrics", "metrics"), ("/logs", "log"), ("/pods", "pods"),
                         ("/runningpods", "pods"), ("/healthz", "healthz"), ("/configz", "configz")):  # fmt: skip
        if path == prefix or path.startswith(f"{prefix}/"):
            return name
    return "proxy"


class ServerAccess:
    def __init__(self, client: ApiClient | None, node_name: str, *, anonymous: bool, mode: str) -> None:
        """
        Args:
            client: None without an apiserver, in which case only anonymous callers can be served.
            anonymous: treat a caller without credentials as system:anonymous instead of rejecting it.
            mode: Webhook to authorize through the apiserver, or AlwaysAllow.
        """
        self._auth = DelegatedAuth(client) if client is not None else None
        self._node, self._anonymous, self._mode = node_name, anonymous, mode

    async def check(self, request: web.BaseRequest) -> None:
        """Authenticate and authorize a request. Raises HTTPUnauthorized or HTTPForbidden."""
        caller = await self._caller(request)
        if caller is None:
            raise web.HTTPUnauthorized(text="Unauthorized")
        if self._mode == "AlwaysAllow":
            return
        verb, name = _VERBS.get(request.method, "get"), subresource_of(request.path)
        subresources = [name, "proxy"] if name in _FINE_GRAINED else [name]
        for subresource in subresources:
            if await self._is_allowed(caller, verb, subresource):
                return
        text = (
            f"Forbidden (user={caller.name}, verb={verb}, resource=nodes, subresource(s)=[{' '.join(subresources)}])\n"
        )
        raise web.HTTPForbidden(text=text)

    async def calling_node(self, request: web.BaseRequest) -> str:
        """Return the node whose certificate the caller has. That needs no API server. Raises HTTPException."""
        if (caller := await self._caller(request)) is None:
            raise web.HTTPUnauthorized(text="Unauthorized")
        if "system:nodes" not in caller.groups or not caller.name.startswith(_NODE_PREFIX):
            raise web.HTTPForbidden(text=f"Forbidden (user={caller.name} is not a node)\n")
        return caller.name.removeprefix(_NODE_PREFIX)

    async def _caller(self, request: web.BaseRequest) -> Caller | None:
        caller = await self._auth.authenticate(request) if self._auth is not None else None
        has_token = "Authorization" in request.headers
        return ANONYMOUS if caller is None and self._anonymous and not has_token else caller

    async def _is_allowed(self, caller: Caller, verb: str, subresource: str) -> bool:
        access = Access(verb, resource="nodes", subresource=subresource, name=self._node)
        return self._auth is not None and await self._auth.authorize(caller, access)
