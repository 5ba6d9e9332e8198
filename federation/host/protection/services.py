"""Says which Services connect a namespace with those that do not fail over with it."""

import asyncio
from collections.abc import Collection, Mapping

from cluster.client.rest import ApiClient
from cluster.machinery.objects import Object
from federation.failover.inventory.services import optional_services
from federation.failover.members.access import FAILURES, READ_TIMEOUT, describe_failure
from federation.failover.members.services import read_uses, unserved_uses


async def service_limits(
    member: ApiClient, standbys: Mapping[str, ApiClient], namespace: str, schedule: Object | None
) -> list[str]:
    """Return the limits of a plan. Raises ApiError."""
    uses, optional = await read_uses(member), optional_services(schedule or {"metadata": {}})
    own = [use for use in uses if use.user.namespace == namespace and use.service not in optional]
    limits = [f"{text}. The namespace is AtRisk until it does." for text in await unserved_uses(own, standbys)]
    users = (use for use in uses if use.service.namespace == namespace)
    return [*limits, *(f"{use}, and does not fail over with it." for use in users)]


async def removal_warnings(member: ApiClient, namespaces: Collection[str]) -> list[str]:
    """Name the users of these namespaces' Services. A member that does not answer prevents no removal."""
    try:
        async with asyncio.timeout(READ_TIMEOUT):
            uses = await read_uses(member)
    except FAILURES as error:
        return [f"cannot check which namespaces use its Services: {describe_failure(error)}."]
    users = (use for use in uses if use.service.namespace in namespaces and use.user.namespace not in namespaces)
    return [f"{use}, which will no longer fail over." for use in users]
