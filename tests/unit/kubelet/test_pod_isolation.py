"""A Pod's files, volumes and errors affect only that Pod, and the kubelet enforces the rules that a Pod can bypass."""

import dataclasses
import os
from pathlib import Path
from types import SimpleNamespace
from typing import Any, cast

import pytest

from cluster.kubelet.configuration import KubeletSettings, from_configuration
from cluster.kubelet.containers.environment import PodFacts
from cluster.kubelet.containers.specs import security
from cluster.kubelet.containers.termination_message import read_termination_message
from cluster.kubelet.kubelet import Kubelet
from cluster.kubelet.node.garbage_collection import images_to_remove
from cluster.kubelet.pods.api_objects import ApiObjects
from cluster.kubelet.pods.worker import PodWorker
from cluster.kubelet.resources.cgroups import CgroupTree
from cluster.kubelet.resources.pid_limits import limit_pids
from cluster.kubelet.runtime.interface import TERMINATION_PATH_ANNOTATION, Image, Mount
from cluster.kubelet.volumes.atomic_writer import FileContent, write_files
from cluster.kubelet.volumes.disk_usage import use_below
from cluster.kubelet.volumes.manager import Volumes
from cluster.kubelet.volumes.ownership import apply_fs_group
from cluster.kubelet.volumes.volume import VolumeError
from cluster.machinery.objects import Object
from cluster.settings import WEB_DEMO_IMAGE
from tests.fakes.fake_runtime import FakeRuntime
from tests.unit.process.deep_trees import DEPTH, nest

FACTS = PodFacts((), (), "n", {})
IMAGE = Image("sha256:1", ("web:1",), ("web@sha256:2",), 10)
CLAIM = {"persistentVolumeClaim": {"claimName": "c"}}


def pod(uid: str, source: Object, *others: Object, phase: str = "Pending") -> Object:
    container = {"name": "main", "image": "i", "volumeMounts": [{"name": "v", "mountPath": "/v"}]}
    return {
        "metadata": {"name": uid, "namespace": "ns", "uid": uid},
        "spec": {"containers": [container], "volumes": [{"name": "v", **source}, *others]},
        "status": {"phase": phase},
    }


def volumes_on(node: str, directory: Path, **spec: Any) -> Volumes:
    """Return the volumes of a node that can read a bound claim whose hostPath PersistentVolume has this spec."""

    class Api:
        async def get(self, resource: Any, name: str, namespace: str = "") -> Object:
            if resource.plural == "persistentvolumeclaims":
                return {
                    "metadata": {"name": name, "uid": "1"},
                    "spec": {"volumeName": "pv"},
                    "status": {"phase": "Bound"},
                }
            source = {"hostPath": {"path": str(directory)}, "claimRef": {"uid": "1"}}
            return {"metadata": {"name": name}, "spec": {**source, **spec}}

    labels = {"metadata": {"name": node, "labels": {"host": node}}}
    return Volumes(directory / "pods", ApiObjects(cast(Any, Api())), node=lambda: labels)


async def test_deeply_nested_volume_is_measured_changed_and_deleted(tmp_path: Path) -> None:
    volumes = Volumes(tmp_path, None)
    path = (await volumes.set_up(pod("p", {"emptyDir": {}}), FACTS, {}))["v"].path
    nest(path)
    assert use_below(path).inodes == DEPTH + 1
    changed: list[None] = []
    apply_fs_group(path, os.getegid(), count=lambda: changed.append(None))
    assert len(changed) == DEPTH + 2
    await volumes.tear_down("p")
    assert not volumes.pod_dir("p").exists()


def test_deeply_nested_projected_file_is_rejected(tmp_path: Path) -> None:
    with pytest.raises(ValueError, match="more than 100 path components"):
        write_files(tmp_path, {"d/" * 1500 + "f": FileContent(b"", 0o644)})


def test_termination_message_in_a_fifo_is_empty(tmp_path: Path) -> None:
    os.mkfifo(tmp_path / "fifo")
    mounts = [Mount("/last", str(tmp_path / "fifo"))]
    run = SimpleNamespace(annotations={TERMINATION_PATH_ANNOTATION: "/last"}, mounts=mounts, reason="")
    assert read_termination_message(cast(Any, run)) == ""


async def test_unused_volumes_are_not_set_up(tmp_path: Path) -> None:
    unused = [
        {"name": "secret", "secret": {"secretName": "missing"}},
        {"name": "host", "hostPath": {"path": str(tmp_path / "missing"), "type": "Directory"}},
        {"name": "claim", **CLAIM},
    ]
    obj = pod("p", {"emptyDir": {}}, *unused, {"name": "env", "emptyDir": {}})
    obj["spec"]["containers"][0]["env"] = [{"name": "A", "valueFrom": {"fileKeyRef": {"volumeName": "env"}}}]
    assert sorted(await Volumes(tmp_path, None).set_up(obj, FACTS, {})) == ["env", "v"]


async def test_volume_is_mounted_only_where_its_node_affinity_allows(tmp_path: Path) -> None:
    term = {"matchExpressions": [{"key": "host", "operator": "In", "values": ["a"]}]}
    affinity = {"required": {"nodeSelectorTerms": [term]}}
    assert await volumes_on("a", tmp_path, nodeAffinity=affinity).set_up(pod("p", CLAIM), FACTS, {})
    elsewhere = volumes_on("b", tmp_path, nodeAffinity=affinity)
    with pytest.raises(VolumeError, match='NodeAffinity check failed for volume "pv" : no matching'):
        await elsewhere.set_up(pod("p", CLAIM), FACTS, {})
    assert await elsewhere.set_up(pod("p", CLAIM, phase="Running"), FACTS, {})


async def test_read_write_once_pod_volume_has_one_pod_also_after_a_restart(tmp_path: Path) -> None:
    before, after = (volumes_on("a", tmp_path, accessModes=["ReadWriteOncePod"]) for _ in range(2))
    await before.set_up(pod("first", CLAIM), FACTS, {})
    with pytest.raises(VolumeError, match="already in use by another pod"):
        await after.set_up(pod("second", CLAIM), FACTS, {})
    assert await after.set_up(pod("first", CLAIM), FACTS, {})
    await after.tear_down("first")
    assert await after.set_up(pod("second", CLAIM), FACTS, {})


async def test_error_in_a_periodic_action_stays_with_its_pod(tmp_path: Path) -> None:
    kubelet = Kubelet(KubeletSettings(node_name="n", root_dir=str(tmp_path)), FakeRuntime(), None)
    events, visited = [], []
    recorder = SimpleNamespace(record=lambda obj, _, reason, text: events.append((obj["metadata"]["uid"], reason)))
    node = dataclasses.replace(kubelet.node, recorder=cast(Any, recorder))
    kubelet.workers.update({uid: PodWorker(node, pod(uid, {"emptyDir": {}})) for uid in ("bad", "good")})

    async def action(worker: PodWorker) -> None:
        if worker.uid == "bad":
            raise RecursionError
        visited.append(worker.uid)

    await kubelet._for_each_pod("check", action)
    assert (events, visited) == ([("bad", "FailedSync")], ["good"])


@pytest.mark.parametrize(
    ("default", "given", "expected"),
    [(False, None, "Unconfined"), (True, None, "RuntimeDefault"), (True, {"type": "Unconfined"}, "Unconfined")],
)
async def test_seccomp_default(tmp_path: Path, default: bool, given: Object | None, expected: str) -> None:
    settings = KubeletSettings(node_name="n", root_dir=str(tmp_path), **from_configuration({"seccompDefault": default}))
    view = Kubelet(settings, FakeRuntime(), None).node.view
    container = {"name": "main", "securityContext": {"seccompProfile": given}}
    profile = security(pod("p", {}), container, IMAGE, view).seccomp
    assert profile is not None
    assert dataclasses.astuple(profile)[0] == expected


@pytest.mark.parametrize(("hierarchy", "marker"), [("pids", "none"), ("", "cgroup.controllers")], ids=["v1", "v2"])
@pytest.mark.parametrize(("limit", "expected"), [(100, "100"), (-1, "max")])
def test_pod_pids_limit(tmp_path: Path, hierarchy: str, marker: str, limit: int, expected: str) -> None:
    (tmp_path / marker).touch()
    file = tmp_path / hierarchy / "kubepods/besteffort/podp/pids.max"
    file.parent.mkdir(parents=True)
    file.write_text("max")
    limit_pids(CgroupTree(tmp_path), pod("p", {}), from_configuration({"podPidsLimit": limit})["pod_pids_limit"])
    assert file.read_text() == expected


@pytest.mark.parametrize("reference", [IMAGE.id, *IMAGE.tags, *IMAGE.digests])
def test_image_in_use_is_kept(reference: str) -> None:
    assert images_to_remove([IMAGE], set(), {}, 1, "pause") == [IMAGE]
    assert images_to_remove([IMAGE], {reference}, {}, 1, "pause") == []


def test_images_of_the_release_are_kept() -> None:
    assert images_to_remove([dataclasses.replace(IMAGE, tags=(WEB_DEMO_IMAGE,))], set(), {}, 1, "pause") == []
