"""
Keeps a host with the namespace that has a certificate for it, until the certificate expires.

The records are ConfigMaps of the federation, because a tenant can keep the key and delete its Secret.
"""

import asyncio
import contextlib
import json
from collections.abc import Mapping

from cluster.acme.order_store import short_hash
from cluster.acme.tls_secrets import time_text
from cluster.api.resources import CONFIG_MAPS
from cluster.client.controller import Controller, Requeue
from cluster.client.rest import ApiClient
from cluster.clock import unix_time
from cluster.machinery.objects import Key
from cluster.machinery.status_errors import NotFound
from cluster.machinery.timestamps import parse_time
from federation.api.kinds import SYSTEM_NAMESPACE
from federation.controllers.dns.name_owners import certified_hosts
from federation.dns.host_claims import CERTIFIED, SINCE, record_key

_RECHECK_SECONDS = 3600.0


class CertifiedHosts:
    """The caller runs `informer`, and `run`. Every method raises ApiError."""

    def __init__(self, client: ApiClient) -> None:
        self._client, self.informer = client, certified_hosts(client)
        self._expiry = Controller("certified-hosts", self._expire, workers=1)
        self.informer.add_handler(self._expiry.enqueue)

    async def run(self) -> None:
        await self._expiry.run()

    async def keep(self, namespace: str, since: Mapping[str, str], expires: float) -> None:
        """`since` has the time from which the namespace has claimed each host."""
        for host, time in since.items():
            key = _key(namespace, host)
            stored = self.informer.get(key)
            if stored is None or stored["data"].get("expires", "") < time_text(expires):
                annotations = {SINCE: json.dumps({record_key(host): time})}
                metadata = {**key._asdict(), "labels": {CERTIFIED: namespace}, "annotations": annotations}
                data = {"host": host, "expires": time_text(expires)}
                record = {"apiVersion": "v1", "kind": CONFIG_MAPS.kind, "metadata": metadata, "data": data}
                await self._client.apply(CONFIG_MAPS, record, field_manager="certified-hosts")

    async def release(self, namespace: str) -> None:
        own = [obj for obj in self.informer.list() if obj["metadata"]["labels"][CERTIFIED] == namespace]
        await asyncio.gather(*(self._delete(obj["metadata"]["name"]) for obj in own))

    async def _expire(self, key: Key) -> Requeue | None:
        if (stored := self.informer.get(key)) is None:
            return None
        if (left := parse_time(stored["data"]["expires"]).timestamp() - unix_time()) > 0:
            return Requeue(min(left, _RECHECK_SECONDS))
        await self._delete(key.name)
        return None

    async def _delete(self, name: str) -> None:
        with contextlib.suppress(NotFound):
            await self._client.delete(CONFIG_MAPS, name, namespace=SYSTEM_NAMESPACE)


def _key(namespace: str, host: str) -> Key:
    return Key(SYSTEM_NAMESPACE, f"certified.{namespace}.{short_hash(host)}")
