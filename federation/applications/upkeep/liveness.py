"""Renews the Lease that shows that this controller manager checks the applications with data."""

import asyncio
import logging

from cluster.api.resources import LEASES
from cluster.client.rest import ApiClient
from cluster.clock import utc_now
from cluster.machinery.status_errors import ApiError
from federation.applications.state.data import ApplicationData
from federation.applications.status.liveness import LEASE_NAME, RENEWAL_SECONDS, renewed_lease

log = logging.getLogger(__name__)


async def renew_liveness_lease(client: ApiClient, data: ApplicationData) -> None:
    """Run until cancelled. The first renewal waits too, so that the checks can replace what a predecessor stored."""
    while True:
        await asyncio.sleep(RENEWAL_SECONDS)
        if not data.schedules():
            continue
        try:
            await client.apply(LEASES, renewed_lease(utc_now()), field_manager=LEASE_NAME)
        except ApiError as error:
            log.warning("cannot renew Lease %s, will retry: %s", LEASE_NAME, error)
