"""Detection of pods that exceed their ephemeral storage limits."""

import os
from pathlib import Path

import pytest

from cluster.kubelet.volumes import disk_usage
from cluster.kubelet.volumes.disk_usage import bytes_below
from cluster.kubelet.volumes.storage_limits import PodDisk, exceeded_limit, has_limits
from cluster.machinery.objects import Object

MI = 1 << 20


def pod(size: str = "", **limits: str) -> Object:
    containers = [
        {"name": name, "resources": {"limits": {"ephemeral-storage": limit}} if limit else {}}
        for name, limit in (limits or {"main": ""}).items()
    ]
    volumes = [{"name": "cache", "emptyDir": {"sizeLimit": size} if size else {}}]
    return {
        "metadata": {"name": "p", "namespace": "ns", "uid": "u"},
        "spec": {"containers": containers, "volumes": volumes},
    }


@pytest.mark.parametrize(
    ("limited", "used", "message"),
    [
        (
            pod("20Mi"),
            PodDisk(60 * MI, {"cache": 60 * MI}),
            'Usage of EmptyDir volume "cache" exceeds the limit "20Mi". ',
        ),
        (pod("20Mi"), PodDisk(60 * MI, {"cache": 20 * MI}), ""),
        (pod(), PodDisk(60 * MI, {"cache": 60 * MI}), ""),
        (pod("0"), PodDisk(60 * MI, {"cache": 60 * MI}), ""),
        (
            pod(a="20Mi", b="10Mi"),
            PodDisk(31 * MI, {}, {"a": 15 * MI, "b": 5 * MI}),
            "Pod ephemeral local storage usage exceeds the total limit of containers 30Mi. ",
        ),
        (
            pod(a="20Mi", b="10Mi"),
            PodDisk(20 * MI, {}, {"a": 5 * MI, "b": 15 * MI}),
            'Container b exceeded its local ephemeral storage limit "10Mi". ',
        ),
        (pod(a="20Mi", b="10Mi"), PodDisk(20 * MI, {}, {"a": 15 * MI, "b": 5 * MI}), ""),
    ],
)
def test_eviction_message_names_the_exceeded_limit(limited: Object, used: PodDisk, message: str) -> None:
    assert exceeded_limit(limited, used) == message


def test_only_pods_with_limits_are_measured() -> None:
    assert [has_limits(p) for p in (pod(), pod("1Gi"), pod(a="1Gi"))] == [False, True, True]


def test_files_count_as_du_counts_them(tmp_path: Path) -> None:
    (tmp_path / "deep").mkdir()
    (tmp_path / "deep" / "file").write_bytes(os.urandom(100_000))
    once = bytes_below(tmp_path)
    assert 100_000 <= once < 120_000
    os.link(tmp_path / "deep" / "file", tmp_path / "again")
    (tmp_path / "link").symlink_to("deep/file")
    assert bytes_below(tmp_path) - once < 8192
    assert bytes_below(tmp_path / "absent") == 0


def test_a_claim_on_the_same_disk_is_not_the_pods_own_use(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    claimed = tmp_path / "volumes" / "pv-1"
    claimed.mkdir(parents=True)
    (claimed / "table").write_bytes(bytes(MI))
    before = bytes_below(tmp_path)
    monkeypatch.setattr(disk_usage, "mounts_below", lambda _: [str(claimed)])
    assert bytes_below(tmp_path) <= before - MI
    assert bytes_below(claimed) >= MI
