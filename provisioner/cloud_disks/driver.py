"""What each cloud's CSI driver needs, according to its Helm chart. Pure."""

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any

from cluster.machinery.objects import Object
from inventory.model import Provider
from inventory.sources.cloud import CloudSettings
from provisioner.machines.aws.observe import CLUSTER_TAG

NAMESPACE, SECRET = "kube-system", "hanse-cloud-disks"
KEY_ID, ACCESS_KEY, TOKEN = "key_id", "access_key", "token"
"""The keys in the Secret."""
MANAGED = {"hanse.io/cloud-disks": "true"}
"""The label of the objects that Hanse created, and may therefore delete."""


@dataclass(frozen=True, kw_only=True, slots=True)
class DiskDriver:
    name: str
    storage_class: str
    parameters: Mapping[str, str]
    chart: str
    repository: str
    values: Mapping[str, Any]

    def storage_class_object(self) -> Object:
        return {
            "apiVersion": "storage.k8s.io/v1",
            "kind": "StorageClass",
            "metadata": {"name": self.storage_class, "labels": MANAGED},
            "provisioner": self.name,
            "parameters": dict(self.parameters),
            "volumeBindingMode": "WaitForFirstConsumer",  # a disk must be in the zone of its Pod
            "allowVolumeExpansion": True,
            "reclaimPolicy": "Delete",
        }


def disk_driver(provider: Provider, settings: CloudSettings) -> DiskDriver:
    own = {CLUSTER_TAG: settings.cluster_id}  # `provision destroy` finds the disks by this tag
    if provider is Provider.HETZNER:
        return DiskDriver(
            name="csi.hetzner.cloud",
            storage_class="hcloud-volumes",
            parameters={},
            chart="hcloud-csi",
            repository="https://charts.hetzner.cloud",
            values={
                "controller": {
                    "hcloudToken": {"existingSecret": {"name": SECRET, "key": TOKEN}},
                    "hcloudVolumeDefaultLocation": settings.zones[0],
                    "volumeExtraLabels": own,
                },
                "storageClasses": [],  # the chart's class would become a second default
            },
        )
    return DiskDriver(
        name="ebs.csi.aws.com",
        storage_class="gp3",
        parameters={"type": "gp3", "encrypted": "true"},
        chart="aws-ebs-csi-driver",
        repository="https://kubernetes-sigs.github.io/aws-ebs-csi-driver",
        values={
            "awsAccessSecret": {"name": SECRET, "keyId": KEY_ID, "accessKey": ACCESS_KEY},
            "controller": {"region": settings.region, "extraVolumeTags": own},
            # Pods cannot reach the metadata service. Without it, the driver does not count a host's etcd disk.
            "node": {"metadataSources": "kubernetes", "reservedVolumeAttachments": 2, "enableWindows": False},
        },
    )
