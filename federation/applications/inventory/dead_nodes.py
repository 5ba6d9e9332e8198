"""Decides which nodes that are not ready take an application down, and which ones it runs without. Pure."""

from collections.abc import Collection, Sequence
from typing import NamedTuple

from cluster.data.applications.contents import is_lost
from cluster.data.applications.inventory import Inventory, Workload
from cluster.data.applications.workloads import mounted_claims
from cluster.machinery.labels import selector_of
from cluster.machinery.objects import Object, is_ready, labels_of
from federation.api.records.state import DeadNode
from federation.placement.volumes.patterns import ALL_REPLICAS, Declared, matches


class NodeLosses(NamedTuple):
    dead: tuple[DeadNode, ...] = ()
    """The application is down because of these. One without claims may yet be replaced within the cluster."""
    missing: tuple[DeadNode, ...] = ()
    """These have claims too, but each of their workloads has enough replicas on other nodes."""


def node_losses(inventory: Inventory, serving: Sequence[Workload], declared: Declared) -> NodeLosses:
    """
    Sort the nodes that are not ready by what their loss means for the `serving` workloads.

    Only the replicas that a node has taken count against it. The others may be unready for a moment because of the
    loss, for example while they elect a leader, and a failover would not help them.
    """
    claims_by_node = {node: _stranded_claims(node, inventory, serving, declared) for node in inventory.dead_nodes}
    stranded = {name for claims in claims_by_node.values() for name in claims}

    def is_living(pod: Object) -> bool:
        is_stuck = pod["spec"].get("nodeName") in inventory.dead_nodes or not stranded.isdisjoint(_claims_of([pod]))
        return not (is_stuck or pod["metadata"].get("deletionTimestamp"))

    def has_enough(workload: Workload, counted: Sequence[Object]) -> bool:
        lost = {frozenset(claims) for pod in workload.pods if (claims := stranded & _claims_of([pod]))}
        if not lost:
            return bool(counted) or declared.replicas_needed(str(workload.owner)) == 0
        total = len(lost) + sum(map(is_living, workload.pods))
        return _has_enough(workload, counted, total, inventory, declared)

    dead, missing, is_serving = [], [], bool(serving) or declared.has_serving_peer
    for node, claims in sorted(claims_by_node.items()):
        affected = [each for each in serving if _is_affected(each, node, claims)]
        broken, down, decisive = set[str](), set[str](), set[str]()
        for workload in affected:
            living = list(filter(is_living, workload.pods))
            if claims & _claims_of(workload.pods) and not has_enough(workload, living):
                broken.add(str(workload.owner))
                decisive |= claims & _claims_of(workload.pods)
            elif not has_enough(workload, list(filter(is_ready, living))):
                down.add(str(workload.owner))
        unused = claims - _claims_of([pod for each in affected for pod in each.pods])
        # A claim that only Jobs or Pods without an owner use takes down nothing that serves.
        decisive |= {name for name in unused if matches(name, declared.served) or not is_serving}
        if decisive:
            # Once these have left the node, the application runs without the others, such as a quorum member's.
            has_replicas = all(inventory.claims[name].outlasts(node) for name in decisive)
            workloads = tuple(sorted(broken | down))
            dead.append(DeadNode(node, claims=tuple(sorted(claims)), workloads=workloads, has_replicas=has_replicas))
            continue
        if claims:
            missing.append(DeadNode(node, claims=tuple(sorted(claims))))
        if down:
            dead.append(DeadNode(node, workloads=tuple(sorted(down))))
    return NodeLosses(tuple(dead), tuple(missing))


def _claims_of(pods: Collection[Object]) -> set[str]:
    return {name for pod in pods for name in mounted_claims(pod).values()}


def _is_affected(workload: Workload, node: str, claims: set[str]) -> bool:
    return any(pod["spec"].get("nodeName") == node for pod in workload.pods) or bool(claims & _claims_of(workload.pods))


def _stranded_claims(node: str, inventory: Inventory, serving: Sequence[Workload], declared: Declared) -> set[str]:
    """Return the claims whose volume is on the node, or that a Pod on it keeps from being used anywhere else."""
    pods = [pod for workload in serving for pod in workload.pods]
    attached = _claims_of([pod for pod in pods if pod["spec"].get("nodeName") == node])
    attached -= _claims_of([pod for pod in pods if is_ready(pod) and pod["spec"].get("nodeName") != node])
    exists = inventory.dead_nodes[node]
    return {
        name
        for name, claim in inventory.claims.items()
        if name in attached or (claim.node == node and (exists or not is_lost(claim.manifest)))
        if declared.needs(name) or name in declared.standalone or (claim.pods and declared.may_be_operated(name))
    }


def _has_enough(
    workload: Workload, counted: Sequence[Object], total: int, inventory: Inventory, declared: Declared
) -> bool:
    """
    Return whether these Pods, out of `total` replicas, are a majority or keep the workload's disruption budgets.

    Either is enough, because a budget that allows no disruption is meant to stop drains, and says nothing about quorum.
    """
    if (needed := declared.replicas_needed(str(workload.owner))) is not None:
        return len(counted) >= (total if needed == ALL_REPLICAS else needed)
    others = [pod for each in inventory.workloads if each.id != workload.id for pod in each.pods if is_ready(pod)]
    verdicts = []
    for budget in inventory.budgets:
        desired, selector = (budget.get("status") or {}).get("desiredHealthy"), budget["spec"].get("selector")
        if desired is not None and selector is not None:
            selects = selector_of(selector).matches
            if any(selects(labels_of(pod)) for pod in workload.pods):
                verdicts.append(sum(selects(labels_of(pod)) for pod in (*counted, *others)) >= desired)
    return 2 * len(counted) > total or (bool(counted) and bool(verdicts) and all(verdicts))
