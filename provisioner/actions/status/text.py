"""Format a ClusterStatus as lines of text. Pure."""

from cluster.wording import pluralize
from inventory.model import Role
from provisioner.actions.status.read import ClusterStatus, HostStatus
from provisioner.machines.base import MachineState
from provisioner.operations.prometheus_probe import Monitoring
from provisioner.state import CLUSTER

_COLUMNS = ("HOST", "ADDRESS", "ROLES", "MACHINE", "ETCD", "APISERVER", "NODE", "RELEASE", "CERTIFICATES")
_SHOWN_TARGETS = 5
_SHOWN_ALERTS = 10
_COMPONENTS = {
    "kubernetes": "Kubernetes",
    "etcd": "etcd",
    "containerd": "containerd",
    "runc": "runc",
    "cni_plugins": "CNI plugins",
    "nftables": "nftables",
    "haproxy": "HAProxy",
    "bird": "BIRD",
    "prometheus": "Prometheus",
    "python": "Python",
}
_SHORT_ROLES = {"control_plane": "master"}


def status_lines(status: ClusterStatus) -> list[str]:
    rows = [_COLUMNS, *(_row(host) for host in status.hosts)]
    widths = [max(len(row[i]) for row in rows) for i in range(len(_COLUMNS))]
    table = ["  ".join(cell.ljust(width) for cell, width in zip(row, widths, strict=True)).rstrip() for row in rows]
    remarks = [f"{host.name}: {remark}" for host in status.hosts for remark in _remarks(status, host)]
    verdict = "healthy" if status.healthy else "not healthy"
    members = ", ".join(status.etcd_members) or "no response"
    keeps = (
        f"etcd members: {members}" if any(host.etcd for host in status.hosts) else "Data is stored on its single host."
    )
    snapshots = [status.snapshots.said, *status.snapshots.warnings] if status.snapshots else []
    title = f"{status.kind.capitalize()} {status.name} ({status.provider}) is {verdict}. {keeps}"
    monitored = [_monitored(status.monitoring), *_alerts(status.monitoring)] if status.monitoring else []
    working = [f"Process {status.worked_on_by} is changing it right now."] if status.worked_on_by else []
    return [
        title,
        *table,
        *_components(status.hosts),
        *remarks,
        *monitored,
        *snapshots,
        *working,
        *(work.said for work in status.unfinished),
    ]


def _monitored(reported: Monitoring) -> str:
    if reported.fault:
        return f"Prometheus does not respond: {reported.fault}"
    if not reported.targets:
        return "Prometheus has just started and has not scraped its targets yet."
    if not reported.down:
        return f"All {reported.targets} Prometheus targets are up."
    more = f"; and {len(reported.down) - _SHOWN_TARGETS} more" if len(reported.down) > _SHOWN_TARGETS else ""
    shown = "; ".join(reported.down[:_SHOWN_TARGETS])
    return f"{len(reported.down)} of {reported.targets} Prometheus targets are down: {shown}{more}"


def _alerts(reported: Monitoring) -> list[str]:
    more = len(reported.alerts) - _SHOWN_ALERTS
    return [f"Alert {alert}" for alert in reported.alerts[:_SHOWN_ALERTS]] + (
        [f"{more} more alerts."] if more > 0 else []
    )


def _components(hosts: list[HostStatus]) -> list[str]:
    """Return one line for each set of component versions. Hosts are named only if they differ."""
    groups: dict[str, list[str]] = {}
    for host in hosts:
        if host.components:
            versions = (
                f"{title} {host.components[key]}" for key, title in _COMPONENTS.items() if key in host.components
            )
            groups.setdefault(", ".join(versions), []).append(host.name)
    if len(groups) == 1:
        return [f"Components: {versions}" for versions in groups]
    return [f"Components on {', '.join(names)}: {versions}" for versions, names in groups.items()]


def _row(host: HostStatus) -> tuple[str, ...]:
    days = host.certificates_days_left
    return (
        host.name,
        host.address,
        ",".join(_SHORT_ROLES.get(role, role) for role in host.roles),
        "unreachable" if host.reachable else host.machine,
        host.etcd or "-",
        "-" if not host.apiserver else "ready" if host.apiserver == "ready" else "not ready",
        "-" if not host.node else "Ready" if host.node == "Ready" else "NotReady",
        host.release or "-",
        pluralize(round(days), "day") if days is not None else "none",
    )


def _remarks(status: ClusterStatus, host: HostStatus) -> list[str]:
    """Describe the host's problems, when they started, and what to do."""
    since = f" (since {host.since})" if host.since else ""
    if host.reachable:
        return [f"{host.reachable}{since}. {_recovery_advice(status, host)}", *_certificates(status, host)]
    remarks = []
    if host.idle_units:
        remarks.append(f"not running{since}: {', '.join(host.idle_units)}. {_restart_advice(status)}")
    elif host.apiserver not in ("", "ready"):
        remarks.append(f"API server: {host.apiserver}. {_diagnosis_advice(status)}")
    if host.etcd == "unhealthy" and "etcd" not in host.idle_units:
        remarks.append(f"the etcd member is not healthy. See `{_command(status, 'etcd status')}` for details.")
    remarks += _certificates(status, host)
    if host.node not in ("", "Ready") and not host.idle_units:
        remarks.append(f"node{since}: {host.node}. {_diagnosis_advice(status)}")
    if host.sandboxes:
        remarks.append(f"cannot create Pod sandboxes: {host.sandboxes}. Check /etc/cni/net.d and /opt/cni/bin.")
    if host.stuck_controllers:
        remarks.append(
            f"stuck controllers: {', '.join(host.stuck_controllers)}. "
            "See `journalctl -u kube-controller-manager` on the host for the cause."
        )
    if host.takes_no_pods and not status.unfinished:
        remarks.append(f"the Node is cordoned. Run `kubectl uncordon {host.name}` to schedule Pods on it again.")
    return remarks


def _recovery_advice(status: ClusterStatus, host: HostStatus) -> str:
    """Return advice for recovering an unreachable host."""
    lost = ""
    if status.kind == CLUSTER:
        page = "replace_master" if Role.CONTROL_PLANE in host.roles else "replace_worker"
        lost = f"if it is permanently lost, see `provision runbook show {page}`."
    if host.machine == MachineState.STOPPED:
        boots = f"`{_command(status, 'machines start' if lost else 'start')} {host.name}` boots it"
        return f"{boots}; {lost}" if lost else f"{boots}."
    if host.machine == MachineState.ABSENT:
        return f"{_restart_advice(status)[:-1]}; {lost}" if lost else _restart_advice(status)
    return f"Check its power and network; {lost}" if lost else "Check its power and network."


def _restart_advice(status: ClusterStatus) -> str:
    if status.worked_on_by:
        return "Another run is in progress."
    if status.unfinished:
        return f"`{status.unfinished[0].command}` resumes the unfinished operation."
    return f"`{_reconcile_command(status)}` starts the stopped services."


def _diagnosis_advice(status: ClusterStatus) -> str:
    """Return advice on finding the cause when all services are running."""
    if status.unfinished:
        return "Finish the unfinished operation first."
    return (
        f"`provision diagnose {status.name}` collects troubleshooting data."
        if status.kind == CLUSTER
        else "Check its log for the cause."
    )


def _certificates(status: ClusterStatus, host: HostStatus) -> list[str]:
    renewing = f"`{_command(status, 'certs rotate')} --due` renews them."
    return [f"{'; '.join(host.not_renewed)}. {renewing}"] if host.not_renewed else []


def _command(status: ClusterStatus, verb: str) -> str:
    return f"provision {'' if status.kind == CLUSTER else 'federation '}{verb} {status.name}"


def _reconcile_command(status: ClusterStatus) -> str:
    return f"provision {'cluster' if status.kind == CLUSTER else 'federation init'} {status.name}"
