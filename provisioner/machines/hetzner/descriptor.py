"""The descriptor of Hetzner Cloud (`--provider hetzner`)."""

from cluster.net.hetzner_labels import CLUSTER_LABEL
from inventory.model import Provider
from inventory.pools.model import MachineSettings
from inventory.sources.cloud import TOKEN, CloudSettings
from provisioner.errors import InventoryError
from provisioner.journal import Journal
from provisioner.machines.cloud.descriptor import CloudDescriptor
from provisioner.machines.cloud.disks import SECRET, DiskDriver
from provisioner.machines.cloud.driver import CloudDriver
from provisioner.machines.descriptor import Feature
from provisioner.machines.hetzner.choose import capacity, choose, image_exists
from provisioner.machines.hetzner.cluster_resources import machine_resources, network_resources
from provisioner.machines.hetzner.cluster_tokens import (
    CONTROLLER_TOKEN,
    DRIVER_TOKEN,
    SECRET_KEY,
    AutoscalerToken,
    ControllerToken,
    StoredToken,
    given_token,
)
from provisioner.machines.hetzner.session import require_hcloud
from provisioner.state import ClusterHome, ClusterRecord


class HetznerDescriptor(CloudDescriptor):
    provider = Provider.HETZNER
    title = "Hetzner"
    features = frozenset({Feature.CONTROL_ROLE})
    csi_driver = "csi.hetzner.cloud"
    firewalls_load_balancers = False
    choose = staticmethod(choose)
    network_resources = staticmethod(network_resources)
    machine_resources = staticmethod(machine_resources)

    def image_exists(self, settings: CloudSettings) -> bool:
        return image_exists(settings.image)

    def driver(self, home: ClusterHome, cluster: str, settings: CloudSettings) -> CloudDriver:
        require_hcloud()
        from provisioner.machines.hetzner.driver import HetznerDriver  # imports hcloud, which is optional

        return HetznerDriver(cluster, settings.cluster_id, home.ssh_key)

    def disk_driver(self, settings: CloudSettings) -> DiskDriver:
        return DiskDriver(
            name=self.csi_driver,
            storage_class="hcloud-volumes",
            parameters={},
            chart="hcloud-csi",
            repository="https://charts.hetzner.cloud",
            values={
                "controller": {
                    "hcloudToken": {"existingSecret": {"name": SECRET, "key": SECRET_KEY}},
                    "hcloudVolumeDefaultLocation": settings.zones[0],
                    # `provision destroy` finds the disks by this label.
                    "volumeExtraLabels": {CLUSTER_LABEL: settings.cluster_id},
                },
                "storageClasses": [],  # the chart's class would become a second default
            },
        )

    def disk_credentials(self, settings: CloudSettings, journal: Journal) -> StoredToken:
        return StoredToken(DRIVER_TOKEN, "--cloud-disks")

    def control_role(self, requested: str) -> str:
        if requested not in ("", TOKEN):
            raise InventoryError(
                f"--control-role {requested} cannot be used with hetzner",
                why="Hetzner has no roles or instance profiles",
                next_step=f"Set {CONTROLLER_TOKEN} to an API token for the masters, and use --control-role {TOKEN}.",
            )
        return TOKEN if given_token(CONTROLLER_TOKEN) else requested

    def controller_credentials(self, settings: CloudSettings) -> ControllerToken:
        return ControllerToken(settings.cluster_id)

    def autoscaler_credentials(self, cluster: str, settings: CloudSettings, journal: Journal) -> AutoscalerToken:
        return AutoscalerToken(settings.cluster_id)

    def capacity(self, record: ClusterRecord, machine: MachineSettings) -> dict[str, str]:
        return capacity(machine.instance_types[0])
