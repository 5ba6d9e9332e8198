"""Rejects a move to hosts that would lose a member, interrupt an operation on data or pause an application."""

from cluster.client.rest import ApiClient
from cluster.data.applications.selection import list_all
from cluster.machinery.objects import name_of
from federation.api.records.reasons import Reason
from federation.api.resources import DATA_OPERATIONS, PLACEMENTS
from federation.applications.state.reading import read_states
from federation.errors import WrongInputError
from federation.host.fleet import fleet
from federation.host.home import Home
from federation.host.member_kubeconfig import reachable_from_hosts
from federation.membership.agents import is_pull
from federation.membership.versions import upgrade_problem
from federation.placement.members import member_of

_NEEDS_FEDERATION = (Reason.FENCING_AT_RISK, Reason.CANNOT_FENCE)
"""The holds with which the nodes may be unable to renew a lease in the bucket."""


def rejected(home: Home, why: str, next_step: str) -> WrongInputError:
    return WrongInputError(f"federation {home.name} was not moved", why=why, next_step=next_step)


async def require_movable(home: Home) -> None:
    """Check the members and the applications. Raises FederateError or ApiError."""
    async with fleet(home) as found:
        await require_safe_outage(home, found.federation)
        for name, member in found.members.items():
            if not is_pull(found.clusters[name]):
                try:
                    await reachable_from_hosts(name, member.config)
                except WrongInputError as error:
                    why = f"the hosts could not reach {name}, because {error.why}"
                    raise rejected(home, why, f"Join {name} again with an address that they can reach.") from error
            elif member_of(found.clusters[name]).reachable and (old := upgrade_problem(found.clusters[name])):
                raise rejected(home, old.message, f"Run `{old.command}`, and then the same command again.")


async def require_safe_outage(home: Home, api: ApiClient) -> None:
    """Raise WrongInputError if the data depends on the federation now. An operation may have files on this machine."""
    for operation in await list_all(api, DATA_OPERATIONS):
        if "result" not in (operation.get("status") or {}):
            why = f"DataOperation {operation['metadata']['namespace']}/{name_of(operation)} has not finished"
            raise rejected(home, why, "Wait until it has, and run the same command again.")
    for key, state in (await read_states(api, await list_all(api, PLACEMENTS))).items():
        for hold in state.holds:
            if hold.reason in _NEEDS_FEDERATION:
                why = f"{key} could be paused while the federation is down: {hold.message}"
                raise rejected(home, why, "Correct that, and run the same command again.")
