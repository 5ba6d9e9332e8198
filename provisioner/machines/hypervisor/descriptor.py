"""The part of a descriptor that all hypervisors share: sizes, images and static addresses."""

from abc import abstractmethod
from collections.abc import Mapping
from pathlib import Path
from typing import NamedTuple

from inventory.pools.model import MachineSettings
from inventory.sources.cloud import CloudSettings
from provisioner.errors import InventoryError
from provisioner.machines.cloud.descriptor import CloudDescriptor
from provisioner.machines.cloud.images import AMD64
from provisioner.machines.cloud.options import Choices, CloudOptions
from provisioner.machines.cloud.provider_options import ProviderOption
from provisioner.machines.descriptor import Feature
from provisioner.machines.hypervisor.images import current_image, resolve_image
from provisioner.machines.hypervisor.machine import DEFAULT_TYPE, parse_size
from provisioner.machines.hypervisor.network import network_options
from provisioner.state import ClusterHome, ClusterRecord

USER = "hanse-admin"
COMMON_OPTIONS = {
    "bridge": ProviderOption("the name of a bridge", r"\w[-\w.]{0,14}"),
    "addresses": ProviderOption("a range such as 192.0.2.100-192.0.2.149", r"[\d.]+-[\d.]+"),
    "gateway": ProviderOption("an IPv4 address"),
    "dns": ProviderOption("IPv4 addresses separated by commas"),
    "disk_gib": ProviderOption("a number from 20 to 9999", r"[2-9]\d|[1-9]\d{2,3}", "40"),
}


class Site(NamedTuple):
    """Where the machines run."""

    zones: tuple[str, ...]
    network: str
    provider_options: Mapping[str, str]
    """The options whose values were determined from the hypervisor or the environment."""


class HypervisorDescriptor(CloudDescriptor):
    """A provider whose machines share one network segment, on which the masters hold the API's virtual IP."""

    is_hypervisor = True
    features = frozenset({Feature.DISK_SIZE})
    options = COMMON_OPTIONS
    boot_timeout = 1200.0  # the machines may be emulated, and boot at the same time

    @abstractmethod
    def site(self, options: CloudOptions) -> Site:
        """Check the options against the hypervisor. Changes nothing. Raises InventoryError, CloudError."""

    def capacity(self, record: ClusterRecord, machine: MachineSettings) -> dict[str, str]:
        cpus, memory_gib = parse_size(machine.instance_types[0])
        return {"cpu": str(cpus), "memory": f"{memory_gib}Gi"}

    def choose(self, options: CloudOptions) -> Choices:
        if options.architecture not in ("", AMD64):
            raise InventoryError(
                f"cannot create {options.architecture} machines with {self.title}",
                why=f"this provider creates only {AMD64} machines",
                next_step="Remove the architecture.",
            )
        size = ",".join(options.instance_types) or DEFAULT_TYPE
        parse_size(size)
        site = self.site(options)
        network = network_options(site.network, options.provider_options)
        return Choices(
            region=options.region or self.provider.value,
            zones=site.zones,
            instance_types=(size,),
            architecture=AMD64,
            image=resolve_image(options.image),
            user=USER,
            network=site.network,
            address_range=network["addresses"],
            provider_options={**site.provider_options, **network},
        )

    def image_exists(self, settings: CloudSettings) -> bool:
        """The hypervisor has its own copy once the cluster is prepared, but a lost file cannot be uploaded again."""
        source = settings.image.rpartition("#")[0]
        return settings.is_prepared and (not source.startswith("/") or Path(source).exists())

    def current_image(self, home: ClusterHome, record: ClusterRecord, image: str) -> str:
        return current_image(image, home.cache)
