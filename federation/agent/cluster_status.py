"""Reports the member's facts (version, nodes, capacity, CAs) in its Cluster's status whenever they change."""

import asyncio
import logging

from cluster.client.rest import ApiClient
from cluster.machinery.status_errors import ApiError
from federation.agent.member_access import report_authorities
from federation.api.resources import CLUSTERS
from federation.membership import facts

log = logging.getLogger(__name__)

INTERVAL, TIMEOUT = 30.0, 15.0
"""Seconds between collections, and the timeout of each."""
RETRY_SECONDS = 3.0
"""Seconds before a failed collection is retried."""


async def report(federation: ApiClient, member: ApiClient, cluster: str) -> None:
    """Report facts until cancelled."""
    while True:
        wait = INTERVAL
        try:
            async with asyncio.timeout(TIMEOUT):
                stored = await federation.get(CLUSTERS, cluster)
                collected, present = await facts.collect(member, stored), stored.get("status") or {}
                if any(present.get(key) != value for key, value in collected.items()):
                    await federation.patch(CLUSTERS, cluster, {"status": collected}, subresource="status")
                await report_authorities(federation, member, stored)
        except TimeoutError:
            log.warning("cannot report the cluster status: no response within %g s", TIMEOUT)
            wait = RETRY_SECONDS
        except (ApiError, OSError) as error:
            log.warning("cannot report the cluster status: %s", error)
            wait = RETRY_SECONDS
        await asyncio.sleep(wait)
