"""Follows a rotation of the member's CAs: in the agent's own clients, and in the member's Cluster."""

import asyncio
import logging
import os
from collections.abc import Sequence
from pathlib import Path

from cluster.client.kubeconfig import KubeconfigError, load_kubeconfig
from cluster.client.rest import ApiClient
from cluster.machinery.kubeconfig.credential_files import CHECK_INTERVAL
from cluster.machinery.objects import Object, name_of
from federation.api.resources import CLUSTERS
from federation.membership.tokens import authority_data
from federation.membership.trust import bundle_in, pins_in, published_bundle, record_trust, succeeds, with_bundle

log = logging.getLogger(__name__)


async def follow_kubeconfig(path: Path, clients: Sequence[ApiClient]) -> None:
    """Give the clients each new version of the file, until cancelled. In a Pod, they reload their files themselves."""
    seen = None
    while True:
        await asyncio.sleep(CHECK_INTERVAL)
        try:
            content = await asyncio.to_thread(path.read_bytes)
            if content == seen:
                continue
            seen, config = content, load_kubeconfig(path).behind_proxy(os.environ)
        except (OSError, KubeconfigError) as error:
            log.warning("cannot reload the kubeconfig, keeping the previous one: %s", error)
            continue
        for client in clients:
            if client.config != config:
                await client.use(config)


async def report_authorities(federation: ApiClient, member: ApiClient, cluster: Object) -> None:
    """
    Report the member's CAs to the federation, and record in the member those that both it and the agent have.

    Raises ApiError, or OSError if the agent's CA file is unreadable.
    """
    if not (published := await published_bundle(member)):
        return
    if published != bundle_in(cluster.get("status") or {}):
        await federation.patch(CLUSTERS, name_of(cluster), {"status": with_bundle(published)}, subresource="status")
    pins = None if member.config.insecure else pins_in(await asyncio.to_thread(authority_data, member.config))
    if succeeds(published, known := bundle_in(cluster["spec"])):  # the federation has yet to follow
        pins = pins_in(known) if pins is None else pins & pins_in(known)
    token = member.credentials().get("Authorization", "").removeprefix("Bearer ")
    await record_trust(federation, member, pins, token)
