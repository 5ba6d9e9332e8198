"""Cordons and taints member clusters for the command line, and confirms their loss."""

from collections.abc import Callable, Sequence

from cluster.client.rest import ApiClient
from cluster.clock import utc_now
from cluster.machinery.objects import Object, name_of
from cluster.machinery.status_errors import ApiError, Conflict, Invalid, NotFound
from cluster.machinery.timestamps import format_time
from federation.api.resources import CLUSTERS
from federation.errors import FederateError, UnreachableError, WrongInputError
from federation.host.control_plane import client
from federation.host.home import Home
from federation.membership.isolation.holds import CONFIRMED_LOST, confirmable_start
from federation.membership.taints import Change, apply_taint_changes, as_text, read_change

TRIES = 5


async def cordon(home: Home, name: str, *, wanted: bool) -> bool:
    """Cordon or uncordon a cluster and return whether that changed it. Raises FederateError."""

    def change(spec: Object) -> Object:
        return {} if bool(spec.get("unschedulable")) == wanted else {"unschedulable": wanted or None}

    before, after = await patch_spec(home, name, change)
    return bool(before.get("unschedulable")) != bool(after.get("unschedulable"))


def read_changes(texts: Sequence[str]) -> list[Change]:
    """Parse taint arguments. Raises WrongInputError."""
    try:
        return [read_change(text) for text in texts]
    except ValueError as error:
        raise WrongInputError(
            "invalid taint",
            why=str(error),
            next_step="Use the form maintenance=tonight:NoExecute, or maintenance- to remove a taint.",
        ) from error


async def taint(home: Home, name: str, changes: Sequence[Change]) -> list[str]:
    """Apply the changes and return the cluster's resulting taints as strings. Raises FederateError."""

    def change(spec: Object) -> Object:
        before = spec.get("taints") or []
        missing = [
            requested
            for requested in changes
            if requested.away and apply_taint_changes(before, [requested], "") == before
        ]
        if missing:
            keys = ", ".join(sorted({requested.key for requested in missing}))
            raise WrongInputError(
                f"cluster {name} has no such taint",
                why=f"no taint has the key {keys}",
                next_step="List the taints with `federate status --json`.",
            )
        return {"taints": apply_taint_changes(before, changes, format_time(utc_now()))}

    _, after = await patch_spec(home, name, change)
    return [as_text(entry) for entry in after.get("taints") or ()]


async def confirm_lost(home: Home, names: Sequence[str]) -> None:
    """Confirm the current outage of each cluster, or of none if one responds. Raises FederateError."""

    def confirmation(cluster: Object) -> Object:
        if start := confirmable_start(cluster):
            return {"metadata": {"annotations": {CONFIRMED_LOST: start}}}
        raise WrongInputError(
            f"cluster {name_of(cluster)} is not lost",
            why=f"it is {(cluster.get('status') or {}).get('phase') or 'Pending'}, not Unreachable",
            next_step="To move workloads out of a cluster that responds, use `federate taint`.",
        )

    def check(cluster: Object) -> Object:
        confirmation(cluster)
        return {}

    for change in (check, confirmation):
        for name in names:
            await change_cluster(home, name, change)


async def patch_spec(home: Home, name: str, change: Callable[[Object], Object]) -> tuple[Object, Object]:
    """Patch the Cluster's spec, and return it before and after."""

    def change_spec(cluster: Object) -> Object:
        patch = change(cluster["spec"])
        return {"spec": patch} if patch else {}

    before, after = await change_cluster(home, name, change_spec)
    return before["spec"], after["spec"]


async def change_cluster(home: Home, name: str, change: Callable[[Object], Object]) -> tuple[Object, Object]:
    """Apply the merge patch that `change` returns, retrying on conflict. Return the Cluster before and after."""
    home.require()
    async with client(home) as federation:
        try:
            return await _patch_cluster(federation, name, change)
        except NotFound as error:
            raise WrongInputError(
                f"cluster {name} not found",
                why="it is not a member of this federation",
                next_step="List the members with `federate status`.",
            ) from error
        except Invalid as error:
            raise WrongInputError(
                f"cluster {name} was not changed", why=error.message, next_step="Correct the value."
            ) from error
        except Conflict as error:
            raise FederateError(
                f"cluster {name} was not changed", why="another client keeps modifying it", next_step="Try again."
            ) from error
        except ApiError as error:
            raise UnreachableError(
                f"cluster {name} was not changed", why=str(error), next_step="Check `federate status`."
            ) from error


async def _patch_cluster(federation: ApiClient, name: str, change: Callable[[Object], Object]) -> tuple[Object, Object]:
    for left in reversed(range(TRIES)):
        cluster = await federation.get(CLUSTERS, name)
        patch = change(cluster)
        if not patch:
            return cluster, cluster
        metadata = {**patch.get("metadata", {}), "resourceVersion": cluster["metadata"]["resourceVersion"]}
        try:
            return cluster, await federation.patch(CLUSTERS, name, {**patch, "metadata": metadata}, patch_type="merge")
        except Conflict:
            if not left:
                raise
    raise AssertionError("the last try returns or raises")
