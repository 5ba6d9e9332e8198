"""Keeps each certificate's progress in a Secret in the system namespace, where tenants cannot change it."""

import contextlib
import hashlib
import logging
from dataclasses import dataclass

import msgspec

from cluster.acme.orders import Order, Progress
from cluster.acme.tls_secrets import encoded, entry_of
from cluster.api.resources import SECRETS
from cluster.client.informer import Informer
from cluster.client.rest import ApiClient, get_or_none
from cluster.machinery.objects import Key, Object
from cluster.machinery.status_errors import NotFound

log = logging.getLogger(__name__)

TYPE = "hanse.io/acme-order"
CERTIFICATE = "hanse.io/certificate"
"""Annotation: NAMESPACE/NAME of the certificate's Secret."""


def short_hash(text: str) -> str:
    return hashlib.sha256(text.encode()).hexdigest()[:32]


async def read_secret(client: ApiClient, key: Key) -> Object | None:
    return await get_or_none(client, SECRETS, key.name, key.namespace)


async def write_secret(client: ApiClient, secret: Object) -> Object:
    """Create the Secret, or replace the version that it names. Raises AlreadyExists or Conflict for any other."""
    if "resourceVersion" in secret["metadata"]:
        return await client.update(SECRETS, secret)
    return await client.create(SECRETS, secret)


def certificate_of(secret: Object) -> Key:
    namespace, _, name = (secret["metadata"].get("annotations") or {}).get(CERTIFICATE, "").partition("/")
    return Key(namespace, name)


def progress_in(secret: Object | None) -> Progress:
    try:
        return msgspec.json.decode(entry_of(secret or {}, "progress") or b"{}", type=Progress)
    except msgspec.DecodeError as error:
        log.warning("ignoring an unreadable ACME order: %s", error)
        return Progress()


@dataclass(slots=True)
class StoredProgress:
    client: ApiClient
    metadata: Object
    progress: Progress

    async def save(self, progress: Progress) -> None:
        if progress != self.progress:
            data = {"progress": encoded(msgspec.json.encode(progress))}
            written = await write_secret(self.client, {"metadata": self.metadata, "type": TYPE, "data": data})
            self.metadata, self.progress = written["metadata"], progress


class OrderStore:
    """The caller runs `informer`."""

    def __init__(self, client: ApiClient, namespace: str) -> None:
        self._client, self._namespace = client, namespace
        self.informer = Informer(client, SECRETS, namespace=namespace, field_selector=f"type={TYPE}")
        self.informer.add_index("open", lambda secret: ["true"] if progress_in(secret).order else [])

    def open_orders(self) -> dict[Key, Order]:
        """Return the cached order of each certificate that has one."""
        stored = self.informer.by_index("open", "true")
        return {certificate_of(secret): order for secret in stored if (order := progress_in(secret).order)}

    def _key(self, certificate: Key) -> Key:
        return Key(self._namespace, f"acme-order-{short_hash(str(certificate))}")

    async def load(self, certificate: Key) -> StoredProgress:
        """Read from the API server, because an outdated cache would cause a second order."""
        key = self._key(certificate)
        secret = await read_secret(self._client, key)
        new = {"namespace": key.namespace, "name": key.name, "annotations": {CERTIFICATE: str(certificate)}}
        return StoredProgress(self._client, secret["metadata"] if secret else new, progress_in(secret))

    def cached(self, certificate: Key) -> Progress:
        return progress_in(self.informer.get(self._key(certificate)))

    async def abandon(self, certificate: Key) -> None:
        """Drop the order in progress, if any, and with it its challenges."""
        if self.cached(certificate).order is not None:
            stored = await self.load(certificate)
            await stored.save(stored.progress.restarted())

    async def delete(self, certificate: Key) -> None:
        key = self._key(certificate)
        if self.informer.get(key) is not None:
            with contextlib.suppress(NotFound):
                await self._client.delete(SECRETS, key.name, namespace=key.namespace)
