"""What keeps workloads from leaving members that do not respond, and how an administrator releases them. Pure."""

from collections.abc import Iterable, Iterator, Sequence

from cluster.machinery.objects import Object, condition_of, name_of
from cluster.problems import Problem
from federation.membership.cluster_status import credential_problem, is_locked_out
from federation.membership.health import SUSPECT, UNREACHABLE, Health
from federation.membership.peer_probes import peer_votes
from federation.membership.remedies import SUSPEND
from federation.membership.turns import WINDOW

CONFIRMED_LOST = "federation.hanse.io/confirmed-lost"
"""Cluster annotation: the start of the outage that an administrator has confirmed. It says nothing about later ones."""


def _phase(cluster: Object) -> str:
    return str((cluster.get("status") or {}).get("phase") or "")


def is_isolated_from(cluster: Object) -> bool:
    return condition_of(cluster, "Isolated").get("status") == "True"


def outage_start(cluster: Object) -> str:
    """Return when the member became Unreachable, or an empty string if it is not."""
    return str(condition_of(cluster, "Ready").get("lastTransitionTime") or "") if _phase(cluster) == UNREACHABLE else ""


def confirmable_start(cluster: Object) -> str:
    """Return since when the member may be lost, or an empty string. In a lockout, a stranger may be answering."""
    if is_locked_out(cluster):
        return str(condition_of(cluster, "Ready").get("lastTransitionTime") or "")
    return outage_start(cluster)


def confirmed_start(cluster: Object) -> str:
    """Return the start of the member's outage if an administrator has confirmed it, or else an empty string."""
    start = confirmable_start(cluster)
    return start if (cluster["metadata"].get("annotations") or {}).get(CONFIRMED_LOST) == start else ""


def is_confirmed_lost(cluster: Object) -> bool:
    return bool(confirmed_start(cluster))


def failover_holds(clusters: Iterable[Object]) -> list[Problem]:
    """Return the holds that the Clusters show. Those of one application are in its Placement."""
    ordered = sorted(clusters, key=name_of)
    isolated = list(filter(is_isolated_from, ordered))
    known = {name_of(cluster): Health(_phase(cluster)) for cluster in ordered}
    holds: list[Problem] = []
    for cluster in ordered:
        name = name_of(cluster)
        if credential_problem(cluster) is not None:
            continue  # it may be healthy, so no command that gives it up is advised
        if _phase(cluster) == UNREACHABLE:
            holds += _holds_of_unreachable(cluster, isolated)
        elif _phase(cluster) == SUSPECT and (votes := peer_votes(name, ordered, known)).vouched:
            holds.append(
                Problem("ReachedByPeers", f"it does not respond, but is {votes}", _eviction(name), subject=name)
            )
    return holds


def _eviction(name: str) -> str:
    return f"federate taint {name} lost:NoExecute"


def _holds_of_unreachable(cluster: Object, isolated: Sequence[Object]) -> Iterator[Problem]:
    name = name_of(cluster)
    if isolated:  # it also holds the members that were lost earlier
        lost = [name_of(other) for other in isolated if _phase(other) == UNREACHABLE and not credential_problem(other)]
        command = f"federate confirm-lost {' '.join(lost)}" if lost else _eviction(name)
        yield Problem("Isolated", condition_of(isolated[0], "Isolated").get("message") or "", command, subject=name)
    for remedy in cluster["status"].get("remedies") or ():
        if remedy.get("failover") == SUSPEND and not remedy["name"].startswith(WINDOW):  # that one ends by itself
            message = f"ClusterRemedy {remedy['name']} suspends its failover"
            yield Problem("Suspended", message, f"kubectl delete clusterremedy {remedy['name']}", subject=name)
