"""Finds the Pods that fencing has paused, or does not let start. Pure."""

from collections.abc import Iterator

from cluster.api.problems.records import ref_of
from cluster.api.resources import CONFIG_MAPS, NODES, PODS
from cluster.api.storage.replicas import is_replicated
from cluster.controller_manager.problems.data.claims import KINDS, bound_claims, if_down
from cluster.controller_manager.problems.observed import Check, Observed
from cluster.data.leases import fences
from cluster.machinery.objects import Object, annotations_of, is_being_deleted, key_of
from cluster.problems import Problem, Severity
from cluster.wording import printable

_GRACE = 30.0
"""A new Pod gets its lease sooner."""
_CLAIM_REMEDY = "Let the node reach the API, or port 10250 of the node that has the replica."
_FEDERATION_REMEDY = (
    "Start the federation, or let the nodes reach the bucket. `federate status` shows whether another cluster has "
    "taken over. Only if the federation is gone and no other cluster runs the application, run "
    f"`kubectl -n {fences.NAMESPACE} delete configmap {fences.NAME}`."
)


def _find(observed: Observed) -> Iterator[Problem]:
    """Only the Pods of replicated claims and of a federation's fences need a lease."""
    federated = fences.fences_in(observed.get(CONFIG_MAPS, fences.NAME, fences.NAMESPACE)).values()
    replicated = {key_of(claim).namespace for claim, volume in observed.shared(bound_claims) if is_replicated(volume)}
    paused = "".join(annotations_of(node).get(fences.PAUSED, "") for node in observed.all(NODES))
    for namespace in sorted({fence.namespace for fence in federated} | replicated):
        for pod in observed.all(PODS, namespace):
            why = next(_refusals(pod), "")
            if not (why or pod["metadata"]["uid"] in paused) or is_being_deleted(pod):
                continue
            node = observed.get(NODES, pod["spec"].get("nodeName") or "")
            if node is not None and fences.is_paused_on(node, pod):
                # The node does not report which of two leases has ended, and a federation's needs a person.
                is_federated = any(fence.covers(pod) for fence in federated)
                yield _problem(observed, pod, node, "is paused: its node has lost the lease", is_federated)
            elif node is not None and why:
                is_federated = fences.NAME in why or namespace not in replicated
                yield _problem(observed, pod, node, f"is fenced: {why}", is_federated)


def _refusals(pod: Object) -> Iterator[str]:
    status = pod.get("status") or {}
    for container in (*(status.get("initContainerStatuses") or ()), *(status.get("containerStatuses") or ())):
        waiting = (container.get("state") or {}).get("waiting") or {}
        if waiting.get("reason") == "Fenced":
            yield waiting.get("message") or "its node has no lease"


def _problem(observed: Observed, pod: Object, node: Object, state: str, is_federated: bool) -> Problem:
    return Problem(
        "PodWaitsForLease",
        printable(f"Pod {key_of(pod)} {state.rstrip('.')}."),
        about=ref_of(pod),
        cause="FederationLease" if is_federated else "ClaimLease",
        caused_by=if_down(observed, node),
        severity=Severity.CRITICAL,
        grace=_GRACE,
        remedy=_FEDERATION_REMEDY if is_federated else _CLAIM_REMEDY,
    )


CHECK = Check("leases", (*KINDS, PODS, CONFIG_MAPS), _find)
