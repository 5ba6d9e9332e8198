"""Enables, disables and lists the members' Service gateways for the command line."""

from collections.abc import Sequence
from dataclasses import dataclass

from cluster.api.printers.formats import condition
from cluster.machinery.objects import Object
from cluster.machinery.status_errors import ApiError
from federation.api.resources import CLUSTERS
from federation.errors import UnreachableError, WrongInputError
from federation.host.control_plane import client
from federation.host.cordon import change_cluster
from federation.host.home import Home
from federation.membership import health
from federation.multicluster.gateway.installation import READY
from federation.multicluster.gateway.topology import has_gateway, why_no_gateway
from federation.multicluster.kinds import DISABLED, GATEWAY
from federation.multicluster.member import phase_of


@dataclass(frozen=True, slots=True)
class GatewayState:
    cluster: str
    enabled: bool
    ready: bool
    reason: str
    message: str


async def configure(home: Home, names: Sequence[str], settings: Object | None) -> None:
    """Merge `settings` into the gateways of these members. None keeps them off. Raises FederateError."""
    if unknown := sorted(set(names) - {state.cluster for state in await states(home)}):
        raise WrongInputError(
            "nothing was changed",
            why=f"the federation has no member named {' or '.join(unknown)}",
            next_step="List the members with `federate status`.",
        )
    annotations = {GATEWAY: DISABLED if settings is None else None}
    patch = {"metadata": {"annotations": annotations}, "spec": {"serviceGateway": settings}}
    for name in names:
        await change_cluster(home, name, lambda _: patch)


async def states(home: Home) -> list[GatewayState]:
    """Raises FederateError."""
    home.require()
    async with client(home) as federation:
        try:
            return [_state(cluster) for cluster in (await federation.list(CLUSTERS))["items"]]
        except ApiError as error:
            raise UnreachableError(
                "cannot list the members", why=str(error), next_step="Check `federate status`."
            ) from error


def _state(cluster: Object) -> GatewayState:
    name, phase = cluster["metadata"]["name"], phase_of(cluster)
    reported = condition(cluster.get("status") or {}, READY)
    if not has_gateway(cluster):
        message = why.message if (why := why_no_gateway(cluster)) else "it starts when an exported Service needs it"
        return GatewayState(name, False, False, "Removing" if reported else "Disabled", message)
    if phase not in (health.READY, health.SUSPECT):
        return GatewayState(name, True, False, "Unknown", f"the member is {phase}")
    if reported is None:
        return GatewayState(name, True, False, "Pending", "waiting for the controller manager")
    return GatewayState(name, True, reported["status"] == "True", reported["reason"], reported["message"])
