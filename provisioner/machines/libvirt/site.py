"""Check a libvirt hypervisor, and choose the settings that depend on it. Read-only."""

import ipaddress
import os
import re
from collections.abc import Sequence

from cluster.net.urls import parsed_url
from provisioner.errors import InventoryError
from provisioner.machines.cloud.options import CloudOptions
from provisioner.machines.cloud.provider_options import invalid_option
from provisioner.machines.hypervisor.descriptor import Site
from provisioner.machines.hypervisor.machine import VirtualMachine
from provisioner.machines.hypervisor.network import bridged_network
from provisioner.machines.libvirt.virsh import Virsh
from provisioner.machines.subnets import choose_subnet

SUBNETS = ipaddress.IPv4Network("10.91.0.0/16")
"""Each cluster gets a /24 of it."""
_URI = re.compile(r"qemu(\+\w+)?://(?P<host>[^/]*)/system(\?.*)?")


def choose_site(options: CloudOptions) -> Site:
    """Raises InventoryError, CloudError."""
    given = options.provider_options
    uri = given.get("uri") or os.environ.get("LIBVIRT_DEFAULT_URI") or "qemu:///system"
    if not (parts := _URI.fullmatch(uri)) or not parsed_url(uri):
        raise invalid_option("uri", f"{uri} is not a system instance such as qemu:///system or qemu+ssh://HOST/system")
    if parts["host"] and "bridge" not in given:
        raise InventoryError(
            "a remote hypervisor needs a bridge",
            why="this machine cannot reach virtual machines behind the hypervisor's NAT",
            next_step="Add --provider-option bridge=NAME, or run this command on the hypervisor.",
        )
    if len(options.zones) > 1:
        raise InventoryError(
            "a libvirt cluster has one zone",
            why="all its machines run on one hypervisor",
            next_step="Specify one zone as the label of the Nodes, or none.",
        )
    virsh = Virsh(uri)
    kvm = _uses_kvm(virsh, given.get("kvm"))
    if "bridge" in given:
        network = bridged_network(options)
    else:
        network = options.network or choose_subnet(map(str, _networks(virsh)), pool=SUBNETS)
    return Site(options.zones or ("default",), network, {"uri": uri, "kvm": str(kvm).lower()})


def _uses_kvm(virsh: Virsh, requested: str | None) -> bool:
    types = {domain.get("type") for domain in virsh.xml("capabilities").iterfind("guest/arch[@name='x86_64']/domain")}
    if not types:
        raise InventoryError(
            f"{virsh.uri} cannot run amd64 machines",
            why="libvirt found no QEMU for x86_64",
            next_step="Install it on the hypervisor, on Debian or Ubuntu with `apt-get install qemu-system-x86`.",
        )
    if requested == "true" and "kvm" not in types:
        raise invalid_option("kvm", "the hypervisor has no KVM for amd64; `virt-host-validate qemu` shows why")
    return "kvm" in types and requested != "false"


def _networks(virsh: Virsh) -> dict[ipaddress.IPv4Network, str]:
    """Return the name of each IPv4 network that libvirt has, including inactive ones."""
    networks = {}
    for identifier in virsh.uuids("net-list", "--all"):
        definition = virsh.xml("net-dumpxml", identifier)
        for ip in definition.iterfind("ip"):
            if ip.get("family", "ipv4") == "ipv4":
                cidr = f"{ip.get('address')}/{ip.get('prefix') or ip.get('netmask') or 24}"
                networks[ipaddress.IPv4Network(cidr, strict=False)] = definition.findtext("name", identifier)
    return networks


def require_free_network(virsh: Virsh, cidr: str) -> None:
    for network, name in _networks(virsh).items():
        if network.overlaps(ipaddress.IPv4Network(cidr)):
            raise InventoryError(
                f"the network {cidr} is in use",
                why=f"the libvirt network {name} has {network}",
                next_step="Specify another --network, or join that one with --provider-option bridge=NAME.",
            )


def require_capacity(virsh: Virsh, machines: Sequence[VirtualMachine]) -> None:
    """Reject a machine that is larger than the hypervisor. Together, machines may overcommit its memory."""
    cells = virsh.xml("capabilities").iterfind("host/topology/cells/cell")
    gib = sum(int(cell.findtext("memory", "0")) for cell in cells) / 2**20
    for machine in machines:
        if 0 < gib < machine.memory_gib:
            raise InventoryError(
                f"{machine.name} does not fit on the hypervisor",
                why=f"it needs {machine.memory_gib} GiB of memory, and the hypervisor has {gib:.1f} GiB",
                next_step="Specify a smaller instance type.",
            )
