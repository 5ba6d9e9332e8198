"""Says why a workload stays with its data, and what a person can do. Pure."""

from collections.abc import Collection, Mapping

from cluster.machinery.objects import Object, name_of
from cluster.problems import Problem
from federation.placement.volumes.homes import CANNOT_MOVE, DIVIDED_DATA, UNREACHABLE
from federation.placement.workloads import group_kind

GONE = "it is no longer a member"
_MOVABLE = {("apps", "Deployment"), ("apps", "ReplicaSet"), ("apps", "StatefulSet"), ("batch", "CronJob")}
_MAX_NAMED = 5


def for_lost_data(template: Object, cluster: str, why: str, targets: Collection[str]) -> Problem:
    message = (
        f"it waits for its data in {cluster} ({why}), and does not start in {_names(targets)} on empty or older "
        f"claims. It continues when {cluster} is back. The command starts it without that data"
    )
    return Problem(UNREACHABLE, message, _leave_data(template))


def for_held_move(
    template: Object, cluster: str, why: str, targets: Collection[str], *, with_data: Collection[str] | None
) -> Problem:
    """`with_data` has the other workloads that use its claims, or None if a move cannot copy its data."""
    message = (
        f"it stays with its data in {cluster} ({why}), and does not start in {_names(targets)} on empty or older claims"
    )
    if with_data is None or group_kind(template) not in _MOVABLE:
        return Problem(CANNOT_MOVE, f"{message}. The command starts it without that data", _leave_data(template))
    command = f"federate migrate move {_objects(template, with_data)} --from {cluster} --to {min(targets)} --with-data"
    return Problem(CANNOT_MOVE, f"{message}. The command moves it with its data", command)


def for_divided_data(claims: Mapping[str, Collection[str]]) -> Problem:
    places = "; ".join(f"{claim} in {_names(clusters)}" for claim, clusters in sorted(claims.items()))
    message = (
        f"it is neither started nor updated, because no cluster has the data of all its claims ({places}). Move a "
        "workload with its data, or set placement.volumes in its policy"
    )
    return Problem(DIVIDED_DATA, message)


def title_of(kind: tuple[str, str], name: str) -> str:
    """Return an object as the commands name it."""
    group = kind[0] if "." in kind[0] else ""
    return f"{kind[1].lower()}{'.' * bool(group)}{group}/{name}"


def _leave_data(template: Object) -> str:
    return f"federate rebalance {_objects(template, ())} --leave-data"


def _objects(template: Object, others: Collection[str]) -> str:
    titles = (title_of(group_kind(template), name_of(template)), *sorted(others))
    return f"{' '.join(titles)} --namespace {template['metadata']['namespace']}"


def _names(clusters: Collection[str]) -> str:
    return ", ".join(sorted(clusters)[:_MAX_NAMED]) + ", …" * (len(clusters) > _MAX_NAMED)
