"""Checks of one host's network, and of leftovers from other installations. Pure."""

import ipaddress
from collections.abc import Iterator, Mapping

from inventory.model import HostSpec, PublicPorts, Role
from provisioner.facts.host_facts import BGP_UNIT
from provisioner.facts.ownership import INSTALLERS, Installer
from provisioner.preflight.model import Check, Finding, Severity, Subject

PORTS: Mapping[Role, Mapping[int, str]] = {
    Role.ETCD: {2379: "etcd", 2380: "etcd"},
    Role.CONTROL_PLANE: {6443: "kube-apiserver", 10257: "kube-controller-manager", 10259: "kube-scheduler"},
    Role.NODE: {10250: "kubelet", 10248: "kubelet", 10249: "kube-proxy", 10256: "kube-proxy"},
    Role.FEDERATION: {6443: "federation-apiserver", 10253: "federation-controller-manager"},
    Role.NAME_SERVER: {},
    Role.API_ADDRESS: {},
    Role.INGRESS: {80: "ingress-haproxy", 443: "ingress-haproxy", 10254: "cluster-ingress"},
}
"""The unit that will listen on each TCP port, by role."""
BGP_PORT = 179
VXLAN_PORT = 8472
MIN_MTU, USUAL_MTU = 1280, 1450
_FOREIGN_LINKS = ("cni0", "flannel", "cali", "cilium", "weave", "antrea", "kube-ipvs0", "nodelocaldns")


def _address(subject: Subject) -> Iterator[str]:
    for address in subject.host.addresses:
        if address not in subject.facts.addresses:
            addresses = ", ".join(subject.facts.addresses) or "none"
            yield f"no interface has the address {address}; the host has {addresses}"


def _interface(subject: Subject) -> Iterator[str]:
    wanted, actual = subject.host.interface, subject.facts.addresses.get(subject.host.address)
    if wanted and actual and wanted != actual:
        yield f"{subject.host.address} is on {actual}, but the inventory specifies {wanted}"


def ports_of(host: HostSpec, ports: PublicPorts) -> list[tuple[int, str]]:
    """Return the port and the unit for each of the host's services. `ports` has those that can differ from PORTS."""
    own = {6443: ports.api, 2379: ports.etcd_client, 2380: ports.etcd_peer}
    return [(own.get(port, port), unit) for role in sorted(host.roles) for port, unit in PORTS[role].items()]


def foreign_ports(subject: Subject) -> list[tuple[int, str, str]]:
    """Return (port, unit, program) for each TCP port that a unit needs and another program listens on."""
    needed = ports_of(subject.host, subject.host.ports)
    if subject.host.tells_routes:
        needed.append((BGP_PORT, BGP_UNIT))
    return [
        (port, unit, subject.facts.listening[port])
        for port, unit in needed
        if port in subject.facts.listening and subject.facts.listening_units.get(port) != unit
    ]


def _ports(subject: Subject) -> Iterator[Finding]:
    for port, unit, program in foreign_ports(subject):
        yield Finding(f"port {port} of {unit} is in use by {program}", f"Stop {program} on the host.")


def _dns_port(subject: Subject) -> Iterator[str]:
    everywhere = {"0.0.0.0", "::"} & set(str(subject.examined["udp"].get("53", "")).split(","))  # noqa: S104
    if everywhere and subject.host.has(Role.NODE):
        yield "a name server listens on port 53 of all addresses, which blocks cluster DNS"


def _vxlan_port(subject: Subject) -> Iterator[str]:
    if not subject.is_installed and str(VXLAN_PORT) in subject.examined["udp"]:
        yield f"UDP port {VXLAN_PORT} is in use, and the Pod network needs it for VXLAN"


def _mtu(subject: Subject, minimum: int) -> str:
    interface = subject.facts.addresses.get(subject.host.address, "")
    for device in subject.examined["devices"]:
        if device["name"] == interface and 0 < device["mtu"] < minimum:
            return f"the MTU of {interface} is {device['mtu']} bytes"
    return ""


def _tiny_mtu(subject: Subject) -> Iterator[str]:
    if why := _mtu(subject, MIN_MTU):
        yield f"{why}, less than IPv6 requires"


def _small_mtu(subject: Subject) -> Iterator[str]:
    if (why := _mtu(subject, USUAL_MTU)) and not _mtu(subject, MIN_MTU):
        yield f"{why}, and the MTU of Pods is 50 bytes less"


def _overlaps(subject: Subject) -> Iterator[str]:
    if subject.is_installed:
        return
    settings = subject.spec.network
    networks = [("pod_cidr", cidr) for cidr in settings.pod_networks]
    networks += [("service_cidr", cidr) for cidr in settings.service_networks]
    for destination, device in subject.examined["routes"]:
        try:
            route = ipaddress.ip_network(destination)
        except ValueError:
            continue  # the default route
        for name, network in networks:
            if route.prefixlen and route.version == network.version and route.overlaps(network):
                yield f"the route to {route} on {device} overlaps {name} {network}"


def _default_route(subject: Subject) -> Iterator[str]:
    if not any(destination == "default" for destination, _ in subject.examined["routes"]):
        yield "there is no default route, so Pods cannot reach other networks"


def _resolvers(subject: Subject) -> Iterator[str]:
    servers, path = subject.examined["resolvers"], subject.facts.resolv_conf
    if not servers:
        yield f"{path} lists no name server, so Pods with dnsPolicy Default cannot resolve names"
    elif all(server.startswith("127.") or server == "::1" for server in servers):
        yield f"{path} lists only loopback name servers, which Pods with dnsPolicy Default cannot reach"


def _installer_remains(installer: Installer) -> Check:
    def check(subject: Subject) -> Iterator[str]:
        leftovers = [path for path in installer.paths if path in subject.examined["remains"]]
        if leftovers and not subject.is_installed:
            yield f"{installer.name} created {leftovers[0]}"

    fix = f"Run `{installer.uninstall}` on the host."
    return Check(installer.check_id, f"{installer.name} is not installed", fix, host=check)


def _path_remains(check_id: str, path: str, why: str, fix: str, severity: Severity = Severity.ERROR) -> Check:
    def check(subject: Subject) -> Iterator[str]:
        if path in subject.examined["remains"] and not subject.is_installed:
            yield why

    return Check(check_id, f"{path} is unused", fix, severity, host=check)


def _foreign_unit(name: str, severity: Severity = Severity.ERROR) -> Check:
    def check(subject: Subject) -> Iterator[str]:
        if name in subject.examined["units"] and not subject.is_installed:
            yield f"{name} is already running and is not managed by Hanse"

    fix = f"Run `systemctl disable --now {name}` on the host."
    return Check(f"remains.{name}-runs", f"no other {name} is running", fix, severity, host=check)


def _foreign_links(subject: Subject) -> Iterator[Finding]:
    names = [device["name"] for device in subject.examined["devices"]]
    if foreign := [name for name in names if name.startswith(_FOREIGN_LINKS)]:
        yield Finding(
            f"another Pod network left the interfaces {', '.join(foreign[:4])}",
            f"Run `ip link delete {foreign[0]}` on the host.",
        )


CHECKS: tuple[Check, ...] = (
    Check(
        "net.address", "the host has its address", "Correct `address` in the inventory.", by_facts=True, host=_address
    ),
    Check(
        "net.interface",
        "the address is on the specified interface",
        "Correct `interface` in the inventory.",
        by_facts=True,
        host=_interface,
    ),
    Check(
        "net.ports", "the required ports are free", "Stop the program that uses the port.", by_facts=True, host=_ports
    ),
    Check(
        "net.dns-port",
        "port 53 is free for cluster DNS",
        "Bind that name server to specific addresses.",
        host=_dns_port,
    ),
    Check(
        "net.vxlan-port",
        "the VXLAN port is free",
        "Stop the program that uses the port (`ss -ulpn`).",
        host=_vxlan_port,
    ),
    Check("net.mtu-tiny", "the MTU is at least 1280", "Raise the interface's MTU to 1280 or more.", host=_tiny_mtu),
    Check(
        "net.mtu-small",
        "the MTU is at least 1450",
        "Raise the interface's MTU where the network allows it.",
        Severity.WARNING,
        host=_small_mtu,
    ),
    Check(
        "net.overlap", "networks do not overlap", "Choose another network in the inventory's `network`.", host=_overlaps
    ),
    Check(
        "net.default-route", "there is a default route", "Add a default route.", Severity.WARNING, host=_default_route
    ),
    Check(
        "net.resolvers",
        "Pods can reach a name server",
        "Add a name server to /etc/resolv.conf.",
        Severity.WARNING,
        host=_resolvers,
    ),
    *(_installer_remains(installer) for installer in INSTALLERS),
    _path_remains(
        "remains.etcd-data",
        "/var/lib/etcd/member",
        "/var/lib/etcd contains the data of another etcd",
        "Move /var/lib/etcd elsewhere.",
    ),
    _path_remains(
        "remains.cni-config",
        "/etc/cni/net.d",
        "another Pod network is configured in /etc/cni/net.d",
        "Move the files in /etc/cni/net.d elsewhere.",
    ),
    _path_remains(
        "remains.admin-conf",
        "/etc/kubernetes/admin.conf",
        "/etc/kubernetes contains the kubeconfig of another cluster",
        "Move /etc/kubernetes elsewhere.",
        Severity.WARNING,
    ),
    _foreign_unit("kubelet"),
    _foreign_unit("containerd"),
    _foreign_unit("etcd"),
    _foreign_unit("crio"),
    _foreign_unit("docker", Severity.WARNING),
    _foreign_unit("keepalived", Severity.WARNING),
    Check(
        "remains.links",
        "no interfaces of another Pod network exist",
        "Delete the interfaces.",
        Severity.WARNING,
        host=_foreign_links,
    ),
)
