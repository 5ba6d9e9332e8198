"""Clients for the member clusters, used by operator commands on this host with the federation's credentials."""

import contextlib
from collections.abc import AsyncIterator, Collection

from cluster.api import resources
from cluster.client.rest import ApiClient, get_or_none
from cluster.machinery.objects import Object
from cluster.machinery.status_errors import ApiError
from federation.api.kinds import SYSTEM_NAMESPACE
from federation.api.resources import CLUSTERS
from federation.errors import UnreachableError
from federation.host.control_plane import client
from federation.host.home import Home
from federation.host.services import url
from federation.membership.fleet import Fleet, member_not_found_error
from federation.membership.member_clients import MemberClients, MemberError, secret_name

USER_AGENT = "federate"


@contextlib.asynccontextmanager
async def fleet(home: Home, only: Collection[str] = ()) -> AsyncIterator[Fleet]:
    """Open clients for all members, or for those in `only`. Raises FederateError."""
    description = home.require()
    async with contextlib.AsyncExitStack() as stack:
        federation = await stack.enter_async_context(client(home))
        clients = MemberClients(USER_AGENT, federation.config)
        stack.push_async_callback(clients.close)
        try:
            listed = (await federation.list(CLUSTERS)).get("items") or ()
            clusters = {cluster["metadata"]["name"]: cluster for cluster in listed}
            for name in only:
                if name not in clusters:
                    raise member_not_found_error(name)
            members, errors = {}, {}
            for name in sorted(only or clusters):
                try:
                    members[name] = clients.member(clusters[name], await _secret(federation, clusters[name]))
                except MemberError as error:
                    errors[name] = str(error)
        except (ApiError, TimeoutError) as error:
            raise UnreachableError(
                f"federation {home.name} is unreachable at {url(description)}",
                why=str(error) or "the request timed out",
                next_step=f"Run `federate init {home.name}` to restart failed services.",
            ) from error
        yield Fleet(federation, clusters, members, errors)


async def _secret(federation: ApiClient, cluster: Object) -> Object | None:
    name = secret_name(cluster)
    if not name:
        return None
    return await get_or_none(federation, resources.SECRETS, name, SYSTEM_NAMESPACE)
