"""Whether a cluster is well enough to do without a host. Pure."""

from collections.abc import Iterable, Iterator, Mapping
from typing import NamedTuple

from cluster.data.kinds import is_drill_namespace
from cluster.machinery.objects import Object, annotations_of, is_ready, key_of, labels_of, name_of
from cluster.maintenance.decoding import decode, text_in
from cluster.maintenance.records import MAX_AGE, RELAYED, REPORT, Report
from cluster.pki import vouching

IGNORED = "hanse.io/maintenance-ignores-readiness"
"""Annotation of a workload, a disruption budget, a replicated claim or a Namespace. With "true", no update waits."""

READY_SECONDS = 600.0
"""How long hosts and applications may take to become ready after a change."""
STABLE_SECONDS = 30.0
"""How long they must then stay ready. Right after a reboot, the API still has the status from before it."""
REBOOT_SECONDS = 600.0
"""How long a host may take to return. Servers test their memory for minutes."""


class Fault(NamedTuple):
    subject: str
    state: str
    missing: int = 1
    """How many of its Pods are not ready."""

    def __str__(self) -> str:
        return f"{self.subject} {self.state}"


def recent_reports(config_map: Object, nodes: Iterable[Object], now: float) -> dict[str, Report | None]:
    """Return each host's report, or None. Nodes that another tool has joined are not maintained, and are left out."""
    texts = decode(text_in(config_map, RELAYED), dict[str, str]) or {}
    texts |= {
        name_of(node): annotations_of(node).get(REPORT, "") for node in nodes if vouching.LABEL in labels_of(node)
    }
    reports = {name: decode(text, Report) for name, text in texts.items()}
    return {name: report if report and abs(now - report.time) <= MAX_AGE else None for name, report in reports.items()}


def node_faults(nodes: Iterable[Object], boot_ids: Mapping[str, str]) -> Iterator[Fault]:
    """A Node whose status is from another boot than its host's current one, if that is known, is not ready either."""
    for node in nodes:
        boot_id = ((node.get("status") or {}).get("nodeInfo") or {}).get("bootID")
        if not is_ready(node) or (boot_id and boot_ids.get(name_of(node), boot_id) != boot_id):
            yield Fault(f"Node {name_of(node)}", "is not ready")


def host_faults(nodes: Iterable[Object], reports: Mapping[str, Report | None]) -> Iterator[str]:
    yield from map(str, node_faults(nodes, {name: report.boot_id for name, report in reports.items() if report}))
    for name, report in reports.items():
        if report is None:
            yield f"{name} has not reported, or its clock is wrong"
        elif report.fault:
            yield f"{name} reports that {report.fault}"
    if not any(report and report.is_control_plane for report in reports.values()):
        yield "no master has reported"


def application_faults(kind: str, objects: Iterable[Object], namespaces: Iterable[Object]) -> Iterator[Fault]:
    """
    Yield those that lack ready Pods. Disruption budgets stand for the Pods that operators manage themselves.

    The copies in a drill's namespace serve no one, and a drill that fails must not stop the updates.
    """
    ignored = {name_of(namespace) for namespace in namespaces if is_ignored(namespace) or is_drill_namespace(namespace)}
    for obj in objects:
        status = obj.get("status") or {}
        if kind == "PodDisruptionBudget":
            ready = status.get("currentHealthy", 0)
            wanted = min(status.get("desiredHealthy", 0), status.get("expectedPods", 0))
        elif kind == "DaemonSet":
            ready, wanted = status.get("numberReady", 0), status.get("desiredNumberScheduled", 0)
        else:
            ready, wanted = status.get("readyReplicas", 0), obj["spec"].get("replicas", 1)
        if ready < wanted and not is_ignored(obj) and key_of(obj).namespace not in ignored:
            yield Fault(f"{kind} {key_of(obj)}", f"has {ready} of {wanted} Pods ready", wanted - ready)


def is_ignored(obj: Object) -> bool:
    return annotations_of(obj).get(IGNORED) == "true"
