"""Finds the Nodes that cannot run Pods. Each problem is about the Node, and explains those of its Pods. Pure."""

import datetime as dt
from collections.abc import Iterator

from cluster.api.resources import NODES, PODS
from cluster.controller_manager.nodes.node_lifecycle import readiness
from cluster.controller_manager.pods import condition, phase
from cluster.controller_manager.problems.hosts import planned
from cluster.controller_manager.problems.hosts.commands import REPAIRS, provision
from cluster.controller_manager.problems.hosts.reports import read_reports
from cluster.controller_manager.problems.hosts.silence import is_silent, silent_nodes
from cluster.controller_manager.problems.observed import WARNINGS, Check, Observed
from cluster.host_reports.records import DiskState, HostReport
from cluster.machinery.causes import Cause, cause_of
from cluster.machinery.objects import Object, annotations_of, name_of
from cluster.machinery.timestamps import format_time, parse_time
from cluster.maintenance.cordons import CORDONED_FOR
from cluster.maintenance.drain_rules import is_skipped
from cluster.net.node_prober import Answer
from cluster.problems import Problem, Ref, Severity
from cluster.shell_quoting import shell_command
from cluster.wording import printable

_SANDBOX_FAULTS = {
    "NetworkSetupFailed": "cannot set up their network",
    "SandboxImageMissing": "lacks the image of their sandboxes",
    "RuntimeError": "cannot create their sandboxes",
}
_NOT_READY = {
    "HostSilent": (
        "its host does not respond",
        "status",
        "Check the host's power and network. The command says how to start or replace it.",
    ),
    "KubeletStopped": ("its host responds, but the kubelet does not run", "cluster", REPAIRS),
    "KubeletNotReporting": (
        "the kubelet runs, but does not report to the API",
        "status",
        "Check that the host reaches the API servers and has the right time. See `journalctl -u kubelet` there.",
    ),
    "ShuttingDown": ("its host is shutting down", "status", "Start the host again if it does not reboot."),
    "ContainerRuntimeDown": ("containerd does not respond", "cluster", REPAIRS),
    "NetworkNotReady": ("its Pod network is not set up", "cluster", f"{REPAIRS} If you use another CNI, check that."),
    "KubeletNotReady": ("its kubelet says so", "status", "See `journalctl -u kubelet` on the host."),
}
"""For each cause: its description, the command of `provision`, and the remedy."""
_PRESSURES = {
    "MemoryPressure": ("memory", "Give its largest Pods memory limits, or add memory or nodes."),
    "DiskPressure": ("disk space", "Enlarge the disk, or remove files that are not in a claim."),
    "PIDPressure": ("process IDs", "Stop the Pod that starts too many processes."),
}
_STARTING = dt.timedelta(minutes=1)


def is_down(observed: Observed, name: str) -> bool:
    """Return whether the host has a Node with the problem KubeNodeNotReady."""
    node = observed.get(NODES, name)
    return node is not None and (readiness(node) != "True" or is_silent(observed, name))


def _find(observed: Observed) -> Iterator[Problem]:
    reports = observed.shared(read_reports).hosts
    for node in observed.all(NODES):
        name = name_of(node)
        report = reports.get(name, HostReport())
        if points := [point for point, state in report.disks.items() if state is DiskState.READ_ONLY]:
            yield _read_only(observed, name, points)
        if is_down(observed, name):
            yield _not_ready(observed, node, report)
        yield from _pressures(node)
    yield from _sandbox_failures(observed)


def _not_ready(observed: Observed, node: Object, report: HostReport) -> Problem:
    name, cause = name_of(node), _cause(observed, node, report)
    why, verb, remedy = _NOT_READY[cause]
    unheard = observed.shared(silent_nodes).get(name, 0.0)
    problem = Problem(
        "KubeNodeNotReady",
        f"Node {name} is not ready, because {why}.",
        provision(observed, verb),
        about=Ref("Node", name=name),
        cause=cause,
        remedy=remedy,
        since=format_time(observed.now - dt.timedelta(seconds=unheard)),
        grace=15,
        delay=60,
        can_explain=True,
    )
    if _is_joining(node) or _is_expected_down(observed, node):
        return planned.planned(observed, problem)
    # Commands restart services, but stop a host only after they have cordoned its Node.
    return problem if cause in ("HostSilent", "ShuttingDown") else planned.unless_changing(observed, problem)


def _cause(observed: Observed, node: Object, report: HostReport) -> str:
    if is_silent(observed, name_of(node)):
        answer = observed.signs.answers.get(name_of(node), Answer.NONE)
        return {Answer.REFUSED: "KubeletStopped", Answer.ACCEPTED: "KubeletNotReporting"}.get(answer, "HostSilent")
    reported = (cause_of(node) or Cause("")).reason
    if "containerd" in report.units and reported != "ShuttingDown":
        return "ContainerRuntimeDown"
    return reported if reported in _NOT_READY else "KubeletNotReady"


def _is_joining(node: Object) -> bool:
    """Return whether the Node has never been ready."""
    ready = condition(node, "Ready")
    if ready is None or ready.get("reason") == "NodeStatusNeverUpdated":
        return True
    if ready["status"] != "False" or not ready.get("lastTransitionTime"):
        return False
    return parse_time(ready["lastTransitionTime"]) - parse_time(node["metadata"]["creationTimestamp"]) < _STARTING


def _is_expected_down(observed: Observed, node: Object) -> bool:
    """A cordon alone does not announce a reboot, because the Node may still run applications."""
    name = name_of(node)
    if name not in observed.shared(planned.closed_nodes):
        return False
    if name == observed.shared(planned.maintained_host) or CORDONED_FOR in annotations_of(node):
        return True
    return planned.is_leaving(node) or not evictable_pods(observed, name)


def evictable_pods(observed: Observed, node: str) -> list[Object]:
    return [pod for pod in observed.all(PODS) if pod["spec"].get("nodeName") == node and not is_skipped(pod)]


def _read_only(observed: Observed, name: str, points: list[str]) -> Problem:
    return Problem(
        "NodeFilesystemReadOnly",
        printable(f"Node {name} cannot write to the disk at {', '.join(points)}."),
        provision(observed, "status"),
        severity=Severity.CRITICAL,
        about=Ref("Node", name=name),
        cause=DiskState.READ_ONLY.value,
        remedy="Look for the cause in `journalctl -k` on the host, repair the disk or its file system, and reboot.",
        delay=30,
    )


def _pressures(node: Object) -> Iterator[Problem]:
    name = name_of(node)
    for kind, (what, remedy) in _PRESSURES.items():
        if (condition(node, kind) or {}).get("status") == "True":
            yield Problem(
                "KubeNodePressure",
                f"Node {name} is short of {what}, so it evicts Pods and may refuse new ones.",
                shell_command("kubectl", "describe", "node", name),
                occurrence=kind,
                about=Ref("Node", name=name),
                cause=kind,
                remedy=remedy,
                delay=60,
                can_explain=True,
            )


def _sandbox_failures(observed: Observed) -> Iterator[Problem]:
    """Match the Events to Pods that still have no sandbox, because Events outlive their cause."""
    faults: dict[str, str] = {}
    for event in observed.all(WARNINGS):
        if event.get("reason") == "FailedCreatePodSandBox" and (found := cause_of(event)):
            involved = event.get("involvedObject") or {}
            pod = observed.get(PODS, involved.get("name") or "", event["metadata"]["namespace"])
            is_current = pod and pod["metadata"]["uid"] == involved.get("uid") and _lacks_sandbox(pod)
            if pod and is_current and found.reason in _SANDBOX_FAULTS:
                faults[pod["spec"]["nodeName"]] = found.reason
    for name, cause in faults.items():
        if observed.get(NODES, name) and not is_down(observed, name):
            problem = Problem(
                "NodeCannotStartPods",
                f"Node {name} is ready, but starts no new Pods, because it {_SANDBOX_FAULTS[cause]}.",
                "kubectl get events --all-namespaces --field-selector reason=FailedCreatePodSandBox",
                severity=Severity.CRITICAL,
                about=Ref("Node", name=name),
                cause=cause,
                remedy="The command shows containerd's error. If you cannot correct its cause on the host, run "
                f"`{provision(observed, 'cluster')}`, and then reboot the node.",
                grace=15,
                delay=120,
            )
            yield planned.unless_changing(observed, problem)


def _lacks_sandbox(pod: Object) -> bool:
    return bool(pod["spec"].get("nodeName")) and phase(pod) == "Pending" and not pod["status"].get("podIP")


CHECK = Check("nodes", (*planned.KINDS, PODS, WARNINGS), _find)
