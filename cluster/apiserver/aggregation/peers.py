"""
The API servers' identity Leases, and the proxy to a peer for resources that only its Kubernetes version has.

While a cluster changes its version, a 404 for such a resource would tell the garbage collector that an owner is gone.
Source: k8s.io/apiserver, pkg/util/peerproxy; k8s.io/kubernetes, pkg/controlplane/controller/apiserverleasegc.
"""

import asyncio
import base64
import contextlib
import hashlib
import logging
import math
import socket
import uuid
from pathlib import Path

import orjson
from aiohttp import web

from cluster.api import resources, versions
from cluster.api.resources import LEASES, Resource
from cluster.apiserver.aggregation.remote import forward_as
from cluster.apiserver.flags.options import Options
from cluster.apiserver.proxy.forwarding import Target
from cluster.apiserver.registry.registry import Registry
from cluster.apiserver.requests import UserInfo
from cluster.apiserver.router import Route
from cluster.clock import utc_now
from cluster.host_reports.records import API_SERVER_ENDPOINT, MEMBER_PREFIX, MEMBER_REPORTS
from cluster.machinery.names import label_value
from cluster.machinery.objects import Object, copy_object
from cluster.machinery.status_errors import ApiError, Conflict
from cluster.machinery.timestamps import format_micro_time, parse_micro_time
from cluster.net.server_verification import verifying_context
from cluster.store.backend import Backend, StoreError, range_end

log = logging.getLogger(__name__)

_NAMESPACE = "kube-system"
_IDENTITY_LABEL, _COMPONENT = "apiserver.kubernetes.io/identity", "kube-apiserver"
_VERSION = "hanse.io/kubernetes-version"
_RENEW_SECONDS, _ALIVE_SECONDS, _EXPIRY_SECONDS = 10, 40, 3600
_REROUTED = "X-Kubernetes-APIServer-Rerouted"
_SERVER_NAME = "kubernetes.default.svc"


class IdentityLease:
    """Renews this server's Lease, and deletes those of servers that are long gone."""

    def __init__(self, registry: Registry, backend: Backend, address: str, port: int) -> None:
        self._registry, self._backend = registry, backend
        self._endpoint = f"{address}:{port}"
        digest = hashlib.sha256(self._endpoint.encode()).digest()[:16]
        self._name = "apiserver-" + base64.b32encode(digest).decode().lower().rstrip("=")
        self._holder = f"{self._name}_{uuid.uuid4()}"

    async def run(self) -> None:
        while True:
            try:
                await self.sync()
            except (ApiError, StoreError, TimeoutError) as error:
                log.warning("cannot renew the Lease %s/%s: %s", _NAMESPACE, self._name, error)
            await asyncio.sleep(_RENEW_SECONDS)

    async def sync(self) -> None:
        stored = self._registry.get(LEASES, _NAMESPACE, self._name)
        metadata: Object = copy_object(stored["metadata"]) if stored else {"name": self._name, "namespace": _NAMESPACE}
        metadata.setdefault("labels", {})[_IDENTITY_LABEL] = _COMPONENT
        if not label_value(hostname := socket.gethostname()):
            metadata["labels"]["kubernetes.io/hostname"] = hostname
        metadata.setdefault("annotations", {}).update(
            {_VERSION: versions.served(), API_SERVER_ENDPOINT: self._endpoint}
        )
        metadata["annotations"][MEMBER_REPORTS] = await self._member_reports()
        now = format_micro_time(utc_now())
        spec = {"holderIdentity": self._holder, "leaseDurationSeconds": _EXPIRY_SECONDS, "renewTime": now}
        lease = {"kind": LEASES.kind, "apiVersion": LEASES.api_version, "metadata": metadata, "spec": spec}
        await (self._registry.update(LEASES, lease) if stored else self._registry.create(LEASES, lease))
        for other in _identity_leases(self._registry):
            name, version = other["metadata"]["name"], other["metadata"]["resourceVersion"]
            if _age(other) > _EXPIRY_SECONDS:
                with contextlib.suppress(Conflict):  # it has just been renewed
                    await self._registry.delete(LEASES, _NAMESPACE, name, version=version)

    async def _member_reports(self) -> str:
        """Return the reports of etcd's members, which the controller manager cannot read from etcd."""
        prefix = MEMBER_PREFIX.encode()
        stored = (await self._backend.range(prefix, range_end(prefix))).kvs
        texts = {each.key[len(prefix) :].decode(): each.value.decode(errors="replace") for each in stored}
        return orjson.dumps(texts).decode()


class PeerProxy:
    def __init__(self, registry: Registry, options: Options) -> None:
        self._registry = registry
        self._options = options

    async def serve(self, request: web.BaseRequest, route: Route, user: UserInfo) -> web.StreamResponse | None:
        """Proxy an authorized request. Return None unless a running peer serves a resource that this server lacks."""
        options, resource = self._options, resources.by_path(route.group, route.version, route.resource)
        authorities = options.peer_ca_file or options.client_ca_file
        if resource is None or resources.is_served(resource) or _REROUTED in request.headers:
            return None
        if not (authorities and options.proxy_client_cert_file and (peer := self._peer_with(resource))):
            return None
        context = verifying_context(cadata=await asyncio.to_thread(Path(authorities).read_text))
        context.load_cert_chain(options.proxy_client_cert_file, options.proxy_client_key_file)
        target = Target("https", *peer, request.rel_url.raw_path_qs, context, server_name=_SERVER_NAME)
        return await forward_as(user, request, route, target, extra_headers={_REROUTED: "true"})

    def _peer_with(self, resource: Resource) -> tuple[str, int] | None:
        for lease in sorted(_identity_leases(self._registry), key=_age):
            annotations = lease["metadata"].get("annotations") or {}
            address, _, port = annotations.get(API_SERVER_ENDPOINT, "").rpartition(":")
            is_running = _age(lease) < _ALIVE_SECONDS and port.isdecimal()
            if is_running and resources.is_served(resource, annotations.get(_VERSION, "")):
                return address, int(port)
        return None


def _identity_leases(registry: Registry) -> list[Object]:
    leases = registry.list(LEASES, _NAMESPACE, containing=_IDENTITY_LABEL.encode())
    return [lease for lease in leases if (lease["metadata"].get("labels") or {}).get(_IDENTITY_LABEL) == _COMPONENT]


def _age(lease: Object) -> float:
    renewed = (lease.get("spec") or {}).get("renewTime")
    return (utc_now() - parse_micro_time(renewed)).total_seconds() if renewed else math.inf
