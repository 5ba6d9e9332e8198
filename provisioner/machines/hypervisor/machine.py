"""What a virtual machine is created from, on any hypervisor. Pure."""

import hashlib
import ipaddress
import re
from dataclasses import dataclass, field

from inventory.model import HostSpec
from inventory.sources.cloud import TYPE_LABEL, ZONE_LABEL, CloudSettings, machine_of
from provisioner.errors import InventoryError

DEFAULT_TYPE = "2cpu-2gb"


@dataclass(frozen=True, kw_only=True, slots=True)
class VirtualMachine:
    name: str
    zone: str
    cpus: int
    memory_gib: int
    disk_gib: int
    image: str
    mac: str
    address: str
    """With the prefix length."""
    gateway: str
    name_servers: tuple[str, ...]
    user: str
    identity: str = field(repr=False)
    """The private SSH host key for the first boot. Empty if the machine exists."""


def parse_size(instance_type: str) -> tuple[int, int]:
    """Return the number of CPUs and the GiB of memory. Raises InventoryError."""
    if not (size := re.fullmatch(r"([1-9][0-9]{0,2})cpu-([1-9][0-9]{0,3})gb", instance_type)):
        raise InventoryError(
            f"{instance_type} is not the size of a virtual machine",
            why="on a hypervisor, the instance type gives the number of CPUs and the GiB of memory",
            next_step="Specify one size, such as 4cpu-8gb.",
        )
    return int(size[1]), int(size[2])


def disk_gib(settings: CloudSettings, host: str) -> int:
    return machine_of(settings, host).disk_gib or int(settings.provider_options["disk_gib"])


def virtual_machine(host: HostSpec, settings: CloudSettings, identity: str) -> VirtualMachine:
    machine, options = machine_of(settings, host.name), settings.provider_options
    cpus, memory_gib = parse_size(host.labels[TYPE_LABEL])
    # A machine that takes over an address gets the same MAC address, so its neighbors' ARP caches stay valid.
    digest = hashlib.sha256(f"{settings.cluster_id}/{host.address}".encode()).digest()
    return VirtualMachine(
        name=host.name,
        zone=host.labels[ZONE_LABEL],
        cpus=cpus,
        memory_gib=memory_gib,
        disk_gib=disk_gib(settings, host.name),
        image=machine.image,
        mac=f"52:{digest[:5].hex(':')}",
        address=f"{host.address}/{ipaddress.ip_network(settings.network).prefixlen}",
        gateway=options["gateway"],
        name_servers=tuple(options["dns"].split(",")),
        user=machine.user,
        identity=identity,
    )
