"""Finds out whether a Pod serves, and why not. Pure."""

from collections.abc import Collection
from dataclasses import replace

from cluster.api.resources import NODES
from cluster.controller_manager.pods import condition, phase
from cluster.controller_manager.problems.hosts.nodes import is_down
from cluster.controller_manager.problems.hosts.planned import closed_nodes
from cluster.controller_manager.problems.observed import Observed
from cluster.controller_manager.problems.workloads.claims import claim_fault
from cluster.controller_manager.problems.workloads.containers import (
    BOOTING_SECONDS,
    PREPARING_SECONDS,
    container_fault,
    containers_of,
    is_looping,
)
from cluster.controller_manager.problems.workloads.faults import (
    Fault,
    changed_at,
    created_at,
    kubectl,
    ref_to,
    seconds_of,
)
from cluster.controller_manager.problems.workloads.references import first_missing, in_volumes
from cluster.controller_manager.problems.workloads.scheduling import node_down, scheduling_fault
from cluster.controller_manager.problems.workloads.sources import REPEATED_WITHIN, warnings_about
from cluster.machinery.objects import Object, is_being_deleted, is_ready
from cluster.problems import Ref

_STOPPING_SECONDS = 120.0
"""How long a Pod may outlast its grace period."""
_SANDBOX = ("SandboxFailed", "Node {node} cannot create the sandbox of a Pod.", 30.0)
_SETUP_FAILURES = {
    "FailedCreatePodSandBox": _SANDBOX,
    "NetworkNotReady": _SANDBOX,
    "FailedMount": ("MountFailed", "A volume cannot be mounted on node {node}.", 60.0),
    "FailedAttachVolume": ("AttachFailed", "A volume cannot be attached to node {node}.", 120.0),
    "FailedPrepareDynamicResources": ("Devices", "A device cannot be prepared on node {node}.", 60.0),
}
"""By the reason of the Event: the cause, the text, and the seconds for which retries are normal."""


def is_serving(pod: Object, silent: Collection[str], now: float) -> bool:
    if not is_ready(pod) or "deletionTimestamp" in pod["metadata"] or pod["spec"].get("nodeName") in silent:
        return False
    return not any(is_looping(each, now) for each in containers_of(pod))


def pod_fault(observed: Observed, pod: Object) -> Fault:
    """Return why a Pod does not serve. Its `since` is when it stopped, or when its present step of starting began."""
    name, is_leaving = pod["spec"].get("nodeName"), is_being_deleted(pod)
    unready_since = 0.0 if is_ready(pod) else changed_at(pod, "Ready") or created_at(pod)
    if phase(pod) == "Failed" and not is_leaving:
        return replace(eviction_fault(pod), since=unready_since)
    if not name:
        return _terminating(pod) if is_leaving else scheduling_fault(observed, pod)
    node = observed.get(NODES, name)
    if node is None or is_down(observed, name):
        return node_down(name, f"Its Pod is on node {name}, which is down.")
    fault = _terminating(pod) if is_leaving else _starting_fault(observed, pod, unready_since)
    if not fault.patience:
        return fault
    planned_work = ref_to("Node", node) if name in observed.shared(closed_nodes) else None
    return replace(fault, since=max(fault.since, changed_at(node, "Ready")), caused_by=fault.caused_by or planned_work)


def _terminating(pod: Object) -> Fault:
    about, deadline = ref_to("Pod", pod), seconds_of(pod["metadata"]["deletionTimestamp"])
    text, remedy = f"Pod {about.name} does not finish terminating.", "Check its finalizers and its Events."
    return Fault("Terminating", text, remedy, kubectl("describe", about), deadline, _STOPPING_SECONDS)


def _starting_fault(observed: Observed, pod: Object, unready_since: float) -> Fault:
    containers, describe = list(containers_of(pod)), kubectl("describe", ref_to("Pod", pod))
    if faults := [fault for each in containers if (fault := container_fault(observed, each, unready_since))]:
        return min(faults, key=lambda fault: fault.since + fault.patience)
    if (condition(pod, "Ready") or {}).get("reason") == "ReadinessGatesNotReady":
        text, remedy = "A readiness gate of the Pod is not true.", "Check the controller that sets it."
        return Fault("ReadinessGate", text, remedy, describe, unready_since, PREPARING_SECONDS)
    has_sandbox = (condition(pod, "PodReadyToStartContainers") or {}).get("status") == "True"
    if not has_sandbox and (fault := _setup_fault(observed, pod)):
        return replace(fault, since=max(unready_since, fault.since))
    text, remedy = "The Pod takes long to start.", "Its Events show whether it is pulling an image."
    has_images = containers and all(each.status.get("containerID") for each in containers)
    since = max([unready_since, *(each.last_run[1] for each in containers)])
    return Fault("Starting", text, remedy, describe, since, BOOTING_SECONDS if has_images else PREPARING_SECONDS)


def eviction_fault(pod: Object) -> Fault:
    """Return why a Pod that should keep running has failed."""
    about, node = ref_to("Pod", pod), pod["spec"].get("nodeName")
    if pod["status"].get("reason") == "Evicted":
        text = f"Node {node} has evicted the Pod for its use of memory or disk."
        remedy = "Its status names the resource. Correct its requests and limits, or free that resource on the node."
        return Fault("Evicted", text, remedy, kubectl("describe", about), caused_by=Ref("Node", name=node))
    text = f"Node {node} has ended or rejected the Pod."
    return Fault("PodFailed", text, "Its status says why. A failed Pod must be replaced.", kubectl("describe", about))


def _setup_fault(observed: Observed, pod: Object) -> Fault | None:
    if fault := first_missing(observed, pod, in_volumes(pod)) or claim_fault(observed, pod):
        return fault
    failures = warnings_about(observed, pod, _SETUP_FAILURES)
    if not failures or observed.now.timestamp() - failures[0].last > REPEATED_WITHIN:
        return None
    (cause, text, patience), node = _SETUP_FAILURES[failures[0].reason], pod["spec"]["nodeName"]
    return Fault(
        cause,
        text.format(node=node),
        "The Pod's Events have the error.",
        kubectl("describe", ref_to("Pod", pod)),
        min(each.first for each in failures),
        patience,
        caused_by=Ref("Node", name=node) if cause == "SandboxFailed" else None,
    )
