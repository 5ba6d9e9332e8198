"""
Checks of a host's firewall. Pure.

Hanse does not change ufw or firewalld. It prints the commands for the rules that a host still lacks.
"""

import ipaddress
from collections.abc import Iterator

from inventory.model import HostSpec, Role
from provisioner.preflight.model import Check, Finding, Severity, Subject

_PUBLIC_PORTS = {
    Role.CONTROL_PLANE: ("6443/tcp",),
    Role.FEDERATION: ("6443/tcp",),
    Role.NAME_SERVER: ("53/tcp", "53/udp"),
    Role.INGRESS: ("80/tcp", "443/tcp"),
}
"""The ports that clients outside the cluster connect to. Traffic to Services is forwarded and needs no open port."""


def _public_ports(host: HostSpec) -> list[str]:
    return [port for role, ports in _PUBLIC_PORTS.items() if host.has(role) for port in ports]


def _pod_networks(subject: Subject) -> list[str]:
    runs_pods = subject.host.has(Role.NODE)
    return [str(network) for network in subject.spec.network.pod_networks] if runs_pods else []


def _trusted_sources(subject: Subject) -> list[str]:
    """Return the addresses of the other hosts, of the BGP routers and of the Pods."""
    addresses = [address for host in subject.spec.hosts if host.name != subject.host.name for address in host.addresses]
    if subject.spec.bgp and subject.host.has(Role.NODE):
        addresses += [router.address for router in subject.spec.bgp.routers]
    return [*addresses, *_pod_networks(subject)]


def _is_covered(source: str, allowed: list[str]) -> bool:
    """Return whether one of the `allowed` addresses or networks contains `source`."""
    wanted = ipaddress.ip_network(source)
    for entry in allowed:
        try:
            network = ipaddress.ip_network(entry, strict=False)
        except ValueError:
            continue  # a MAC address, an IP set, or a rule with further conditions
        if wanted[0] in network and wanted[-1] in network:
            return True
    return False


def _ufw_rules(subject: Subject, prefix: str) -> list[str]:
    return [rule.removeprefix(prefix) for rule in subject.examined["ufw"]["rules"] if rule.startswith(prefix)]


def _ufw_forward_commands(subject: Subject) -> list[str]:
    if subject.examined["ufw"]["forwards"]:
        return []
    return [
        f"ufw route allow {direction} {network}"
        for network in _pod_networks(subject)
        for direction in ("from", "to")
        if not _is_covered(network, _ufw_rules(subject, f"ufw route allow {direction} "))
    ]


def _ufw_commands(subject: Subject) -> list[str]:
    sources, ports = _ufw_rules(subject, "ufw allow from "), _ufw_rules(subject, "ufw allow ")
    return [
        *(f"ufw allow from {source}" for source in _trusted_sources(subject) if not _is_covered(source, sources)),
        *(f"ufw allow {port}" for port in _public_ports(subject.host) if port not in ports),
        *_ufw_forward_commands(subject),
    ]


def _firewalld_commands(subject: Subject) -> list[str]:
    state = subject.examined["firewalld"]
    sources = [source for source in _trusted_sources(subject) if not _is_covered(source, state["trusted"])]
    ports = [port for port in _public_ports(subject.host) if port not in state["ports"]]
    commands = []
    if sources:
        commands.append(f"firewall-cmd --permanent --zone=trusted {' '.join(f'--add-source={s}' for s in sources)}")
    if ports:
        commands.append(f"firewall-cmd --permanent --zone={state['zone']} {' '.join(f'--add-port={p}' for p in ports)}")
    return [*commands, "firewall-cmd --reload"] if commands else []


def _run_on_host(commands: list[str]) -> str:
    return f"Run `{' && '.join(commands)}` on the host."


def _missing_rules(subject: Subject) -> Iterator[Finding]:
    if subject.examined["ufw"] and (commands := _ufw_commands(subject)):
        yield Finding("ufw is enabled and may block cluster traffic", _run_on_host(commands))
    if subject.examined["firewalld"] and (commands := _firewalld_commands(subject)):
        yield Finding("firewalld is running and may block cluster traffic", _run_on_host(commands))


def _forwarding(subject: Subject) -> Iterator[Finding]:
    """Without this check the Node would become Ready although its Pods are unreachable."""
    if subject.examined["ufw"] and _ufw_forward_commands(subject) and not _ufw_rules(subject, "ufw route allow "):
        yield Finding("ufw drops forwarded packets, so Pods would be unreachable", _run_on_host(_ufw_commands(subject)))


CHECKS: tuple[Check, ...] = (
    Check(
        "net.firewall",
        "ufw and firewalld allow cluster traffic",
        "Allow traffic from the other hosts and from the Pod network.",
        Severity.WARNING,
        host=_missing_rules,
    ),
    Check("net.firewall-forward", "ufw forwards Pod traffic", "Add `ufw route allow` rules.", host=_forwarding),
)
