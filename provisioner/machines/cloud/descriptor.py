"""The part of a provider's descriptor that all clouds share, and what each of them adds."""

import dataclasses
import functools
from abc import abstractmethod
from collections.abc import Mapping
from typing import ClassVar

from inventory.model import ClusterSpec, HostSpec
from inventory.pools.model import MachineSettings
from inventory.sources.cloud import MADE, CloudSettings
from provisioner.errors import InventoryError
from provisioner.execution.failpoints import reach
from provisioner.journal import Journal
from provisioner.machines.cloud.disks import DiskCredentials, DiskDriver
from provisioner.machines.cloud.driver import CloudDriver, CloudResource
from provisioner.machines.cloud.machines import CloudMachines
from provisioner.machines.cloud.options import Choices, CloudOptions, options_at
from provisioner.machines.cloud.provider_options import ProviderOption
from provisioner.machines.descriptor import ProviderDescriptor
from provisioner.state import ClusterHome, ClusterRecord


class CloudDescriptor(ProviderDescriptor):
    """A provider whose machines and network are cloud resources."""

    boot_timeout = 300.0
    options: ClassVar[Mapping[str, ProviderOption]] = {}
    """The keys of `--provider-option`."""
    is_hypervisor: ClassVar[bool] = False
    """Whether the machines run on the operator's own hardware, without a bill, a firewall or public addresses."""
    csi_driver: ClassVar[str] = ""
    """The name of the CSI driver for the cloud's disks. If set, override `disk_driver` and `disk_credentials`."""
    etcd_gib: ClassVar[int] = 0
    """The size of the dedicated etcd disk in new clusters; 0 for none."""
    firewalls_load_balancers: ClassVar[bool] = True
    """Whether a public load balancer can be limited to the admin networks."""

    @abstractmethod
    def choose(self, options: CloudOptions) -> Choices:
        """Fill in the options that were not given, and check the others. Raises InventoryError, CloudError."""

    @abstractmethod
    def image_exists(self, settings: CloudSettings) -> bool:
        """Return whether the cloud still has the cluster's image. Raises InventoryError, CloudError."""

    @abstractmethod
    def driver(self, home: ClusterHome, cluster: str, settings: CloudSettings) -> CloudDriver:
        """Raises InventoryError if the client library or the credentials are missing."""

    @abstractmethod
    def network_resources(self, spec: ClusterSpec, settings: CloudSettings) -> list[CloudResource]:
        """Return the resources that must exist before any machine. Pure."""

    @abstractmethod
    def machine_resources(self, host: HostSpec, settings: CloudSettings, identity: str) -> list[CloudResource]:
        """Return the resources of one host. `identity` is its private SSH host key. Pure."""

    def disk_driver(self, settings: CloudSettings) -> DiskDriver:
        """Return what the CSI driver needs, according to its Helm chart. Pure."""
        raise NotImplementedError

    def disk_credentials(self, settings: CloudSettings, journal: Journal) -> DiskCredentials:
        """Return the source of the CSI driver's credentials, without calling the cloud."""
        raise NotImplementedError

    def control_role(self, requested: str) -> str:
        """Return the masters' role for a value of --control-role other than `none`. Raises InventoryError."""
        return requested or MADE

    def controller_credentials(self, settings: CloudSettings) -> DiskCredentials | None:
        """Return the source of the cloud controllers' Secret, or None if the masters' role needs none."""
        return None

    def autoscaler_credentials(self, cluster: str, settings: CloudSettings, journal: Journal) -> DiskCredentials | None:
        """Return the source of the node autoscaler's environment variables, or None if masters cannot run it."""
        return None

    def machines(self, home: ClusterHome, record: ClusterRecord, spec: ClusterSpec) -> CloudMachines:
        settings = settings_of(record)
        return CloudMachines(
            home,
            self.driver(home, spec.name, settings),
            self.network_resources(spec, settings),
            lambda host, identity: self.machine_resources(host, settings, identity),
            reach=reach,
            on_hypervisor=self.is_hypervisor,
            current_image=functools.cache(functools.partial(self.current_image, home, record)),
        )

    def current_image(self, home: ClusterHome, record: ClusterRecord, image: str) -> str:
        """Return the image, or if it has vanished, the one that its name stands for now. Raises ProvisionError."""
        settings = settings_of(record)
        names = {
            machine.image: (pool.requested.image or settings.image_name, machine.architecture)
            for pool in record.pools.pools
            for machine in (pool.machine, *(member.machine for member in record.pools.members_of(pool.name)))
        }
        name, architecture = {**names, settings.image: (settings.image_name, settings.architecture)}.get(
            image, ("", "")
        )
        if name in ("", image) or self.image_exists(dataclasses.replace(settings, image=image)):
            return image
        return self.choose(dataclasses.replace(options_at(settings), architecture=architecture, image=name)).image

    def resolve_pool(self, record: ClusterRecord, requested: MachineSettings) -> MachineSettings:
        settings = settings_of(record)
        if foreign := [zone for zone in requested.zones if zone not in settings.zones]:
            raise InventoryError(
                f"the cluster has no subnet in {', '.join(foreign)}",
                why=f"its zones are {', '.join(settings.zones)}",
                next_step="Specify some of these zones.",
            )
        inherits = requested.architecture in ("", settings.architecture)
        options = dataclasses.replace(
            options_at(settings),
            zones=requested.zones or settings.zones,
            instance_types=requested.instance_types
            or ((settings.instance_type, *settings.substitutes) if inherits else ()),
            architecture=requested.architecture,
            image=requested.image or settings.image_name,
        )
        chosen = self.choose(options)
        return dataclasses.replace(
            requested,
            instance_types=chosen.instance_types,
            architecture=chosen.architecture,
            image=chosen.image,
            user=chosen.user,
            zones=options.zones,
        )


def settings_of(record: ClusterRecord) -> CloudSettings:
    assert record.cloud is not None  # noqa: S101 - the record of every cloud cluster has them
    return record.cloud
