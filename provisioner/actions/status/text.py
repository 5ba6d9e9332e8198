"""Format a ClusterStatus and its advice as lines of text or as JSON. Pure."""

from collections.abc import Iterable, Iterator
from dataclasses import asdict

from cluster.wording import format_columns, pluralize
from provisioner.actions.status.advice import Advice, advise, take_over, unacknowledged, volume_warnings
from provisioner.actions.status.model import NO_API, UNKNOWN, ClusterStatus, HostStatus, Remedy, UnsupportedComponent
from provisioner.actions.status.packages import package_findings, package_lines
from provisioner.actions.status.replicas import claim_lines
from provisioner.bundle.builds import CONTAINERD_VERSION, MIRROR_VARIABLE
from provisioner.operations.prometheus_probe import Monitoring

_COLUMNS = ("HOST", "ADDRESS", "ROLES", "MACHINE", "ETCD", "APISERVER", "NODE", "RELEASE", "CERTIFICATES")
_SHOWN_TARGETS = 5
_SHOWN_ALERTS = 10
_COMPONENTS = {
    "hanse_version": "Hanse",
    "kubernetes": "Kubernetes",
    "kubelet": "kubelet",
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


def status_json(status: ClusterStatus) -> dict[str, object]:
    advice, way_out = [asdict(advice) for advice in advise(status)], take_over(status)
    return {**asdict(status), "advice": advice, "take_over": way_out and asdict(way_out)}


def status_lines(status: ClusterStatus) -> list[str]:
    table = format_columns([_COLUMNS, *(_row(host) for host in status.hosts)])
    remarks = [f"{host.name}: {remark}" for host in status.hosts for remark in _remarks(status, host)]
    failed_checks = {result.check for result in status.failed_checks} - status.acknowledged.keys()
    failing_next = failed_checks or status.autoscaler_problem or unacknowledged(status, left_behind(status))
    failing_next = failing_next or volume_warnings(status)
    verdict = "not healthy" if not status.healthy else "healthy, but needs attention" if failing_next else "healthy"
    members = ", ".join(status.etcd_members) or UNKNOWN
    keeps = (
        f"etcd members: {members}" if any(host.etcd for host in status.hosts) else "Data is stored on its single host."
    )
    snapshots = [status.snapshots.said, *status.snapshots.warnings] if status.snapshots else []
    title = f"{status.kind.capitalize()} {status.name} ({status.provider}) is {verdict}. {keeps}"
    monitored = [_monitored(status.monitoring), *_alerts(status.monitoring)] if status.monitoring else []
    advice = advice_lines(
        [*advise(status), *filter(None, [take_over(status)]), *unacknowledged(status, left_behind(status))]
    )
    return [
        title,
        *table,
        *_components(status.hosts),
        *(" ".join(describe_unsupported(component)) for component in status.unsupported_components),
        *remarks,
        *(f"{mismatch}." for mismatch in status.member_mismatches),
        *package_lines(status),
        *_window(status),
        *monitored,
        *snapshots,
        *([status.offsite.said] if status.offsite else []),
        *status.backup_problems,
        *status.drills,
        *claim_lines(status),
        *(
            f"The files of claim {claim.name} {'were lost, but' if claim.has_returned else 'are lost:'} {claim.reason}."
            for claim in status.lost_claims
        ),
        *(f"Pod {pod.name} is {'paused' if pod.is_paused else 'fenced'}: {pod.reason}." for pod in status.fenced_pods),
        *(work.said for work in status.unfinished),
        *([status.autoscaler_problem] if status.autoscaler_problem and status.unfinished else []),
        *(f"The finding {finding} is acknowledged until {day}." for finding, day in status.acknowledged.items()),
        *(["What to do:", *advice] if advice else []),
    ]


def left_behind(status: ClusterStatus) -> Iterator[Advice]:
    """Yield what only a person can decide on."""
    if (window := status.maintenance_window) and window.problem:
        yield Advice(window.command, window.problem, finding="" if window.is_stopped else "maintenance")
    yield from package_findings(status)
    for name in status.nodes_without_host:
        yield Advice(f"kubectl delete node {name}", f"Node {name} has no host.", finding=f"node.{name}")
    for denied in status.denied_ingresses:
        yield Advice(
            denied.command,
            f"{denied.kind} {denied.namespace}/{denied.name}: {denied.reason}.",
            "Correct or replace the annotation; see docs/applications/ingress-annotations.md. Run the command only if "
            "the routes may be served without it.",
            finding=f"denied-{denied.kind.lower()}.{denied.namespace}.{denied.name}",
        )
    for key in status.suspended_schedules:
        namespace, _, name = key.partition("/")
        resume = (
            f"""kubectl patch backupschedule {name} -n {namespace} --type merge -p '{{"spec":{{"suspend":false}}}}'"""
        )
        yield Advice(resume, f"BackupSchedule {key} is suspended.", finding=f"suspended.{namespace}.{name}")
    for key, why in status.destructible_backups.items():
        namespace, _, name = key.partition("/")
        yield Advice(
            f"kubectl describe backupschedule {name} -n {namespace}",
            f"BackupSchedule {key}: {why}",
            "Set up the bucket and its keys as docs/operate/protect-backups.md describes.",
            finding=f"bucket.{namespace}.{name}",
        )
    for key, why in status.undecided_retention.items():
        namespace, _, name = key.partition("/")
        listing = f"kubectl get backupschedule {name} -n {namespace} -o jsonpath='{{.status.wouldExpire}}'"
        yield Advice(listing, f"BackupSchedule {key}: {why}", finding=f"retention.{namespace}.{name}")
    for key, why in status.backup_omissions.items():
        namespace, _, name = key.partition("/")
        command = f"kubectl describe backupschedule {name} -n {namespace}"
        yield Advice(command, f"BackupSchedule {key}: {why}", finding=f"omissions.{namespace}.{name}")
    for namespace, options in status.held_copies.items():
        yield Advice(
            " ".join([status.command("backup release"), *options]),
            f"Namespace {namespace} has a held copy, whose Jobs, outside connections and Ingresses wait.",
            "Change the credentials and addresses that it must not share with the original.",
            finding=f"held.{namespace}",
        )


def _window(status: ClusterStatus) -> Iterator[str]:
    if (window := status.maintenance_window) is None:
        return
    if window.is_stopped:
        yield "The maintenance window is stopped."
    elif window.is_active:
        where = f" on {window.host} ({window.phase})" if window.host else ""
        why = f", and waits because {window.waiting.rstrip('.')}" if window.waiting else ""
        yield f"Maintenance is in progress{where}{why}."
    elif window.next_opening:
        yield f"The next maintenance window opens at {window.next_opening}."
    else:
        yield "The state of the maintenance window is unknown."
    if window.ended_jobs:
        yield f"The last maintenance has interrupted these Jobs: {', '.join(window.ended_jobs)}."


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
        [f"{pluralize(more, 'more alert')}."] if more > 0 else []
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


def describe_unsupported(component: UnsupportedComponent) -> tuple[str, str]:
    """Return the problem, and what must precede an upgrade."""
    day = f" on {component.end_of_life}" if component.end_of_life else ""
    fix = {
        Remedy.UPGRADE: f"It is Debian's build. `provision upgrade` installs {CONTAINERD_VERSION} if this machine can "
        f"download it from github.com or ${MIRROR_VARIABLE}. Otherwise import a bundle from a machine that can.",
        Remedy.COMPONENTS: "Select a supported build with `components` in the inventory.",
        Remedy.NEWER_HANSE: "Install a newer Hanse.",
        Remedy.NOT_NEEDED: f"Only local machines use this build; other hosts get {CONTAINERD_VERSION}.",
    }[component.remedy]
    title = f"{_COMPONENTS[component.name]} {component.version}"
    return f"{title} reached its end of life{day} and gets no security fixes from upstream.", fix


def _row(host: HostStatus) -> tuple[str, ...]:
    days = host.certificates_days_left
    return (
        host.name,
        host.address,
        ",".join(_SHORT_ROLES.get(role, role) for role in host.roles),
        "unreachable" if host.is_unknown else host.machine,
        host.etcd or "-",
        "-" if not host.apiserver else "ready" if host.apiserver == "ready" else "not ready",
        "-" if not host.node else {"Ready": "Ready", NO_API: UNKNOWN}.get(host.node, "NotReady"),
        host.release or "-",
        pluralize(round(days), "day") if days is not None else "none",
    )


def _remarks(status: ClusterStatus, host: HostStatus) -> list[str]:
    """Describe the host's problems and when they started."""
    since = f" (since {host.since})" if host.since else ""
    certificates = [f"{'; '.join(host.not_renewed)}."] if host.not_renewed else []
    remarks = ["a restore has excluded it from etcd, and it has not rejoined yet."] if host.is_excluded else []
    if host.reachable:
        return [f"{host.reachable}{since}.", *remarks, *certificates]
    if host.has_outdated_store:
        remarks.append("its etcd member has another store than the others, which a restore has replaced.")
    if host.hold:
        remarks.append(f"not serving: {host.hold}.")
    if host.was_reinstalled:
        remarks.append("Hanse is no longer installed on it.")
    elif host.idle_units:
        remarks.append(f"not running{since}: {', '.join(host.idle_units)}.")
    elif host.apiserver not in ("", "ready"):
        remarks.append(f"API server: {host.apiserver}.")
    if host.alarms:
        remarks.append(f"the etcd member has raised the {' and '.join(host.alarms)} alarm.")
    elif host.etcd == "unhealthy" and "etcd" not in host.idle_units and not host.has_outdated_store:
        remarks.append("the etcd member is not healthy.")
    remarks += certificates
    if host.node not in ("", "Ready", NO_API) and not host.idle_units:
        remarks.append(f"node{since}: {host.node}.")
    if host.sandboxes:
        place = "/etc/cni/net.d and /opt/cni/bin" if "network" in host.sandboxes else "`journalctl -u containerd`"
        remarks.append(f"cannot create Pod sandboxes: {host.sandboxes}. Check {place}.")
    if host.stuck_controllers:
        remarks.append(
            f"stuck controllers: {', '.join(host.stuck_controllers)}. "
            "See `journalctl -u kube-controller-manager` on the host for the cause."
        )
    if host.takes_no_pods and not (status.unfinished or host.cordoned_for):
        remarks.append(f"the Node is cordoned. Run `kubectl uncordon {host.name}` to schedule Pods on it again.")
    return remarks


def advice_lines(entries: Iterable[Advice]) -> list[str]:
    lines = []
    for number, advice in enumerate(entries, 1):
        words = filter(None, (advice.reason, advice.manual_step, advice.finding and f"[{advice.finding}]"))
        lines += [f"{number}. {' '.join(words)}", f"   {advice.command}"]
    return lines
