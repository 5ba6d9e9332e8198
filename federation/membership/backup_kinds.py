"""Installs and removes the kinds of backups in a member that Hanse did not create. Every function raises ApiError."""

import contextlib
import logging

from cluster.api.resources import LEASES, NAMESPACES, Resource
from cluster.client.rest import ApiClient
from cluster.data.applications.changes.session import end_if_abandoned
from cluster.data.applications.selection import list_all
from cluster.data.backups.isolation.namespace import delete_namespace
from cluster.data.distribution import is_upstream
from cluster.data.errors import BackupError
from cluster.data.kinds import DEFINITIONS, DRILL, DRILLS, RESTORES, SCHEDULES, SESSION, definitions, is_drill_namespace
from cluster.machinery.objects import Object, key_of, labels_of, name_of
from cluster.machinery.status_errors import ApiError, NotFound
from cluster.waiting import Wait
from federation.membership.backup_policy import policy_objects
from federation.membership.tokens import MEMBER_LABEL

log = logging.getLogger(__name__)

_SERVED_SECONDS, _POLL_SECONDS = 30.0, 0.2


def _objects() -> list[tuple[Resource, Object]]:
    """The policies come first, so that nothing can be written before they exist."""
    return [*policy_objects(), *((DEFINITIONS, definition) for definition in definitions())]


async def install_backup_kinds(member: ApiClient) -> None:
    """Create the CRDs and their admission policies, or update them to this release. Wait until the kinds are served."""
    for resource, obj in _objects():
        labeled = {**obj, "metadata": {**obj["metadata"], "labels": {MEMBER_LABEL: "federation"}}}
        try:
            await member.apply(resource, labeled, field_manager="hanse-federation")
        except NotFound:
            if resource == DEFINITIONS:
                raise
            log.info("%s does not serve %s, so only RBAC limits backups there", member.server, resource.plural)
    wait = Wait(_SERVED_SECONDS, _POLL_SECONDS)
    for kind in (SCHEDULES, RESTORES, DRILLS):
        while not await _is_served(member, kind):
            if not await wait.pause():
                raise ApiError(f"{kind.qualified} is not served after {_SERVED_SECONDS:g} s")


async def _is_served(member: ApiClient, kind: Resource) -> bool:
    try:
        await member.list(kind, limit=1, metadata_only=True)
    except NotFound:
        return False
    return True


async def install_if_missing(member: ApiClient) -> bool:
    """Return whether the member needed the kinds."""
    if is_missing := await is_upstream(member) and not await _is_served(member, SCHEDULES):
        await install_backup_kinds(member)
    return is_missing


async def remove_backup_kinds(member: ApiClient) -> list[str]:
    """Remove the kinds and what drills have created. Return messages for the member's administrator."""
    if not await is_upstream(member):
        return []
    messages = []
    if await _is_served(member, SCHEDULES):
        if schedules := ", ".join(str(key_of(schedule)) for schedule in await list_all(member, SCHEDULES)):
            messages.append(
                f"It takes no more backups, so its BackupSchedules were deleted: {schedules}. "
                "Its claims and the backups in the repositories remain."
            )
        messages += await _end_work(member)
    for resource, obj in reversed(_objects()):
        with contextlib.suppress(NotFound):
            if MEMBER_LABEL in labels_of(await member.get(resource, name_of(obj))):
                await member.delete(resource, name_of(obj))
    return messages


async def _end_work(member: ApiClient) -> list[str]:
    """No controller will start the workloads that an interrupted backup has stopped, or clean up after a drill."""
    messages = []
    for lease in await list_all(member, LEASES, "", SESSION):
        try:
            await end_if_abandoned(member, *key_of(lease))
        except BackupError as error:
            messages.append(f"An interrupted backup in namespace {key_of(lease).namespace} did not end: {error}")
    for namespace in filter(is_drill_namespace, await list_all(member, NAMESPACES, "", DRILL)):
        await delete_namespace(member, namespace)
    return messages
