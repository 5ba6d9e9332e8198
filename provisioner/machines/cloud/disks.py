"""What a cloud's CSI driver needs: a StorageClass, Helm values and credentials."""

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any, Protocol

from cluster.machinery.objects import Object

NAMESPACE, SECRET = "kube-system", "hanse-cloud-disks"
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


class DiskCredentials(Protocol):
    """The source of the driver's credentials. Methods may block, and raise ProvisionError."""

    def check(self) -> None:
        """Raise an error if credentials cannot be provided. Changes nothing."""

    def is_current(self, stored: Mapping[str, bytes]) -> bool:
        """Return whether the data of the Secret can stay."""

    def issue(self) -> Mapping[str, str]:
        """Return new data for the Secret."""

    def created(self) -> str:
        """Describe what `issue` may have created in the cloud, or return "". Does not call the cloud."""

    def delete(self) -> None:
        """Delete what `issue` created. Idempotent."""
