"""Volume fields that take effect or are rejected, and are never ignored."""

from pathlib import Path

import pytest

from cluster.kubelet.volumes.container_mounts import container_mounts
from cluster.kubelet.volumes.empty_dirs import huge_page_size, make_empty_dir, memory_size
from cluster.kubelet.volumes.volume import Volume, VolumeError

MIB = 2**20


def pod(*limits, **spec):
    return {"spec": {"containers": [{"name": "c", "resources": {"limits": limit}} for limit in limits], **spec}}


@pytest.mark.parametrize(
    ("given", "source", "size"),
    [
        (pod({}), {}, 1000),
        (pod({}), {"sizeLimit": "5Mi"}, 5),
        (pod({}), {"sizeLimit": "5Ti"}, 1000),
        (pod({"memory": "10Mi"}, {"memory": "20Mi"}), {"sizeLimit": "50Mi"}, 30),
        (pod({"memory": "10Mi"}, {}), {}, 1000),
        (pod({}, resources={"limits": {"memory": "40Mi"}}), {}, 40),
    ],
)
def test_size_of_a_volume_in_memory(given, source, size):
    assert memory_size(given, source, 1000 * MIB) == size * MIB


def test_huge_page_size_follows_the_requests():
    both = pod({"hugepages-2Mi": "4Mi"}, {"hugepages-1Gi": "1Gi"})
    assert huge_page_size(pod({"hugepages-2Mi": "4Mi"}), "HugePages") == 2 * MIB
    assert huge_page_size(both, "HugePages-1Gi") == 1024 * MIB
    with pytest.raises(VolumeError, match="several huge page sizes"):
        huge_page_size(both, "HugePages")


@pytest.mark.parametrize(
    ("medium", "why"), [("memory", "unknown storage medium"), ("HugePages", "requests huge pages")]
)
def test_unusable_medium_does_not_fall_back_to_the_disk(tmp_path, medium, why):
    for _ in range(2):
        with pytest.raises(VolumeError, match=why):
            make_empty_dir(tmp_path / "volume", tmp_path / "ready", pod({}), {"medium": medium}, None, MIB)


def test_sub_path_expression_needs_its_variables(tmp_path):
    container = {"name": "c", "volumeMounts": [{"name": "v", "mountPath": "/v", "subPathExpr": "$(A)/$(B)/$$(C)"}]}
    with pytest.raises(VolumeError, match=r"missing value for A, B$"):
        container_mounts(container, {"v": Volume(Path(tmp_path))}, {"B": ""}, tmp_path)
