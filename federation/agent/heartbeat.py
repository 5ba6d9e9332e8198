"""Renews the member's heartbeat Lease every two seconds while its own API server is ready."""

import asyncio
import logging
from collections.abc import Callable

from cluster.api import resources
from cluster.client.rest import ApiClient
from cluster.clock import utc_now
from cluster.machinery.status_errors import ApiError, Forbidden, NotFound, Unauthorized
from cluster.machinery.timestamps import format_micro_time
from federation.api.kinds import SYSTEM_NAMESPACE
from federation.membership.agents import lease_name, lease_of
from federation.membership.health import PROBE_INTERVAL
from federation.membership.probe import Prober

log = logging.getLogger(__name__)


async def send_heartbeats(federation: ApiClient, member: ApiClient, cluster: str, rejected: Callable[[], None]) -> None:
    """Send heartbeats until cancelled. Calls `rejected` when the federation rejects the credentials."""
    failing, is_slow = "", asyncio.Event()
    async with Prober() as prober:
        while True:
            began = asyncio.get_running_loop().time()
            miss = await prober.probe(member, is_slow.set)
            why = miss.message if miss is not None and not is_slow.is_set() else ""
            is_slow.clear()
            why = why or await _renew_lease(federation, cluster, rejected)
            if why != failing:
                log.log(logging.WARNING if why else logging.INFO, "heartbeat: %s", why or "recovered")
                failing = why
            await asyncio.sleep(max(0.0, PROBE_INTERVAL - (asyncio.get_running_loop().time() - began)))


async def _renew_lease(federation: ApiClient, cluster: str, rejected: Callable[[], None]) -> str:
    """Renew the Lease. Return an error message, or an empty string on success."""
    lease = lease_of(cluster, format_micro_time(utc_now()))
    change = {"metadata": {"labels": lease["metadata"]["labels"]}, "spec": lease["spec"]}
    try:
        async with asyncio.timeout(PROBE_INTERVAL):
            try:
                await federation.patch(resources.LEASES, lease_name(cluster), change, namespace=SYSTEM_NAMESPACE)
            except NotFound:
                await federation.create(resources.LEASES, lease)
    except TimeoutError:
        federation.pass_over()  # a host at a lost site never responds
        return f"the federation did not respond within {PROBE_INTERVAL:g} s"
    except (Unauthorized, Forbidden) as error:
        rejected()
        return str(error)
    except ApiError as error:
        return str(error)
    return ""
