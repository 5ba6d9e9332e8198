"""The descriptor of libvirt (`--provider libvirt`)."""

from urllib.parse import urlsplit

from inventory.model import ClusterSpec, HostSpec, Provider
from inventory.sources.cloud import CloudSettings, machine_of
from provisioner.machines.cloud.driver import CloudResource
from provisioner.machines.cloud.machines import MACHINE
from provisioner.machines.cloud.provider_options import ProviderOption
from provisioner.machines.hypervisor.descriptor import COMMON_OPTIONS, HypervisorDescriptor
from provisioner.machines.hypervisor.images import short_checksum
from provisioner.machines.hypervisor.machine import virtual_machine
from provisioner.machines.libvirt.driver import ACTIVE, AUTOSTART, IMAGE, NETWORK, STORAGE, LibvirtDriver
from provisioner.machines.libvirt.site import choose_site
from provisioner.state import ClusterHome, ClusterRecord


class LibvirtDescriptor(HypervisorDescriptor):
    provider = Provider.LIBVIRT
    title = "libvirt"
    options = COMMON_OPTIONS | {
        "uri": ProviderOption("a connection URI"),
        "kvm": ProviderOption("true or false", "true|false"),
        "directory": ProviderOption("an absolute path", "/.*", "/var/lib/libvirt/images"),
    }
    site = staticmethod(choose_site)

    def is_portable(self, record: ClusterRecord) -> bool:
        return bool(record.cloud and urlsplit(record.cloud.provider_options["uri"]).netloc)

    def driver(self, home: ClusterHome, cluster: str, settings: CloudSettings) -> LibvirtDriver:
        return LibvirtDriver(home, cluster, settings)

    def network_resources(self, spec: ClusterSpec, settings: CloudSettings) -> list[CloudResource]:
        shared = (STORAGE,) if "bridge" in settings.provider_options else (NETWORK, STORAGE)
        images = {
            short_checksum(image): image for image in (machine_of(settings, host.name).image for host in spec.hosts)
        }
        return [
            *(CloudResource(kind, needs=frozenset({ACTIVE, AUTOSTART})) for kind in shared),
            *(CloudResource(f"{IMAGE}/{checksum}", {IMAGE: image}) for checksum, image in images.items()),
        ]

    def machine_resources(self, host: HostSpec, settings: CloudSettings, identity: str) -> list[CloudResource]:
        machine = virtual_machine(host, settings, identity)
        return [CloudResource(f"{MACHINE}/{host.name}", {MACHINE: machine}, needs=frozenset({AUTOSTART}))]
