"""What `provision status` says about the hosts' packages. Pure."""

from collections.abc import Callable, Iterator

from cluster.maintenance.packages.updaters import RISK
from cluster.wording import pluralize, printable
from provisioner.actions.status.advice import Advice
from provisioner.actions.status.model import ClusterStatus, HostStatus


def package_lines(status: ClusterStatus) -> Iterator[str]:
    patched = [host for host in status.hosts if host.patched]
    for day, names in _grouped(status, _last_patched) if status.maintenance_window or patched else ():
        yield f"{day}: {names}."
    for fixes, names in _grouped(status, _missing_fixes):
        yield f"These security fixes are not installed on {names}: {fixes}."
    for count, names in _grouped(status, _other_updates):
        yield f"Besides security fixes, the last window found {count} for {names}."
    for why, names in _grouped(status, lambda host: host.packages_error):
        yield f"The packages of {names} were not checked: {why}."
    if due := [host.name for host in status.hosts if host.needs_reboot]:
        yield f"A reboot is required on {', '.join(due)}."
    if not status.maintenance_window:  # the hosts then depend on it, so it is no finding
        for warning, how in _updaters(status):
            yield f"Warning: {warning} If you set `maintenance_window` instead: {how}"


def package_findings(status: ClusterStatus) -> Iterator[Advice]:
    """Yield what only a person can decide on."""
    if hosts := [host for host in status.hosts if host.missing_fixes]:
        reason = f"Security fixes are missing on {', '.join(host.name for host in hosts)}."
        manual_step = "Remove what keeps them back, such as a hold, or install them yourself."
        yield Advice(status.command("os-update"), reason, manual_step, finding="security-fixes")
    for warning, how in _updaters(status) if status.maintenance_window else ():
        yield Advice(status.command("status"), f"{warning} That defeats the window.", how, finding="other-updater")


def _updaters(status: ClusterStatus) -> Iterator[tuple[str, str]]:
    """Yield a sentence about each other updater, and one on how to turn it off."""
    for updater in dict.fromkeys(updater for host in status.hosts for updater in host.other_updaters):
        names = ", ".join(host.name for host in status.hosts if updater in host.other_updaters)
        yield f"{updater.name} is on for {names}, and {RISK}.", f"Turn it off there with `{updater.off_command}`."


def _last_patched(host: HostStatus) -> str:
    if host.reachable or host.missing_fixes or host.unfinished_packages or host.packages_error:
        return ""
    return f"Last patched on {host.patched.partition('T')[0]}" if host.patched else "Not yet patched by Hanse"


def _other_updates(host: HostStatus) -> str:
    return pluralize(host.other_updates, "other update") if host.other_updates else ""


def _missing_fixes(host: HostStatus) -> str:
    return printable(", ".join(map(str, host.missing_fixes)))


def _grouped(status: ClusterStatus, describe: Callable[[HostStatus], str]) -> list[tuple[str, str]]:
    """Return each description that is not empty, with the names of its hosts."""
    names: dict[str, list[str]] = {}
    for host in status.hosts:
        names.setdefault(describe(host), []).append(host.name)
    return [(text, ", ".join(hosts)) for text, hosts in sorted(names.items()) if text]
