"""Reports the member's facts (version, nodes, capacity, problems, CAs) in its Cluster's status whenever they change."""

import asyncio
import logging

from cluster.client.rest import ApiClient
from cluster.machinery.objects import Object, name_of
from cluster.machinery.status_errors import ApiError
from federation.agent.member_access import report_authorities
from federation.api.resources import CLUSTERS
from federation.membership import facts
from federation.membership.reported_problems import collect_problems

log = logging.getLogger(__name__)

INTERVAL, TIMEOUT = 30.0, 15.0
"""Seconds between collections, and the timeout of each."""
RETRY_SECONDS = 3.0
"""Seconds before a failed collection is retried."""


async def _update(federation: ApiClient, cluster: Object, fields: Object) -> None:
    if any((cluster.get("status") or {}).get(key) != value for key, value in fields.items()):
        await federation.patch(CLUSTERS, name_of(cluster), {"status": fields}, subresource="status")


async def report(federation: ApiClient, member: ApiClient, cluster: str) -> None:
    """Report facts until cancelled."""
    while True:
        wait = INTERVAL
        try:
            async with asyncio.timeout(TIMEOUT):
                stored = await federation.get(CLUSTERS, cluster)
                # First and by itself, because the facts of a member with problems may be unreadable.
                await _update(federation, stored, await collect_problems(member, stored))
                await _update(federation, stored, await facts.collect(member, stored))
                await report_authorities(federation, member, stored)
        except TimeoutError:
            log.warning("cannot report the cluster status: no response within %g s", TIMEOUT)
            wait = RETRY_SECONDS
        except (ApiError, OSError) as error:
            log.warning("cannot report the cluster status: %s", error)
            wait = RETRY_SECONDS
        await asyncio.sleep(wait)
