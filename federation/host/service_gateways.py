"""Enables, disables and lists the members' Service gateways for the command line."""

from collections.abc import Sequence
from dataclasses import dataclass

from cluster.api.printers.formats import condition
from cluster.machinery.objects import Object
from cluster.machinery.status_errors import ApiError
from federation.api.resources import CLUSTERS
from federation.errors import FederateError, UnreachableError, WrongInputError
from federation.host.control_plane import client
from federation.host.cordon import patch_spec
from federation.host.home import Home
from federation.membership import health
from federation.multicluster.gateway.installation import READY
from federation.multicluster.member import phase_of


@dataclass(frozen=True, slots=True)
class GatewayState:
    cluster: str
    enabled: bool
    ready: bool
    reason: str
    message: str


async def configure(home: Home, names: Sequence[str], settings: Object | None) -> None:
    """Merge `settings` into the gateways of these members. None disables them. Raises FederateError."""
    if unknown := sorted(set(names) - {state.cluster for state in await states(home)}):
        raise WrongInputError(
            "nothing was changed",
            why=f"the federation has no member named {' or '.join(unknown)}",
            next_step="List the members with `federate status`.",
        )
    for name in names:
        _, spec = await patch_spec(home, name, lambda _: {"serviceGateway": settings})
        if settings is not None and "serviceGateway" not in spec:
            raise FederateError(
                "nothing was changed",
                why="the federation runs a release without Service gateways",
                next_step="Run `federate upgrade`.",
            )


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
    if "serviceGateway" not in cluster["spec"]:
        return GatewayState(name, False, False, "Removing" if reported else "Disabled", "")
    if phase not in (health.READY, health.SUSPECT):
        return GatewayState(name, True, False, "Unknown", f"the member is {phase}")
    if reported is None:
        return GatewayState(name, True, False, "Pending", "waiting for the controller manager")
    return GatewayState(name, True, reported["status"] == "True", reported["reason"], reported["message"])
