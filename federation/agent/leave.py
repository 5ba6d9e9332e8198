"""
Unregisters the member: removes the objects created by joining, then deletes the heartbeat Lease as confirmation.

Workloads are kept. Deleting the Namespace also removes the agent if it runs there.
"""

import logging

from cluster.api import resources
from cluster.api.resources import Resource
from cluster.client.rest import ApiClient
from cluster.machinery.status_errors import ApiError, NotFound
from federation.agent.credentials import SECRET
from federation.api.kinds import SYSTEM_NAMESPACE
from federation.membership.agent_manifest import AGENT, BOOTSTRAP
from federation.membership.agents import lease_name
from federation.membership.backup_kinds import remove_backup_kinds
from federation.membership.ownership.claim import give_up
from federation.membership.ownership.mark import federation_id
from federation.membership.remove_login import remove_login
from federation.membership.storage_classes import remove_unused_classes

log = logging.getLogger(__name__)


async def depart(federation: ApiClient, member: ApiClient, cluster: str) -> None:
    """Leave the federation. Raises ApiError, without notifying the federation, if the local cleanup fails."""
    if await give_up(member, await federation_id(federation)):
        await _clear(member)
    else:
        log.warning("another federation has taken the cluster over, so nothing is removed from it")
    try:
        await federation.delete(resources.LEASES, lease_name(cluster), namespace=SYSTEM_NAMESPACE)
    except NotFound:
        log.debug("the heartbeat Lease was already deleted")
    except ApiError as error:
        log.warning("cannot notify the federation that the cluster has left: %s", error)
    log.info("cluster %s has left the federation", cluster)


async def _clear(member: ApiClient) -> None:
    for line in await remove_backup_kinds(member) + await remove_unused_classes(member):
        log.info("%s", line)
    for name in (SECRET, BOOTSTRAP):
        await _delete(member, resources.SECRETS, name)
    for line in await remove_login(member, AGENT):
        log.warning("%s", line)


async def _delete(member: ApiClient, resource: Resource, name: str) -> None:
    try:
        await member.delete(resource, name, namespace=SYSTEM_NAMESPACE)
    except NotFound:
        log.debug("%s %s was already deleted", resource.kind, name)
