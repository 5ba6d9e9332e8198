"""
The HTTP proxy subresources: pods/NAME/proxy, services/NAME/proxy and nodes/NAME/proxy, for all methods.

Source: k8s.io/kubernetes, pkg/registry/core/{pod,service,node} (ResourceLocation) and apiserver's proxy handler.
"""

import random
import ssl
from collections.abc import Iterator
from dataclasses import dataclass

from aiohttp import web

from cluster.api import resources
from cluster.apiserver.call import Call
from cluster.apiserver.proxy import addresses, headers
from cluster.apiserver.proxy.forwarding import ProxyOptions, Target, forward
from cluster.apiserver.proxy.links import Links
from cluster.apiserver.registry.registry import Registry
from cluster.apiserver.subresources.kubelet_proxy import KubeletProxy
from cluster.apiserver.verbs import Verbs
from cluster.machinery.objects import Object
from cluster.machinery.status_errors import ApiError, BadRequest, ServiceUnavailable
from cluster.net.destinations import may_contact
from cluster.net.server_verification import unverified_context


@dataclass(frozen=True, slots=True)
class SchemeNamePort:
    """A parsed `https:web:8443`. The port can be a number, a name or empty."""

    scheme: str
    name: str
    port: str


class HttpProxy:
    def __init__(self, registry: Registry, kubelets: KubeletProxy) -> None:
        self._registry = registry
        self._kubelets = kubelets

    async def pod(self, verbs: Verbs, call: Call) -> web.StreamResponse:
        """pods/[SCHEME:]NAME[:PORT]/proxy/…: the port defaults to the Pod's first declared port."""
        destination = split_scheme_name_port(call.route.name, "pod")
        entry = await verbs.read(call.kind, call.route.namespace, destination.name)
        pod = call.kind.decode(entry)
        status = pod.get("status") or {}
        ips = [ip.get("ip", "") for ip in status.get("podIPs") or ()] or [status.get("podIP") or ""]
        host = addresses.check(ips[0])
        return await self._proxy(call, destination.scheme, host, _pod_port(pod, destination))

    async def service(self, verbs: Verbs, call: Call) -> web.StreamResponse:
        """services/[SCHEME:]NAME[:PORT]/proxy/…: proxy to a random ready Pod of the Service."""
        destination = split_scheme_name_port(call.route.name, "service")
        entry = await verbs.read(call.kind, call.route.namespace, destination.name)
        spec = call.kind.decode(entry).get("spec") or {}
        port = destination.port
        if port.isdigit():
            listed = next((p for p in spec.get("ports") or () if p.get("port") == int(port)), None)
            if listed is None:
                raise ServiceUnavailable(f'no service port {int(port)} found for service "{destination.name}"')
            port = listed.get("name") or ""
        endpoints = list(self._endpoints(call.route.namespace, destination.name, port))
        if not endpoints:
            raise ServiceUnavailable(f'no endpoints available for service "{call.route.name}"')
        host, number = random.choice(endpoints)  # noqa: S311
        return await self._proxy(call, destination.scheme, host, number)

    async def node(self, verbs: Verbs, call: Call) -> web.StreamResponse:
        """nodes/[SCHEME:]NAME[:PORT]/proxy/…: proxy to the kubelet, or to another port of the node."""
        destination = split_scheme_name_port(call.route.name, "node")
        await verbs.read(call.kind, "", destination.name)  # a consistent read, so that a new Node is in the cache
        host, kubelet_port = self._kubelets.address_of(destination.name)
        if destination.port in ("", str(kubelet_port)):
            return await self._proxy(call, "https", host, kubelet_port, self._kubelets.context())
        return await self._proxy(call, destination.scheme, await addresses.resolve(host), _number(destination, "node"))

    def _endpoints(self, namespace: str, service: str, port: str) -> Iterator[tuple[str, int]]:
        """Yield the ready endpoints that refer to a Pod in the namespace and have one of that Pod's IPs."""
        for part in self._registry.list(resources.ENDPOINT_SLICES, namespace):
            if (part["metadata"].get("labels") or {}).get("kubernetes.io/service-name") != service:
                continue
            numbers = [p["port"] for p in part.get("ports") or () if (p.get("name") or "") == port and p.get("port")]
            for endpoint in part.get("endpoints") or () if numbers else ():
                if (endpoint.get("conditions") or {}).get("ready") is False:
                    continue
                address = str((endpoint.get("addresses") or [""])[0])
                if may_contact(address) and self._belongs_to_pod(namespace, endpoint, address):
                    yield address, int(numbers[0])

    def _belongs_to_pod(self, namespace: str, endpoint: Object, address: str) -> bool:
        reference = endpoint.get("targetRef") or {}
        if reference.get("kind") != "Pod" or reference.get("namespace", namespace) != namespace:
            return False
        pod = self._registry.get(resources.PODS, namespace, reference.get("name") or "") or {}
        return address in [ip.get("ip") for ip in (pod.get("status") or {}).get("podIPs") or ()]

    async def _proxy(
        self, call: Call, scheme: str, host: str, port: int, tls: ssl.SSLContext | None = None
    ) -> web.StreamResponse:
        request = call.http
        raw_path = request.rel_url.raw_path
        rest = _after(raw_path, 7 if call.route.namespace else 5)
        query = request.rel_url.raw_query_string
        query_suffix = f"?{query}" if query else ""
        if not rest and request.method in ("GET", "HEAD") and not headers.is_upgrade(request.headers):
            # Redirect to add the trailing slash, which relative links on the page need.
            moved = {"Location": f"{raw_path}/{query_suffix}"}
            return web.Response(status=301, headers=moved)
        prefix = raw_path.removesuffix(rest)
        # Each copy to a warm standby takes several requests to the kubelet, which the TLS context identifies.
        is_frequent = tls is not None and rest.startswith("/hanse/") and not request.can_read_body
        session = self._kubelets.session() if is_frequent else None
        if scheme == "https" and tls is None:
            tls = unverified_context()  # the CAs of Pods' certificates are unknown
        outer = request.headers.get("Host", "")
        target = Target(scheme, host, port, (rest or "/") + query_suffix, tls, host_header=outer)
        onward = headers.onward(request.headers, request.remote or "")
        onward["X-Forwarded-Uri"] = raw_path
        links = Links(prefix, outer, target.authority)
        return await forward(request, target, onward, ProxyOptions(_unreachable, rewriter=links, session=session))


def split_scheme_name_port(text: str, noun: str) -> SchemeNamePort:
    """
    Parse [SCHEME:]NAME[:PORT]. Raises BadRequest. Source: k8s.io/apimachinery, pkg/util/net (SplitSchemeNamePort).
    """
    match text.split(":"):
        case [name]:
            parsed = SchemeNamePort("http", name, "")
        case [name, port]:
            parsed = SchemeNamePort("http", name, port)
        case [("" | "http" | "https") as scheme, name, port]:
            parsed = SchemeNamePort(scheme or "http", name, port)
        case _:
            parsed = SchemeNamePort("", "", "")
    if not parsed.name:
        raise BadRequest(f'invalid {noun} request "{text}"')
    return parsed


def _number(destination: SchemeNamePort, noun: str) -> int:
    if not destination.port.isdigit() or not 0 < int(destination.port) < 65536:
        raise BadRequest(f'invalid {noun} request "{destination.name}:{destination.port}": the port must be a number')
    return int(destination.port)


def _pod_port(pod: Object, destination: SchemeNamePort) -> int:
    declared = [p for c in (pod.get("spec") or {}).get("containers") or () for p in c.get("ports") or ()]
    if not destination.port:
        return int(declared[0]["containerPort"]) if declared else 443 if destination.scheme == "https" else 80
    by_name = next((p for p in declared if p.get("name") == destination.port), None)
    return int(by_name["containerPort"]) if by_name else _number(destination, "pod")


def _after(raw_path: str, segments: int) -> str:
    """Return the rest of the path after `segments` segments, including its leading slash, or an empty string."""
    at = 0
    for _ in range(segments):
        while raw_path[at : at + 1] == "/":
            at += 1
        end = raw_path.find("/", at)
        if end < 0:
            return ""
        at = end
    return raw_path[at:]


def _unreachable(target: Target, cause: str) -> ApiError:
    return ServiceUnavailable(f"error trying to reach service: {cause}")
