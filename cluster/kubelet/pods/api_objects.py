"""
Read and briefly cache the ConfigMaps, Secrets, claims and tokens that this node's pods refer to.

The Node authorizer allows only individual reads of referenced objects, so an informer cannot be used.
"""

import asyncio
from collections.abc import Iterator
from datetime import datetime
from typing import NamedTuple

from cluster.api import resources
from cluster.api.resources import Resource
from cluster.client.rest import ApiClient, get_or_none
from cluster.clock import monotonic, unix_time
from cluster.kubelet.pods.accessors import all_containers
from cluster.machinery.objects import Object

FRESH_SECONDS = 5.0
"""Cache lifetime, so that pods that start together share one read."""
TOKEN_SECONDS = 3600


class Reference(NamedTuple):
    resource: Resource
    namespace: str
    name: str


def references(pod: Object) -> set[Reference]:
    """Return every ConfigMap and Secret that the pod refers to."""
    namespace = pod["metadata"]["namespace"]
    referenced = {
        Reference(resources.CONFIG_MAPS if "onfigMap" in field else resources.SECRETS, namespace, name)
        for field, name in _referenced_names(pod)
        if name
    }
    for secret in pod["spec"].get("imagePullSecrets") or ():
        if secret.get("name"):
            referenced.add(Reference(resources.SECRETS, namespace, secret["name"]))
    return referenced


def _referenced_names(pod: Object) -> Iterator[tuple[str, str]]:
    for container in all_containers(pod):
        for source in container.spec.get("envFrom") or ():
            for field in ("configMapRef", "secretRef"):
                if source.get(field):
                    yield field, source[field].get("name", "")
        for entry in container.spec.get("env") or ():
            for field in ("configMapKeyRef", "secretKeyRef"):
                if reference := (entry.get("valueFrom") or {}).get(field):
                    yield field, reference.get("name", "")
    for volume in pod["spec"].get("volumes") or ():
        if source := volume.get("configMap"):
            yield "configMap", source.get("name", "")
        if source := volume.get("secret"):
            yield "secret", source.get("secretName", "")
        for part in (volume.get("projected") or {}).get("sources") or ():
            for field in ("configMap", "secret"):
                if part.get(field):
                    yield field, part[field].get("name", "")


class ApiObjects:
    """A cache of API objects, shared by all pods."""

    def __init__(self, client: ApiClient) -> None:
        self._client = client
        self._cache: dict[Reference, tuple[float, Object | None]] = {}
        self._reading: dict[Reference, asyncio.Task[Object | None]] = {}
        self._tokens: dict[tuple[str, str, str, int], tuple[float, Object]] = {}

    async def get(self, reference: Reference) -> Object | None:
        """Return the object, possibly from the cache, or None if it does not exist. Raises ApiError."""
        kept = self._cache.get(reference)
        if kept is not None and monotonic() - kept[0] < FRESH_SECONDS:
            return kept[1]
        reading = self._reading.get(reference)
        if reading is None:
            reading = self._reading[reference] = asyncio.create_task(self.read(reference))
            reading.add_done_callback(lambda _: self._reading.pop(reference, None))
        return await asyncio.shield(reading)

    async def read(self, reference: Reference) -> Object | None:
        """Read the object from the API, bypassing the cache. Raises ApiError."""
        obj = await get_or_none(self._client, reference.resource, reference.name, reference.namespace)
        self._cache[reference] = (monotonic(), obj)
        return obj

    async def snapshot(self, pod: Object) -> dict[Reference, Object | None]:
        """Return all objects that the pod refers to. Raises ApiError."""
        wanted = list(references(pod))
        return dict(zip(wanted, await asyncio.gather(*(self.get(r) for r in wanted)), strict=True))

    async def token(self, pod: Object, projection: Object) -> str:
        """A bound token for a serviceAccountToken projection. Raises ApiError."""
        return str((await self.token_status(pod, projection))["token"])

    async def token_status(self, pod: Object, projection: Object) -> Object:
        """Return the token and its expiry, renewing it after 80% of its lifetime. Raises ApiError."""
        metadata, account = pod["metadata"], pod["spec"].get("serviceAccountName") or "default"
        seconds = int(projection.get("expirationSeconds") or TOKEN_SECONDS)
        audience = projection.get("audience") or ""
        key = (metadata["uid"], account, audience, seconds)
        kept = self._tokens.get(key)
        if kept is not None and unix_time() < kept[0]:
            return kept[1]
        request = {
            "apiVersion": "authentication.k8s.io/v1",
            "kind": "TokenRequest",
            "spec": {
                "audiences": [audience] if audience else [],
                "expirationSeconds": seconds,
                "boundObjectRef": {
                    "apiVersion": "v1",
                    "kind": "Pod",
                    "name": metadata["name"],
                    "uid": metadata["uid"],
                },
            },
        }
        response = await self._client.create(
            resources.SERVICE_ACCOUNTS, request, namespace=metadata["namespace"], name=account, subresource="token"
        )
        status = response["status"]
        life = datetime.fromisoformat(status["expirationTimestamp"]).timestamp() - unix_time()
        token: Object = {field: status[field] for field in ("token", "expirationTimestamp")}
        self._tokens[key] = (unix_time() + min(0.8 * life, 24 * 3600.0), token)
        return token

    def forget(self, uid: str) -> None:
        """Drop a pod's tokens and all cache entries that have not been read recently."""
        self._tokens = {key: kept for key, kept in self._tokens.items() if key[0] != uid}
        old = monotonic() - 60
        self._cache = {key: kept for key, kept in self._cache.items() if kept[0] > old}
