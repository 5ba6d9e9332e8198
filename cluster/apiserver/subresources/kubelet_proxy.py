"""
Proxies Pod log, exec, attach and port-forward requests to the kubelet.

Source: k8s.io/kubernetes, pkg/registry/core/pod/rest and pkg/kubelet/client.
"""

import ssl

import aiohttp
from aiohttp import web

from cluster.api import resources
from cluster.api.pod_stream_options import STREAMS, PodLogOptions
from cluster.apiserver.call import Call
from cluster.apiserver.flags.options import Options
from cluster.apiserver.proxy import headers
from cluster.apiserver.proxy.forwarding import ProxyOptions, Target, forward, new_session
from cluster.apiserver.registry.registry import Registry
from cluster.apiserver.router import Route
from cluster.apiserver.subresources import pod_log
from cluster.apiserver.verbs import Verbs
from cluster.client.server_pool import tcp_socket
from cluster.machinery.go_compat.url_query import Query
from cluster.machinery.objects import Object
from cluster.machinery.status_errors import ApiError, BadRequest, InternalError, not_found
from cluster.net.server_verification import unverified_context, verifying_context

_DEFAULT_PORT = 10250


class KubeletProxy:
    def __init__(self, options: Options, registry: Registry) -> None:
        self._options = options
        self._registry = registry
        self._tls: ssl.SSLContext | None = None
        self._session: aiohttp.ClientSession | None = None

    def session(self) -> aiohttp.ClientSession:
        """Return the connections for frequent and short requests. One to a dead node fails within seconds."""
        if self._session is None:
            self._session = new_session(socket_factory=tcp_socket)
        return self._session

    async def close(self) -> None:
        if self._session is not None:
            await self._session.close()

    def context(self) -> ssl.SSLContext:
        """Return the TLS context with the client certificate. Kubelets are verified only if a CA file is configured."""
        if self._tls is None:
            self._tls = self._new_context(verifying=bool(self._options.kubelet_certificate_authority))
        return self._tls

    def _new_context(self, *, verifying: bool) -> ssl.SSLContext:
        authority = self._options.kubelet_certificate_authority
        context = verifying_context(cafile=authority) if verifying else unverified_context()
        if self._options.kubelet_client_certificate:
            context.load_cert_chain(self._options.kubelet_client_certificate, self._options.kubelet_client_key)
        return context

    def reload_certificate(self) -> None:
        """Reload the certificate files for the next request."""
        self._tls = None

    def address_of(self, node_name: str) -> tuple[str, int]:
        """Return the host and port of a node's kubelet. Raises NotFound or InternalError."""
        node = self._registry.get(resources.NODES, "", node_name)
        if node is None:
            raise not_found("", "nodes", node_name)
        status = node.get("status") or {}
        port = ((status.get("daemonEndpoints") or {}).get("kubeletEndpoint") or {}).get("Port") or _DEFAULT_PORT
        addresses = {a["type"]: a["address"] for a in reversed(status.get("addresses") or [])}
        for wanted in self._options.kubelet_preferred_address_types:
            if wanted in addresses:
                return addresses[wanted], int(port)
        raise InternalError(f"Internal error occurred: no preferred addresses found; known addresses: {addresses}")

    async def pod(self, verbs: Verbs, call: Call) -> web.StreamResponse:
        """Serve log, exec, attach or portforward for a Pod."""
        route = call.route
        query = _kubelet_query(route).encode()
        entry = await verbs.read(call.kind, route.namespace, route.name)
        pod = call.kind.decode(entry)
        node = (pod.get("spec") or {}).get("nodeName")
        container = _container(pod, route.query.get("container", ""), route.subresource)
        if not node:
            if route.subresource == "log":
                return web.Response(body=b"", content_type="text/plain")
            raise BadRequest(f"pod {route.name} does not have a host assigned")
        if route.subresource == "log":
            return await self._log(call, node, f"/containerLogs/{route.namespace}/{route.name}/{container}", query)
        if "upgrade" not in call.http.headers.get("Connection", "").lower():
            raise BadRequest("Upgrade request required")
        prefix = {"portforward": "portForward"}.get(route.subresource, route.subresource)
        path = f"/{prefix}/{route.namespace}/{route.name}" + (f"/{container}" if container else "")
        return await self._forward(call, node, path, query)

    async def _log(self, call: Call, node: str, path: str, query: str) -> web.StreamResponse:
        tls = self.context()
        if call.route.query.flag("insecureSkipTLSVerifyBackend"):
            tls = self._new_context(verifying=False)
        host, port = self.address_of(node)
        target = Target("https", host, port, path + (f"?{query}" if query else ""), tls)
        onward = headers.onward(call.http.headers, call.http.remote or "")
        return await pod_log.serve(call.http, target, onward, call.route.name)

    async def _forward(self, call: Call, node: str, path: str, query: str) -> web.StreamResponse:
        host, port = self.address_of(node)
        target = Target("https", host, port, path + (f"?{query}" if query else ""), self.context())
        onward = headers.onward(call.http.headers, call.http.remote or "")
        return await forward(call.http, target, onward, ProxyOptions(_unreachable))


def _kubelet_query(route: Route) -> Query:
    """Return the request's options in the form that the kubelet reads. Raises BadRequest or Invalid."""
    query = route.query
    if route.subresource == "log":
        return PodLogOptions.decode(query, route.name).for_kubelet()
    if route.subresource == "portforward":
        ports = query.ports("ports")
        return Query([("port", ",".join(map(str, ports)))] if ports else [])
    command = query.texts("command") if route.subresource == "exec" else []
    streams = sorted(kubelet_name for name, kubelet_name in STREAMS.items() if query.flag(name))
    return Query([*(("command", word) for word in command), *((name, "1") for name in streams)])


def _container(pod: Object, wanted: str, subresource: str) -> str:
    """Return the target container. Raises BadRequest if it is unknown or ambiguous."""
    if subresource == "portforward":
        return ""
    spec = pod.get("spec") or {}
    main = [c["name"] for c in spec.get("containers") or []]
    init = [c["name"] for c in spec.get("initContainers") or []]
    other = [c["name"] for c in spec.get("ephemeralContainers") or []]
    name = pod["metadata"]["name"]
    if wanted:
        if wanted not in (*main, *init, *other):
            raise BadRequest(f"container {wanted} is not valid for pod {name}")
        return wanted
    if len(main) == 1:
        return str(main[0])
    names = " ".join([*init, *main, *other])
    raise BadRequest(f"a container name must be specified for pod {name}, choose one of: [{names}]")


def _unreachable(target: Target, cause: str) -> ApiError:
    return InternalError(f"error dialing backend: {cause}")
