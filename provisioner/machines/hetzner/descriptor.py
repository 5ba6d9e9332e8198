"""The descriptor of Hetzner Cloud (`--provider hetzner`)."""

from inventory.model import ClusterSpec, HostSpec, Provider
from inventory.sources.cloud import CloudSettings
from provisioner.journal import Journal
from provisioner.machines.cloud.descriptor import CloudDescriptor
from provisioner.machines.cloud.disks import SECRET, DiskDriver
from provisioner.machines.cloud.driver import CloudResource
from provisioner.machines.cloud.options import Choices, CloudOptions
from provisioner.machines.hetzner import choose, cluster_resources
from provisioner.machines.hetzner.disk_token import SECRET_KEY, DriverToken
from provisioner.machines.hetzner.driver import HetznerDriver
from provisioner.machines.hetzner.observe import CLUSTER_LABEL
from provisioner.state import ClusterHome


class HetznerDescriptor(CloudDescriptor):
    provider = Provider.HETZNER
    title = "Hetzner"
    csi_driver = "csi.hetzner.cloud"
    firewalls_load_balancers = False

    def choose(self, options: CloudOptions) -> Choices:
        return choose.choose(options)

    def image_exists(self, settings: CloudSettings) -> bool:
        return choose.image_exists(settings.image)

    def driver(self, home: ClusterHome, cluster: str, settings: CloudSettings) -> HetznerDriver:
        return HetznerDriver(cluster, settings.cluster_id, home.ssh_key)

    def network_resources(self, spec: ClusterSpec, settings: CloudSettings) -> list[CloudResource]:
        return cluster_resources.network_resources(spec, settings)

    def machine_resources(self, host: HostSpec, settings: CloudSettings, identity: str) -> list[CloudResource]:
        return cluster_resources.machine_resources(host, settings, identity)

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

    def disk_credentials(self, settings: CloudSettings, journal: Journal) -> DriverToken:
        return DriverToken()
