"""Which alerts need no message of their own, because the window reports the host that has caused them. Pure."""

from collections.abc import Mapping

from cluster.machinery.objects import Object, annotations_of, is_ready, name_of
from cluster.maintenance.decoding import decode
from cluster.maintenance.records import REPORT, Phase, Progress, Report

_NODE_JOBS = ("kubelet", "kube-proxy", "kube-dns", "node-exporter", "ingress", "log-shipper")
_MASTER_JOBS = ("apiserver", "kube-controller-manager", "kube-scheduler", "kube-state-metrics", "etcd")


def interrupted_host(progress: Progress) -> str:
    """Return the host that has stopped the window, or that will do so unless it becomes ready."""
    turn = progress.turn
    return turn.host if turn and turn.phase in (Phase.REBOOTING, Phase.VERIFYING) else progress.failed_host


def is_caused_by(node: Object, labels: Mapping[str, str]) -> bool:
    """Return whether the alert with these labels fires because the Node is down. Those of applications never count."""
    if is_ready(node):
        return False
    if labels["alertname"] == "KubeNodeNotReady":
        return labels.get("node") == name_of(node)
    report = decode(annotations_of(node).get(REPORT, ""), Report)
    jobs = _NODE_JOBS + _MASTER_JOBS if report and report.is_control_plane else _NODE_JOBS
    return labels["alertname"] == "TargetDown" and labels.get("job") in jobs
