"""Predict whether a cluster could schedule an application's Pods."""

import asyncio
from collections.abc import Mapping, Sequence
from dataclasses import replace

from cluster.api.resources import NODES
from cluster.client.rest import ApiClient
from cluster.clock import monotonic
from cluster.data.applications.scheduling.layout import Site, find_layout
from cluster.data.applications.scheduling.placing import read_site
from cluster.data.applications.selection import list_all
from cluster.data.standbys.arrangement import without_drills
from cluster.machinery.objects import Object


class SiteReader:
    """Reads a cluster every few seconds. Its Pods are too many for that, so they can be up to `seconds` old."""

    def __init__(self, seconds: float = 0) -> None:
        self._site: Site | None = None
        self._seconds, self._read_at, self._reading = seconds, 0.0, asyncio.Lock()

    async def read(self, client: ApiClient) -> Site:
        asked = monotonic()
        async with self._reading:
            if self._site is None or asked - self._read_at >= self._seconds:
                self._site, self._read_at = without_drills(await read_site(client)), monotonic()
                return self._site
        return replace(self._site, nodes=await list_all(client, NODES))


async def why_cannot_start(
    client: ApiClient,
    namespace: str,
    pods: Sequence[Object],
    claim_nodes: Mapping[str, str],
    sites: SiteReader | None = None,
) -> str:
    """
    Return why these Pods could not all be scheduled now, or "". Raises ApiError.

    The Pods may be from another cluster. `claim_nodes` has the node of each claim that cannot be used elsewhere.
    """
    pinned = {claim: [node] for claim, node in claim_nodes.items() if node}
    return find_layout(await (sites or SiteReader()).read(client), namespace, pods, pinned).obstacle if pods else ""
