"""The descriptor of Proxmox VE (`--provider proxmox`). Its nodes are the cluster's zones."""

import dataclasses

from inventory.model import ClusterSpec, HostSpec, Provider
from inventory.sources.cloud import CloudSettings
from provisioner.machines.cloud.driver import CloudResource
from provisioner.machines.cloud.machines import MACHINE
from provisioner.machines.cloud.provider_options import ProviderOption
from provisioner.machines.hypervisor.descriptor import COMMON_OPTIONS, HypervisorDescriptor
from provisioner.machines.hypervisor.machine import virtual_machine
from provisioner.machines.proxmox.driver import DISK_SIZE, ProxmoxDriver
from provisioner.machines.proxmox.resources import image_resources
from provisioner.machines.proxmox.site import choose_site
from provisioner.state import ClusterHome

_NAME = r"[A-Za-z][-\w.]*"


class ProxmoxDescriptor(HypervisorDescriptor):
    provider = Provider.PROXMOX
    title = "Proxmox"
    options = COMMON_OPTIONS | {
        "url": ProviderOption("https://HOST:PORT", r"https://([-\w.]+|\[[\da-f:]+\]):\d{1,5}/?", is_mutable=True),
        "ca_file": ProviderOption("an absolute path", "/.+", is_mutable=True),
        "storage": ProviderOption("the name of a storage", _NAME, "local-lvm"),
        "upload_storage": ProviderOption("the name of a storage", _NAME, "local"),
        "bridge": dataclasses.replace(COMMON_OPTIONS["bridge"], default="vmbr0"),
        "vlan": ProviderOption("a number from 1 to 4094", r"[1-9]\d{0,2}|[1-3]\d{3}|40[0-8]\d|409[0-4]"),
        "cpu": ProviderOption("a CPU type, such as host", _NAME, "x86-64-v2-AES"),
    }
    site = staticmethod(choose_site)

    def driver(self, home: ClusterHome, cluster: str, settings: CloudSettings) -> ProxmoxDriver:
        return ProxmoxDriver(home, settings)

    def network_resources(self, spec: ClusterSpec, settings: CloudSettings) -> list[CloudResource]:
        return image_resources(settings)

    def machine_resources(self, host: HostSpec, settings: CloudSettings, identity: str) -> list[CloudResource]:
        machine = virtual_machine(host, settings, identity)
        return [CloudResource(f"{MACHINE}/{host.name}", {MACHINE: machine}, needs=frozenset({DISK_SIZE}))]
