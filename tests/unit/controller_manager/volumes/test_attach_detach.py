"""The attach/detach controller, with simulated drivers and kubelets."""

import asyncio
import contextlib
from collections.abc import AsyncIterator
from typing import Any

import pytest

from cluster.api import resources
from cluster.api.storage.attachments import attachment_name
from cluster.client.metrics import exposition
from cluster.controller_manager.volumes.attach_detach import ATTACHMENTS, multi_attach_message
from cluster.controller_manager.volumes.attachable import needs_volumes
from cluster.machinery.objects import Object, copy_object
from tests.fakes import virtual_time
from tests.fakes.controller_world import managed
from tests.fakes.memory_api import Change, Faults, MemoryApi

CLAIMS = resources.named("persistentvolumeclaims")
VOLUMES = resources.named("persistentvolumes")
DRIVERS = resources.named("csidrivers.storage.k8s.io")
EVENTS = resources.named("events")
DRIVER = "disks.example.com"
CONTROLLER = "persistentvolume-attach-detach-controller"
NAME = f"kubernetes.io/csi/{DRIVER}^vol-1"
DATA: Object = {"name": "data", "persistentVolumeClaim": {"claimName": "data"}}
LITTLE = 5.0
"""Seconds for the controller to become idle."""
TAINT = {"key": "node.kubernetes.io/out-of-service", "value": "nodeshutdown", "effect": "NoExecute"}


class Attacher:
    """A fake external-attacher that completes attachments and detachments."""

    def __init__(self, api: MemoryApi, error: str = "") -> None:
        self._api, self._error = api, error
        self._tasks: set[asyncio.Task[None]] = set()
        api.store.listeners.append(self._on_change)

    def _on_change(self, change: Change) -> None:
        if change.place == ATTACHMENTS.qualified and change.type != "DELETED":
            task = asyncio.get_running_loop().create_task(self._serve(change.entry.decode()))
            self._tasks.add(task)
            task.add_done_callback(self._tasks.discard)

    async def _serve(self, attachment: Object) -> None:
        name, metadata = attachment["metadata"]["name"], attachment["metadata"]
        if metadata.get("deletionTimestamp"):
            if metadata.get("finalizers"):
                await self._api.patch(ATTACHMENTS, "", name, {"metadata": {"finalizers": None}})
        elif not metadata.get("finalizers"):
            await self._api.patch(ATTACHMENTS, "", name, {"metadata": {"finalizers": ["external-attacher/x"]}})
        elif not attachment.get("status", {}).get("attached"):
            error = {"attached": False, "attachError": {"message": self._error}}
            status = error if self._error else {"attached": True}
            await self._api.patch(ATTACHMENTS, "", name, {"status": status}, subresource="status")


@contextlib.asynccontextmanager
async def attaching(*nodes: str, modes: tuple[str, ...] = ("ReadWriteOnce",)) -> AsyncIterator[MemoryApi]:
    api = await cluster_of(*nodes, modes=modes)
    async with managed(api, CONTROLLER):
        yield api


async def cluster_of(*nodes: str, modes: tuple[str, ...] = ("ReadWriteOnce",)) -> MemoryApi:
    """Return a cluster with one volume, bound to the claim `data`."""
    api = MemoryApi()
    for name in nodes:
        await api.create(resources.NODES, {"metadata": {"name": name}})
        await report_node_status(api, name)
    holder = {"kind": "PersistentVolumeClaim", "namespace": "default", "name": "data"}
    source = {"driver": DRIVER, "volumeHandle": "vol-1"}
    size, modes_ = {"storage": "1Gi"}, list(modes)
    volume = {"capacity": size, "accessModes": modes_, "csi": source, "claimRef": holder}
    await api.create(VOLUMES, {"metadata": {"name": "pv"}, "spec": volume})
    claim = {"accessModes": modes_, "resources": {"requests": size}, "volumeName": "pv"}
    await api.create(CLAIMS, {"metadata": {"name": "data", "namespace": "default"}, "spec": claim})
    return api


async def report_node_status(api: MemoryApi, name: str, *in_use: str, ready: str = "True") -> None:
    """Report a node's status as its kubelet would."""
    status = {"conditions": [{"type": "Ready", "status": ready}], "volumesInUse": list(in_use) or None}
    await api.patch(resources.NODES, "", name, {"status": status}, subresource="status")


async def run_pod(api: MemoryApi, name: str, node: str, volume: Object = DATA) -> None:
    spec = {"containers": [{"name": "main", "image": "v1"}], "volumes": [volume], "nodeName": node}
    await api.create(resources.PODS, {"metadata": {"name": name, "namespace": "default"}, "spec": spec})
    running = {"name": "main", "image": "v1", "imageID": "", "restartCount": 0, "ready": True, "state": {"running": {}}}
    status = {"phase": "Running", "containerStatuses": [running]}
    await api.patch(resources.PODS, "default", name, {"status": status}, subresource="status")


async def end_pod(api: MemoryApi, name: str) -> None:
    await api.delete(resources.PODS, "default", name, {"gracePeriodSeconds": 0})
    await asyncio.sleep(LITTLE)


def attached_to(api: MemoryApi) -> list[str]:
    return sorted(attachment["spec"]["nodeName"] for attachment in api.list(ATTACHMENTS))


def may_mount(api: MemoryApi, node: str) -> list[str]:
    obj = api.get(resources.NODES, "", node)
    assert obj is not None
    return [volume["name"] for volume in obj["status"].get("volumesAttached") or ()]


def events(api: MemoryApi) -> list[tuple[str, str]]:
    return [(event["reason"], event["message"]) for event in api.list(EVENTS)]


def test_a_volume_is_attached_for_its_pod_and_detached_after_it() -> None:
    async def play() -> None:
        async with attaching("a") as api:
            Attacher(api)
            await run_pod(api, "db", "a")
            await asyncio.sleep(LITTLE)
            [attachment] = api.list(ATTACHMENTS)
            assert attachment["metadata"]["name"] == attachment_name("vol-1", DRIVER, "a")
            assert attachment["spec"] == {
                "attacher": DRIVER, "nodeName": "a", "source": {"persistentVolumeName": "pv"},
            }  # fmt: skip
            assert may_mount(api, "a") == [NAME]
            assert ("SuccessfulAttachVolume", 'AttachVolume.Attach succeeded for volume "pv" ') in events(api)
            for state in ("desired_state_of_world", "actual_state_of_world"):
                labels = f'plugin_name="kubernetes.io/csi:{DRIVER}",state="{state}"'
                assert f"attachdetach_controller_total_volumes{{{labels}}} 1" in exposition()

            await report_node_status(api, "a", NAME)
            await end_pod(api, "db")
            assert attached_to(api) == ["a"], "its kubelet still has it mounted"
            await report_node_status(api, "a")
            await asyncio.sleep(LITTLE)
            assert attached_to(api) == []
            assert may_mount(api, "a") == []

    virtual_time.run(play())


def test_single_node_volume_moves_after_it_is_unmounted() -> None:
    async def play() -> None:
        async with attaching("a", "b") as api:
            Attacher(api)
            await run_pod(api, "old", "a")
            await asyncio.sleep(LITTLE)
            await report_node_status(api, "a", NAME)
            await run_pod(api, "new", "b")
            await asyncio.sleep(LITTLE)
            assert attached_to(api) == ["a"]
            text = 'Multi-Attach error for volume "pv" Volume is already used by pod(s) old'
            assert ("FailedAttachVolume", text) in events(api)
            await end_pod(api, "old")
            await report_node_status(api, "a")
            await asyncio.sleep(LITTLE)
            assert attached_to(api) == ["b"]

    virtual_time.run(play())


def test_multi_node_volume_is_attached_to_all_nodes_that_need_it() -> None:
    async def play() -> None:
        async with attaching("a", "b", modes=("ReadWriteMany",)) as api:
            Attacher(api)
            await run_pod(api, "one", "a")
            await run_pod(api, "two", "b")
            await asyncio.sleep(LITTLE)
            assert attached_to(api) == ["a", "b"]

    virtual_time.run(play())


@pytest.mark.parametrize("taint", [False, True])
def test_dead_node_keeps_a_volume_for_six_minutes_or_until_out_of_service(taint: bool) -> None:
    async def play() -> None:
        async with attaching("a", "b") as api:
            Attacher(api)
            await run_pod(api, "old", "a")
            await asyncio.sleep(LITTLE)
            await report_node_status(api, "a", NAME, ready="Unknown")
            await end_pod(api, "old")
            await run_pod(api, "new", "b")
            await asyncio.sleep(LITTLE)
            assert attached_to(api) == ["a"]
            advice = "`kubectl taint node a node.kubernetes.io/out-of-service=nodeshutdown:NoExecute` frees the volume"
            assert any(advice in text for _, text in events(api))
            if taint:
                await api.patch(resources.NODES, "", "a", {"spec": {"taints": [TAINT]}})
            else:
                await asyncio.sleep(300)
                assert attached_to(api) == ["a"]
                await asyncio.sleep(60)
            await asyncio.sleep(LITTLE)
            assert attached_to(api) == ["b"]

    virtual_time.run(play())


def test_out_of_service_node_loses_its_volume_within_30_seconds() -> None:
    """The Pod cannot terminate on the dead node, so it is force deleted first."""

    async def play() -> None:
        api = await cluster_of("a", "b")
        Attacher(api)
        async with managed(api, f"{CONTROLLER},pod-garbage-collector-controller"):
            await run_pod(api, "old", "a")
            await asyncio.sleep(LITTLE)
            await report_node_status(api, "a", NAME, ready="Unknown")
            await api.delete(resources.PODS, "default", "old")
            await run_pod(api, "new", "b")
            await asyncio.sleep(120)
            assert attached_to(api) == ["a"]
            await api.patch(resources.NODES, "", "a", {"spec": {"taints": [TAINT]}})
            await asyncio.sleep(30)
            assert attached_to(api) == ["b"]
            assert may_mount(api, "b") == [NAME]

    virtual_time.run(play())


def test_ready_node_is_never_force_detached() -> None:
    async def play() -> None:
        async with attaching("a") as api:
            Attacher(api)
            await run_pod(api, "db", "a")
            await asyncio.sleep(LITTLE)
            await report_node_status(api, "a", NAME)
            await end_pod(api, "db")
            await asyncio.sleep(3600)
            assert attached_to(api) == ["a"]

    virtual_time.run(play())


def test_deleted_node_keeps_its_volume_for_six_minutes() -> None:
    async def play() -> None:
        async with attaching("a") as api:
            Attacher(api)
            await run_pod(api, "db", "a")
            await asyncio.sleep(LITTLE)
            await api.delete(resources.NODES, "", "a")
            await end_pod(api, "db")
            assert attached_to(api) == ["a"]
            await asyncio.sleep(360)
            assert attached_to(api) == []

    virtual_time.run(play())


def test_no_attachment_for_a_driver_without_attach_required() -> None:
    async def play() -> None:
        async with attaching("a") as api:
            await api.create(DRIVERS, {"metadata": {"name": DRIVER}, "spec": {"attachRequired": False}})
            await asyncio.sleep(LITTLE)
            await run_pod(api, "db", "a")
            await asyncio.sleep(LITTLE)
            assert attached_to(api) == []

    virtual_time.run(play())


def test_inline_cloud_disk_is_attached_by_its_csi_driver() -> None:
    """There is no PersistentVolume, so the VolumeAttachment describes the disk as external-attacher expects."""
    cloud, name = "ebs.csi.aws.com", "kubernetes.io/csi/ebs.csi.aws.com^vol-9"
    disk = {"name": "disk", "awsElasticBlockStore": {"volumeID": "aws://eu-central-1a/vol-9", "fsType": "ext4"}}

    async def play() -> None:
        async with attaching("a", "b") as api:
            Attacher(api)
            await run_pod(api, "db", "a", disk)
            await asyncio.sleep(LITTLE)
            [attachment] = api.list(ATTACHMENTS)
            assert attachment["metadata"]["name"] == attachment_name("vol-9", cloud, "a")
            inline = attachment["spec"]["source"].pop("inlineVolumeSpec")
            assert attachment["spec"] == {"attacher": cloud, "nodeName": "a", "source": {}}
            csi = {"driver": cloud, "volumeHandle": "vol-9", "fsType": "ext4", "volumeAttributes": {"partition": "0"}}
            assert (inline["csi"], inline["accessModes"]) == (csi, ["ReadWriteOnce"])
            assert may_mount(api, "a") == [name]
            assert ("SuccessfulAttachVolume", f'AttachVolume.Attach succeeded for volume "{cloud}-vol-9" ') in events(
                api
            )

            await report_node_status(api, "a", name)
            await run_pod(api, "second", "b", disk)
            await asyncio.sleep(LITTLE)
            assert attached_to(api) == ["a"], "only one node may have it"
            text = f'Multi-Attach error for volume "{cloud}-vol-9" Volume is already used by pod(s) db'
            assert ("FailedAttachVolume", text) in events(api)
            await end_pod(api, "second")
            await end_pod(api, "db")
            assert attached_to(api) == ["a"], "its kubelet still has it mounted"
            await report_node_status(api, "a")
            await asyncio.sleep(LITTLE)
            assert (attached_to(api), may_mount(api, "a")) == ([], [])

    virtual_time.run(play())


def test_attach_errors_are_reported_on_pods() -> None:
    async def play() -> None:
        async with attaching("a") as api:
            Attacher(api, error="no such disk")
            await run_pod(api, "db", "a")
            await asyncio.sleep(LITTLE)
            text = 'AttachVolume.Attach failed for volume "pv" : no such disk'
            assert ("FailedAttachVolume", text) in events(api)
            assert may_mount(api, "a") == []

    virtual_time.run(play())


def test_attach_timeout_is_reported_on_pods() -> None:
    async def play() -> None:
        async with attaching("a") as api:
            await run_pod(api, "db", "a")
            await asyncio.sleep(100)
            assert events(api) == []
            await asyncio.sleep(30)
            [(reason, text)] = events(api)
            assert reason == "FailedAttachVolume"
            assert f"timed out waiting for external-attacher of {DRIVER} CSI driver to attach volume vol-1" in text

    virtual_time.run(play())


@pytest.mark.parametrize("writes", range(1, 9))
def test_controller_recovers_from_a_crash_at_any_write(writes: int) -> None:
    """After a Pod moves from a to b, its volume is attached only to b, and only b may mount it."""

    async def play() -> None:
        api = await cluster_of("a", "b")
        Attacher(api)
        async with managed(api, CONTROLLER, Faults(dies_after=writes)):
            await run_pod(api, "old", "a")
            await asyncio.sleep(LITTLE)
            await report_node_status(api, "a", NAME)
            await end_pod(api, "old")
            await run_pod(api, "new", "b")
            await report_node_status(api, "a")
            await asyncio.sleep(LITTLE)
        async with managed(api, CONTROLLER):
            await asyncio.sleep(60)
        assert attached_to(api) == ["b"]
        assert (may_mount(api, "a"), may_mount(api, "b")) == ([], [NAME])

    virtual_time.run(play())


@pytest.mark.parametrize(
    ("metadata", "status", "needs"),
    [
        ({}, {}, True),
        ({}, {"phase": "Succeeded"}, False),
        ({}, {"phase": "Failed"}, False),
        ({"deletionTimestamp": "x"}, {"containerStatuses": [{"state": {"running": {}}}]}, True),
        ({"deletionTimestamp": "x"}, {"containerStatuses": [{"state": {"terminated": {"exitCode": 0}}}]}, False),
        ({"deletionTimestamp": "x"}, {"containerStatuses": [{"state": {"waiting": {"reason": "w"}}}]}, False),
        ({"deletionTimestamp": "x"}, {"initContainerStatuses": [{"state": {"running": {}}}]}, True),
        ({"deletionTimestamp": "x"}, {}, False),
    ],
)
def test_needs_volumes(metadata: Object, status: Object, needs: bool) -> None:
    assert needs_volumes({"metadata": metadata, "status": status}) is needs


def pod(name: str, namespace: str = "default") -> dict[str, Any]:
    return {"metadata": {"name": name, "namespace": namespace}}


@pytest.mark.parametrize(
    ("others", "text"),
    [
        ([], "Volume is already exclusively attached to one node and can't be attached to another"),
        ([pod("b"), pod("c")], "Volume is already used by pod(s) b, c"),
        ([pod("b"), pod("c", "x")], "Volume is already used by pod(s) b and 1 pod(s) in different namespaces"),
        ([pod("b", "x")], "Volume is already used by 1 pod(s) in different namespaces"),
    ],
)
def test_pod_names_from_other_namespaces_are_not_disclosed(others: list[Object], text: str) -> None:
    assert (
        multi_attach_message("pv", pod("a"), copy_object({"o": others})["o"])
        == f'Multi-Attach error for volume "pv" {text}'
    )
