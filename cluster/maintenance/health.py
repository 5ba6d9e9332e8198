"""Whether a cluster is well enough to do without a host. Pure."""

from collections.abc import Iterable, Iterator, Mapping

from cluster.machinery.objects import Object, annotations_of, is_ready, key_of, labels_of, name_of
from cluster.maintenance.decoding import decode, text_in
from cluster.maintenance.records import MAX_AGE, RELAYED, REPORT, Report
from cluster.pki import vouching

IGNORED = "hanse.io/maintenance-ignores-readiness"
"""Annotation of a workload or a disruption budget. With "true", a window does not wait for its Pods to be ready."""


def recent_reports(config_map: Object, nodes: Iterable[Object], now: float) -> dict[str, Report | None]:
    """Return each host's report, or None. Nodes that another tool has joined are not maintained, and are left out."""
    texts = decode(text_in(config_map, RELAYED), dict[str, str]) or {}
    texts |= {
        name_of(node): annotations_of(node).get(REPORT, "") for node in nodes if vouching.LABEL in labels_of(node)
    }
    reports = {name: decode(text, Report) for name, text in texts.items()}
    return {name: report if report and abs(now - report.time) <= MAX_AGE else None for name, report in reports.items()}


def host_faults(nodes: Iterable[Object], reports: Mapping[str, Report | None]) -> Iterator[str]:
    for node in nodes:
        report = reports.get(name_of(node))
        boot_id = ((node.get("status") or {}).get("nodeInfo") or {}).get("bootID")
        if not is_ready(node) or (report and boot_id and boot_id != report.boot_id):
            yield f"Node {name_of(node)} is not ready"
    for name, report in reports.items():
        if report is None:
            yield f"{name} has not reported, or its clock is wrong"
        elif report.fault:
            yield f"{name} reports that {report.fault}"
    if not any(report and report.is_control_plane for report in reports.values()):
        yield "no master has reported"


def application_faults(kind: str, objects: Iterable[Object]) -> Iterator[str]:
    """Describe those that lack ready Pods. Disruption budgets stand for the Pods that operators manage themselves."""
    for obj in objects:
        status = obj.get("status") or {}
        if kind == "PodDisruptionBudget":
            ready = status.get("currentHealthy", 0)
            wanted = min(status.get("desiredHealthy", 0), status.get("expectedPods", 0))
        elif kind == "DaemonSet":
            ready, wanted = status.get("numberReady", 0), status.get("desiredNumberScheduled", 0)
        else:
            ready, wanted = status.get("readyReplicas", 0), obj["spec"].get("replicas", 1)
        if ready < wanted and annotations_of(obj).get(IGNORED) != "true":
            yield f"{kind} {key_of(obj)} has {ready} of {wanted} Pods ready"
