"""In-tree cloud volumes are translated to CSI volumes as upstream does."""

import pytest

from cluster.api.storage.cloud_volumes import OLD_ZONE, ZONE, as_csi, inline_volume_as_csi
from cluster.api.storage.matching import volume_reaches_node
from cluster.machinery.objects import Object

DISK = "/subscriptions/s/resourceGroups/g/providers/Microsoft.Compute/disks/d"


@pytest.mark.parametrize(
    ("source", "labels", "driver", "handle", "attributes"),
    [
        ({"awsElasticBlockStore": {"volumeID": "aws://eu-central-1a/vol-1", "fsType": "ext4"}}, {},
         "ebs.csi.aws.com", "vol-1", {"partition": "0"}),
        ({"awsElasticBlockStore": {"volumeID": "vol-2", "partition": 3}}, {},
         "ebs.csi.aws.com", "vol-2", {"partition": "3"}),
        ({"gcePersistentDisk": {"pdName": "pd"}}, {ZONE: "us-east1-a"},
         "pd.csi.storage.gke.io", "projects/UNSPECIFIED/zones/us-east1-a/disks/pd", {"partition": ""}),
        ({"gcePersistentDisk": {"pdName": "pd", "partition": 1}}, {OLD_ZONE: "us-east1-a__us-east1-b"},
         "pd.csi.storage.gke.io", "projects/UNSPECIFIED/regions/us-east1/disks/pd", {"partition": "1"}),
        ({"azureDisk": {"diskName": "d", "diskURI": DISK, "fsType": "xfs", "cachingMode": "None"}}, {},
         "disk.csi.azure.com", DISK, {"kind": "Managed", "cachingmode": "None", "fstype": "xfs"}),
        ({"azureFile": {"shareName": "files", "secretName": "azure-storage-account-a-secret"}}, {},
         "file.csi.azure.com", "#a#files#old#lab", {"sharename": "files"}),
        ({"cinder": {"volumeID": "c-1"}}, {}, "cinder.csi.openstack.org", "c-1", None),
        ({"portworxVolume": {"volumeID": "p-1"}}, {}, "pxd.portworx.com", "p-1", None),
        ({"vsphereVolume": {"volumePath": "[ds] a.vmdk", "storagePolicyName": "gold"}}, {},
         "csi.vsphere.vmware.com", "[ds] a.vmdk", {"storagepolicyname": "gold"}),
    ],
)  # fmt: skip
def test_each_in_tree_kind_maps_to_its_csi_driver(
    source: Object, labels: Object, driver: str, handle: str, attributes: Object | None
) -> None:
    spec = {"capacity": {"storage": "1Gi"}, "claimRef": {"namespace": "lab", "name": "data"}}
    volume = {"metadata": {"name": "old", "labels": labels}, "spec": {**spec, **source}}
    spec_as_csi = as_csi(volume)["spec"]
    assert spec_as_csi.keys() == {*spec, "csi"}
    csi = spec_as_csi["csi"]
    assert (csi["driver"], csi["volumeHandle"], csi.get("volumeAttributes")) == (driver, handle, attributes)
    [original] = source.values()
    assert csi.get("fsType") == original.get("fsType")


def test_other_volumes_are_unchanged() -> None:
    volume: Object = {"metadata": {"name": "files"}, "spec": {"nfs": {"server": "s", "path": "/"}}}
    assert as_csi(volume) is volume


def test_legacy_zone_affinity_matches_current_node_labels() -> None:
    here = {"key": OLD_ZONE, "operator": "In", "values": ["a"]}
    affinity = {"required": {"nodeSelectorTerms": [{"matchExpressions": [here]}]}}
    disk = {"awsElasticBlockStore": {"volumeID": "vol-1"}, "nodeAffinity": affinity}
    volume = {"metadata": {"name": "old"}, "spec": disk}
    assert volume_reaches_node(volume, {ZONE: "a"})
    assert not volume_reaches_node(volume, {ZONE: "b"})


@pytest.mark.parametrize(
    ("source", "name", "handle", "mode"),
    [
        ({"awsElasticBlockStore": {"volumeID": "aws://a/vol-1"}}, "ebs.csi.aws.com-vol-1", "vol-1", "ReadWriteOnce"),
        ({"gcePersistentDisk": {"pdName": "pd"}},
         "pd.csi.storage.gke.io-pd", "projects/UNSPECIFIED/zones/UNSPECIFIED/disks/pd", "ReadWriteOnce"),
        ({"gcePersistentDisk": {"pdName": "pd", "readOnly": True}},
         "pd.csi.storage.gke.io-pd", "projects/UNSPECIFIED/zones/UNSPECIFIED/disks/pd", "ReadOnlyMany"),
        ({"azureDisk": {"diskName": "d", "diskURI": DISK}}, DISK, DISK, "ReadWriteOnce"),
        ({"azureFile": {"shareName": "files", "secretName": "azure-storage-account-a-secret"}},
         "#a#files#mine#lab", "#a#files#mine#lab", "ReadWriteMany"),
        ({"cinder": {"volumeID": "c-1"}}, "cinder.csi.openstack.org-c-1", "c-1", "ReadWriteOnce"),
        ({"portworxVolume": {"volumeID": "p-1"}}, "pxd.portworx.com-p-1", "p-1", "ReadWriteOnce"),
        ({"vsphereVolume": {"volumePath": "[ds] a/b.vmdk"}},
         "csi.vsphere.vmware.com-[ds] a/b.vmdk", "[ds] a/b.vmdk", "ReadWriteOnce"),
    ],
)  # fmt: skip
def test_inline_volume_is_translated_to_csi(source: Object, name: str, handle: str, mode: str) -> None:
    """Names, handles and modes match upstream's TranslateInTreeInlineVolumeToCSI."""
    disk = inline_volume_as_csi({"name": "mine", **source}, "lab")
    assert disk is not None
    spec = disk["spec"]
    assert (disk["metadata"]["name"], spec["csi"]["volumeHandle"], spec["accessModes"]) == (name, handle, [mode])
    assert spec.keys() == {"accessModes", "volumeMode", "csi"}, "an attachment may say no more of it"


def test_other_inline_volumes_are_not_translated() -> None:
    assert inline_volume_as_csi({"name": "cache", "emptyDir": {}}, "lab") is None
