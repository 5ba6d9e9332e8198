"""
Unregisters a member: deletes its Cluster and Secret, and the objects that joining created in it.

Workloads keep running, because only the placement controller removes them: taint the Cluster first. With `force`, an
unreachable member is removed after five seconds.
"""

import asyncio
import logging
from collections.abc import Callable, Iterable

from cluster.api import resources
from cluster.client.rest import ApiClient, get_or_none
from cluster.machinery.objects import Object
from cluster.machinery.status_errors import ApiError, NotFound
from federation.api.kinds import SYSTEM_NAMESPACE
from federation.api.resources import CLUSTERS, PLACEMENTS
from federation.membership import bootstrap_tokens
from federation.membership.abilities import is_upstream_member
from federation.membership.agents import is_pull, lease_name
from federation.membership.backup_kinds import remove_backup_kinds
from federation.membership.cluster_status import is_locked_out
from federation.membership.health import LEAVING, READY, SUSPECT
from federation.membership.left_behind import left_behind
from federation.membership.member_clients import MemberClients, MemberError, secret_name
from federation.membership.member_dns import unconfigure
from federation.membership.ownership.claim import give_up
from federation.membership.ownership.mark import federation_id
from federation.membership.remove_login import remove_login
from federation.membership.storage_classes import remove_unused_classes
from federation.membership.tokens import ACCOUNT

log = logging.getLogger(__name__)

FORCED_SECONDS = 5.0
AGENT_SECONDS = 10.0
"""Timeouts for a forced leave, and for an agent, which first has to notice the Leaving phase."""
UPSTREAM_SECONDS = 60.0
"""The timeout for a reachable member of another distribution, whose backups have to end first."""
POLL_SECONDS = 0.2  # seconds between checks of the agent's heartbeat


class LeaveError(Exception):
    """The cluster is still a member. The message gives the reason and the next step."""


class HasDataError(LeaveError):
    """The member has the current data of an application."""


def why_data_stays(cluster: Object, placements: Iterable[Object], *, force: bool) -> str:
    """Return why the member must not leave. Only a member that is gone may leave its applications to a failover."""
    name, phase = cluster["metadata"]["name"], (cluster.get("status") or {}).get("phase")
    may_be_gone = phase not in (READY, SUSPECT) or is_locked_out(cluster)
    if force and may_be_gone:
        return ""
    for spec in (placement["spec"] for placement in placements):
        if (spec.get("data") or {}).get("cluster") == name:
            namespace, schedule = spec["template"]["namespace"], spec["template"]["name"]
            return (
                f"it has the current data of BackupSchedule {namespace}/{schedule}, and would keep running the "
                "application. Move it with `federate migrate move --with-data`, or remove failover.data from its policy"
                + (". With --force, a standby restores the last backup" if may_be_gone else "")
            )
    return ""


async def leave(
    federation: ApiClient,
    name: str,
    *,
    force: bool = False,
    called: str = "",
    keeps: Callable[[str], None] = lambda _: None,
) -> list[str]:
    """
    Unregister a member and return messages about cleanup that failed. Without `force`, such a failure raises.

    Args:
        called: the federation's name, used to remove its entries from the member's DNS.
        keeps: receives a message for everything that the member keeps by design.

    Raises LeaveError, or NotFound if there is no such member.
    """
    cluster = await federation.get(CLUSTERS, name)
    if why := why_data_stays(cluster, (await federation.list(PLACEMENTS)).get("items") or (), force=force):
        raise HasDataError(why)
    secret = await _secret(federation, cluster)
    left: list[str] = []
    is_reachable = (cluster.get("status") or {}).get("phase") == READY
    seconds = FORCED_SECONDS if force else AGENT_SECONDS
    seconds = UPSTREAM_SECONDS if is_reachable and is_upstream_member(cluster) else seconds
    clients = MemberClients(user_agent="hanse-federation-leave")
    try:
        if is_pull(cluster):
            async with asyncio.timeout(seconds):
                await _wait_for_agent(federation, name)
        else:
            async with asyncio.timeout(seconds if force else None):
                member = clients.member(cluster, secret).client
                # Stop propagation before cleaning up, or the federation would recreate the deleted objects.
                await _set_phase(federation, name, LEAVING)
                left += await _clean_up(federation, member, name, called, keeps)
    except (ApiError, MemberError, TimeoutError) as error:
        why = str(error).rstrip(".") or f"no response within {seconds:g} s"
        if not force:
            await _set_phase(federation, name, (cluster.get("status") or {}).get("phase"))
            raise LeaveError(
                f"cluster {name} did not leave: {why}. Use --force to unregister it without cleaning it up."
            ) from error
        left.append(f"the objects created by joining remain in cluster {name}: {why}")
    finally:
        await clients.close()
    await _delete_cluster(federation, cluster)
    return left


async def expel(federation: ApiClient, name: str) -> None:
    """Unregister a member without asking it anything. Its data fails over. Raises ApiError, such as NotFound."""
    cluster = await federation.get(CLUSTERS, name)
    await _set_phase(federation, name, LEAVING)
    await _delete_cluster(federation, cluster)


async def _clean_up(
    federation: ApiClient, member: ApiClient, name: str, called: str, keeps: Callable[[str], None]
) -> list[str]:
    """Remove what joining created in a push-mode member, and return messages about what remains. Raises ApiError."""
    if not await give_up(member, await federation_id(federation)):
        return [f"nothing was changed in cluster {name}, because another federation has taken it over"]
    if called:
        await unconfigure(member, called)
    kept = await remove_backup_kinds(member) + await remove_unused_classes(member)
    kept = await left_behind(member) + kept
    left = await remove_login(member, ACCOUNT)
    for message in kept:
        keeps(message)
    return left


async def _set_phase(federation: ApiClient, name: str, phase: str | None) -> None:
    await federation.patch(CLUSTERS, name, {"status": {"phase": phase}}, subresource="status")


async def _wait_for_agent(federation: ApiClient, name: str) -> None:
    """Wait for the agent to clean up and delete its heartbeat. An agent that never connected is skipped."""

    async def has_heartbeat() -> bool:
        return await get_or_none(federation, resources.LEASES, lease_name(name), SYSTEM_NAMESPACE) is not None

    if await has_heartbeat():
        await _set_phase(federation, name, LEAVING)
        while await has_heartbeat():  # noqa: ASYNC110 - polls the state of another cluster
            await asyncio.sleep(POLL_SECONDS)


async def _secret(federation: ApiClient, cluster: Object) -> Object | None:
    if not secret_name(cluster):
        return None
    return await get_or_none(federation, resources.SECRETS, secret_name(cluster), SYSTEM_NAMESPACE)


async def _delete_cluster(federation: ApiClient, cluster: Object) -> None:
    try:
        await federation.delete(CLUSTERS, cluster["metadata"]["name"])
    except NotFound:
        log.info("Cluster %s was already deleted", cluster["metadata"]["name"])
    if secret_name(cluster):
        try:
            await federation.delete(resources.SECRETS, secret_name(cluster), namespace=SYSTEM_NAMESPACE)
        except NotFound:
            log.info("Secret %s was already deleted", secret_name(cluster))
    if is_pull(cluster):
        await _delete_agent_objects(federation, cluster["metadata"]["name"])


async def _delete_agent_objects(federation: ApiClient, name: str) -> None:
    """Delete the agent's heartbeat and bootstrap tokens. Its other credentials are useless without the Cluster."""
    tokens = await federation.list(
        resources.SECRETS, namespace=bootstrap_tokens.NAMESPACE, label_selector=bootstrap_tokens.LABEL
    )
    own = [secret for secret in tokens.get("items") or () if bootstrap_tokens.token_cluster(secret)[0] == name]
    gone = [(resources.LEASES, SYSTEM_NAMESPACE, lease_name(name))]
    gone += [(resources.SECRETS, bootstrap_tokens.NAMESPACE, secret["metadata"]["name"]) for secret in own]
    for resource, namespace, wanted in gone:
        try:
            await federation.delete(resource, wanted, namespace=namespace)
        except NotFound:
            log.debug("%s %s was already deleted", resource.kind, wanted)
