"""Renews the member's heartbeat Lease every two seconds while its own API server is ready, or says why it does not."""

import asyncio
import logging
from collections.abc import Callable

from cluster.api import resources
from cluster.client.rest import ApiClient
from cluster.clock import utc_now
from cluster.machinery.status_errors import ApiError, Forbidden, NotFound, Unauthorized
from cluster.machinery.timestamps import format_micro_time
from federation.api.kinds import SYSTEM_NAMESPACE
from federation.membership.agents import EXCUSE, lease_name, lease_of
from federation.membership.health import AGENT_RESTARTING, LOCKED_OUT, PROBE_INTERVAL, Miss
from federation.membership.heartbeats import excuse_text
from federation.membership.probe import Prober

log = logging.getLogger(__name__)


async def send_heartbeats(federation: ApiClient, member: ApiClient, cluster: str, rejected: Callable[[], None]) -> None:
    """Send heartbeats until cancelled. Calls `rejected` when the federation rejects the credentials."""
    failing, is_slow = "", asyncio.Event()
    async with Prober() as prober:
        while True:
            began = asyncio.get_running_loop().time()
            miss = await prober.probe(member, is_slow.set, is_administrator=True)
            miss = None if is_slow.is_set() else miss
            is_slow.clear()
            why = miss.message if miss is not None else ""
            if miss is None or miss.reason in LOCKED_OUT:
                why = await update_lease(federation, cluster, miss, rejected) or why
            if why != failing:
                log.log(logging.WARNING if why else logging.INFO, "heartbeat: %s", why or "recovered")
                failing = why
            await asyncio.sleep(max(0.0, PROBE_INTERVAL - (asyncio.get_running_loop().time() - began)))


async def announce_restart(federation: ApiClient, member: ApiClient, cluster: str, pod: str) -> None:
    """Excuse the next heartbeats if the agent stops because its Pod is replaced, and a node can take the new one."""
    try:
        async with asyncio.timeout(2 * PROBE_INTERVAL):
            own = await member.get(resources.PODS, pod, namespace=SYSTEM_NAMESPACE)
            nodes = await member.list(resources.NODES, field_selector="spec.unschedulable=false", limit=1)
    except (ApiError, TimeoutError) as error:
        log.warning("cannot check whether the agent restarts: %s", str(error) or "no response")
        return
    if own["metadata"].get("deletionTimestamp") and nodes["items"]:
        excuse = Miss("its Pod is being replaced", AGENT_RESTARTING)
        if why := await update_lease(federation, cluster, excuse, lambda: None):
            log.warning("cannot announce the agent's restart: %s", why)


async def update_lease(federation: ApiClient, cluster: str, excuse: Miss | None, rejected: Callable[[], None]) -> str:
    """Renew the Lease, or only annotate it with the excuse. Return an error message, or an empty string."""
    now = format_micro_time(utc_now())
    lease = lease_of(cluster, now)
    annotations = {EXCUSE: excuse and excuse_text(excuse, now)}
    change = {"metadata": {"labels": lease["metadata"]["labels"], "annotations": annotations}}
    if excuse is None:
        change["spec"] = lease["spec"]
    try:
        async with asyncio.timeout(PROBE_INTERVAL):
            try:
                await federation.patch(resources.LEASES, lease_name(cluster), change, namespace=SYSTEM_NAMESPACE)
            except NotFound:
                if excuse is not None:
                    raise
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
