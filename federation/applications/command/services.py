"""Says which Services connect a namespace with those that do not fail over with it."""

import asyncio
from collections.abc import Callable, Mapping

from cluster.client.rest import ApiClient
from cluster.machinery.objects import Object
from federation.applications.command.options import Options
from federation.applications.inventory.services import ServiceUse, optional_services
from federation.applications.members.access import FAILURES, READ_TIMEOUT, describe_failure
from federation.applications.members.services import read_uses, unserved_uses


async def service_limits(
    member: ApiClient, standbys: Mapping[str, ApiClient], options: Options, schedule: Object | None
) -> list[str]:
    """Return the limits of a plan. Raises ApiError."""
    namespace, optional = options.namespace, optional_services(schedule or {"metadata": {}})
    uses = [
        use for use in await read_uses(member) if not {use.user.namespace, use.service.namespace} <= {*options.group}
    ]
    own = [use for use in uses if use.user.namespace == namespace and use.service not in optional]
    limits = [
        f"{text}. The namespace stays AtRisk unless you run `federate protect {namespace} {service.namespace}`."
        for service, text in (await unserved_uses(own, standbys)).items()
    ]
    users = (use for use in uses if use.service.namespace == namespace)
    return [*limits, *(f"{use}, and does not fail over with it." for use in users)]


async def separation_warnings(member: ApiClient, namespace: str, consequence: Callable[[ServiceUse], str]) -> list[str]:
    """Describe each use that has a `consequence`. A member that does not answer prevents no change."""
    try:
        async with asyncio.timeout(READ_TIMEOUT):
            uses = await read_uses(member)
    except FAILURES as error:
        return [f"cannot check which Services connect {namespace} with other namespaces: {describe_failure(error)}."]
    return [f"{use}, {consequence(use)}." for use in uses if consequence(use)]
