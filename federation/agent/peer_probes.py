"""
Probes members that the federation suspects are down, and reports whether they respond.

Only /readyz is requested, without credentials. A server that rejects the request still counts as reachable.
"""

import asyncio
import logging
import os

from cluster.client.informer import Informer
from cluster.client.kubeconfig import ClientConfig
from cluster.client.rest import ApiClient
from cluster.clock import utc_now
from cluster.machinery.base64_text import from_base64
from cluster.machinery.objects import Key, Object
from cluster.machinery.status_errors import ApiError
from cluster.machinery.timestamps import format_time
from federation.agent.login import USER_AGENT
from federation.api.resources import CLUSTERS
from federation.membership.health import PROBE_INTERVAL
from federation.membership.member_clients import servers_of
from federation.membership.peer_probes import probe_targets, updated

log = logging.getLogger(__name__)

REJECTION_CODES = frozenset({401, 403, 404, 429})


async def observe(federation: ApiClient, cluster: str, clusters: Informer) -> None:
    """Probe suspect members until cancelled. The caller runs the `clusters` informer."""
    changed = asyncio.Event()
    clusters.add_handler(lambda _: changed.set(), lambda _old, _new: changed.set())
    await clusters.wait_synced()
    while True:
        changed.clear()
        suspects = probe_targets(clusters.list(), cluster)
        responses = await asyncio.gather(*(_cluster_responds(suspect) for suspect in suspects))
        seen = {suspect["metadata"]["name"]: response for suspect, response in zip(suspects, responses, strict=True)}
        own = (clusters.get(Key("", cluster)) or {}).get("status") or {}
        before = own.get("sightings") or []
        now = updated(before, seen, format_time(utc_now()))
        if now != before:
            try:
                await federation.patch(CLUSTERS, cluster, {"status": {"sightings": now}}, subresource="status")
            except ApiError as error:
                log.warning("cannot report probe results for other members: %s", error)
        if suspects or now:
            await asyncio.sleep(PROBE_INTERVAL)
        else:
            await changed.wait()


async def _cluster_responds(cluster: Object) -> bool:
    """Return whether any API server of the cluster responds. They are probed concurrently, as a dead one hangs."""
    try:
        authority = from_base64(cluster["spec"]["caBundle"])
    except ValueError:
        return False
    servers = servers_of(cluster["spec"])
    return any(await asyncio.gather(*(_server_responds(server, authority) for server in servers)))


async def _server_responds(server: str, authority: bytes) -> bool:
    config = ClientConfig(servers=(server,), ca_data=authority).behind_proxy(os.environ)
    async with ApiClient(config, user_agent=USER_AGENT, connections=1) as client:
        try:
            async with asyncio.timeout(PROBE_INTERVAL):
                await client.request("GET", "/readyz")
        except TimeoutError:
            return False
        except ApiError as error:
            return error.http_code in REJECTION_CODES
    return True
