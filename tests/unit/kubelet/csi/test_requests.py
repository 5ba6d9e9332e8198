"""CSI request fields, and whether the kubelet or the driver applies fsGroup."""

import pytest

from cluster.kubelet.csi.requests import CsiSource, capability, kubelet_applies_fs_group, of_claim, of_pod_volume
from cluster.kubelet.volumes.claims import BoundVolume
from tests.csi_driver import DirectoryDriver
from tests.unit.kubelet.csi.kubelet_side import Api, claim, kubelet, pod


@pytest.mark.parametrize(
    ("mode", "coarse", "fine"),
    [("ReadWriteOnce", 1, 7), ("ReadWriteOncePod", 1, 6), ("ReadOnlyMany", 3, 3), ("ReadWriteMany", 5, 5)],
)
def test_access_modes(mode, coarse, fine):
    source = CsiSource("d", "h", "n", access_modes=(mode,))
    assert capability(source, fine_modes=False).access_mode.mode == coarse
    assert capability(source, fine_modes=True).access_mode.mode == fine


@pytest.mark.parametrize(
    ("policy", "source", "given"),
    [
        ("File", {}, True),
        ("None", {"fs_type": "ext4"}, False),
        ("ReadWriteOnceWithFSType", {"fs_type": "ext4"}, True),
        ("ReadWriteOnceWithFSType", {}, False),
        ("", {"fs_type": "ext4", "access_modes": ("ReadWriteMany",)}, False),
        ("File", {"read_only": True}, False),
        ("File", {"is_block": True}, False),
    ],
)
def test_when_kubelet_applies_fs_group(policy, source, given):
    assert kubelet_applies_fs_group(CsiSource("d", "h", "n", **source), policy) is given


def test_sources_of_claims_and_inline_volumes():
    csi = {
        "driver": "ebs.csi.aws.com", "volumeHandle": "vol-1", "fsType": "xfs", "volumeAttributes": {"a": "b"},
        "nodeStageSecretRef": {"name": "s", "namespace": "kube-system"},
    }  # fmt: skip
    volume = {"metadata": {"name": "pv"}, "spec": {"csi": csi, "mountOptions": ["noatime"], "volumeMode": "Block"}}
    request = of_claim(BoundVolume(volume, {}, True))
    assert (request.handle, request.read_only, request.stage_secret) == ("vol-1", True, ("kube-system", "s"))
    assert capability(request, fine_modes=False).HasField("block")
    pod = {"metadata": {"uid": "u1", "namespace": "lab"}}
    own = {"name": "keys", "csi": {"driver": "secrets", "nodePublishSecretRef": {"name": "s"}}}
    request = of_pod_volume(pod, own)
    assert (request.publish_secret, request.is_ephemeral) == (("lab", "s"), True)
    assert request.handle == "csi-c3bf8f942d626a59b873384df4051b4d37059545688ebe376d260bd35cb13540"


@pytest.mark.parametrize("read_only", [False, True])
async def test_publish_request_has_the_read_only_flag_of_the_volume(directory, read_only):
    api = Api()
    async with DirectoryDriver(directory, mounts=False).running() as driver, kubelet(directory, api, driver) as service:
        await service.volumes.claimed(pod("p1"), claim("Filesystem")._replace(read_only=read_only))
    [published] = [request for request in driver.requests if type(request).__name__ == "PublishRequest"]
    assert published.readonly == read_only
