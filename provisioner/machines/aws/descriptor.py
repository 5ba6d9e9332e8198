"""The descriptor of AWS (`--provider aws`)."""

import functools

from inventory.model import Provider
from inventory.pools.model import MachineSettings
from inventory.sources.cloud import CloudSettings
from provisioner.journal import Journal
from provisioner.machines.aws.autoscaler_user import AutoscalerUser
from provisioner.machines.aws.choose import capacity, choose
from provisioner.machines.aws.cluster_resources import machine_resources, network_resources
from provisioner.machines.aws.disk_user import ACCESS_KEY, KEY_ID, DriverUser
from provisioner.machines.aws.driver import AwsDriver
from provisioner.machines.aws.images import find_image
from provisioner.machines.aws.observe import CLUSTER_TAG, interrupted_hosts
from provisioner.machines.aws.session import Session
from provisioner.machines.cloud.descriptor import CloudDescriptor, settings_of
from provisioner.machines.cloud.disks import SECRET, DiskDriver
from provisioner.machines.descriptor import Feature
from provisioner.state import ClusterHome, ClusterRecord


class AwsDescriptor(CloudDescriptor):
    provider = Provider.AWS
    title = "AWS"
    features = frozenset(
        {
            Feature.PROFILE,
            Feature.SUBNETS,
            Feature.PRIVATE,
            Feature.DNS_NAME,
            Feature.SPOT,
            Feature.CONTROL_ROLE,
            Feature.DISK_SIZE,
        }
    )
    csi_driver = "ebs.csi.aws.com"
    etcd_gib = 20
    choose = staticmethod(choose)
    network_resources = staticmethod(network_resources)
    machine_resources = staticmethod(machine_resources)

    def image_exists(self, settings: CloudSettings) -> bool:
        return find_image(Session(settings.region, settings.profile), settings.image) is not None

    def driver(self, home: ClusterHome, cluster: str, settings: CloudSettings) -> AwsDriver:
        return AwsDriver(Session(settings.region, settings.profile), cluster, settings, home.ssh_key)

    def disk_driver(self, settings: CloudSettings) -> DiskDriver:
        return DiskDriver(
            name=self.csi_driver,
            storage_class="gp3",
            parameters={"type": "gp3", "encrypted": "true"},
            chart="aws-ebs-csi-driver",
            repository="https://kubernetes-sigs.github.io/aws-ebs-csi-driver",
            values={
                "awsAccessSecret": {"name": SECRET, "keyId": KEY_ID, "accessKey": ACCESS_KEY},
                # `provision destroy` finds the disks by this tag.
                "controller": {"region": settings.region, "extraVolumeTags": {CLUSTER_TAG: settings.cluster_id}},
                # Pods cannot reach the metadata service. Without it, the driver does not count a host's etcd disk.
                "node": {"metadataSources": "kubernetes", "reservedVolumeAttachments": 2, "enableWindows": False},
            },
        )

    def disk_credentials(self, settings: CloudSettings, journal: Journal) -> DriverUser:
        return DriverUser(settings, journal)

    def autoscaler_credentials(self, cluster: str, settings: CloudSettings, journal: Journal) -> AutoscalerUser:
        return AutoscalerUser(cluster, settings, journal)

    def capacity(self, record: ClusterRecord, machine: MachineSettings) -> dict[str, str]:
        settings = settings_of(record)
        return capacity(_lasting_session(settings.region, settings.profile), machine.instance_types[0])

    def interrupted_hosts(self, record: ClusterRecord) -> set[str]:
        settings = settings_of(record)
        return interrupted_hosts(_lasting_session(settings.region, settings.profile), settings.cluster_id)


@functools.cache
def _lasting_session(region: str, profile: str) -> Session:
    """The autoscaler polls, and creating a client takes far more CPU time than a call."""
    return Session(region, profile)
