"""The VolumeSnapshot lifecycle with the real controllers, for the class `local` and for a CSI driver."""

import asyncio
from collections.abc import Sequence
from pathlib import Path
from typing import Any

import pytest
import yaml

from cluster.api.resources import NODES
from cluster.api.storage import snapshots as kinds
from cluster.client.events import EventRecorder
from cluster.client.informer import Informer
from cluster.controller_manager.snapshots import controller
from cluster.controller_manager.snapshots.rules import content_name
from cluster.controller_manager.snapshots.snapshots import Snapshots
from cluster.controller_manager.volumes.protection import CLAIMS, VOLUMES
from cluster.machinery.objects import Object
from tests.fakes import virtual_time
from tests.fakes.controller_world import managed, settle
from tests.fakes.memory_api import Faults, MemoryApi, MemoryClient
from tests.long_runs import LONG
from tests.unit.controller_manager.volumes.binding import events
from tests.unit.controller_manager.volumes.local_claims import add_node, ask, claim, volume_of

CONTROLLERS = "persistentvolume-binder-controller,local-volume-controller,volume-snapshot-controller"
ADDON = Path(__file__).parents[4] / "playbooks" / "addons" / "volume-snapshots.yaml"
SHARE = 13
"""Interrupt after every thirteenth write only, because one run takes half a second."""


async def install(api: MemoryApi) -> None:
    for obj in yaml.safe_load_all(ADDON.read_text()):
        if obj["kind"] == "CustomResourceDefinition":
            await api.create(controller.DEFINITIONS, obj)
        elif obj["kind"] == "VolumeSnapshotClass":
            await api.create(kinds.CLASSES, obj)


async def take(api: MemoryApi, name: str, of: str, **spec: Any) -> None:
    snapshot_spec = {"source": {"persistentVolumeClaimName": of}, **spec}
    await api.create(kinds.SNAPSHOTS, {"metadata": {"name": name, "namespace": "default"}, "spec": snapshot_spec})


def snapshot(api: MemoryApi, name: str) -> Object:
    obj = api.get(kinds.SNAPSHOTS, "default", name)
    assert obj is not None
    return obj


def source(kind: str, name: str) -> Object:
    return {"kind": kind, "name": name, **({"apiGroup": kinds.GROUP} if kind == "VolumeSnapshot" else {})}


async def story(api: MemoryApi) -> None:
    """Snapshot, restore and clone a claim, then delete the snapshot."""
    await add_node(api, "n1")
    await add_node(api, "n2")
    await install(api)
    await ask(api, "data", "n1")
    await settle(api)
    await take(api, "before", "data")
    await settle(api)
    await ask(api, "restored", "n2", dataSource=source("VolumeSnapshot", "before"))
    await ask(api, "cloned", "n2", "2Gi", dataSource=source("PersistentVolumeClaim", "data"))
    await settle(api)
    await api.delete(kinds.SNAPSHOTS, "default", "before")
    await settle(api)


def run_story(lives: Sequence[Faults]) -> tuple[Object, int]:
    async def play() -> tuple[Object, int]:
        api = MemoryApi()
        wrote: list[list[str]] = []

        async def live() -> None:
            for faults in lives:
                async with managed(api, CONTROLLERS, faults) as client:
                    wrote.append(client.writes)
                    await client.dead.wait()

        living = asyncio.ensure_future(live())
        await story(api)
        assert not living.done(), living.exception()
        living.cancel()
        await asyncio.gather(living, return_exceptions=True)
        names = {f"pvc-{c['metadata']['uid']}": c["metadata"]["name"] for c in api.list(CLAIMS)}
        end = {
            "bound": {
                c["metadata"]["name"]: (c["status"]["phase"], c["metadata"].get("finalizers")) for c in api.list(CLAIMS)
            },
            "disks": {node: sorted(names[volume] for volume in kept) for node, kept in api.disks.volumes.items()},
            "left": [o["metadata"]["name"] for kind in (kinds.SNAPSHOTS, kinds.CONTENTS) for o in api.list(kind)],
        }
        return end, len(wrote[0])

    return virtual_time.run(play())


@pytest.mark.timeout(300)
def test_final_state_is_the_same_after_a_crash_at_any_write() -> None:
    expected, writes = run_story([Faults()])
    assert expected["disks"] == {"n1": ["cloned", "data", "restored"], "n2": []}, "copies are where their source is"
    assert {phase for phase, _ in expected["bound"].values()} == {"Bound"}
    assert expected["left"] == []
    for dies_after in range(1, writes + 1, 1 if LONG else SHARE):
        outcome, _ = run_story([Faults(dies_after=dies_after), Faults()])
        assert outcome == expected, f"after write {dies_after}"


def test_volume_in_use_is_copied_after_its_pod_exits_or_if_the_class_allows() -> None:
    async def play() -> None:
        api = MemoryApi()
        await add_node(api, "n1")
        await install(api)
        live = {"metadata": {"name": "live"}, "driver": "local.hanse.io", "deletionPolicy": "Delete"}
        await api.create(kinds.CLASSES, {**live, "parameters": {"whileInUse": "copy"}})
        async with managed(api, CONTROLLERS):
            await ask(api, "data", "n1")
            await settle(api)
            api.disks.used.add(volume_of(api, "data")["metadata"]["name"])
            await take(api, "waits", "data")
            await take(api, "live", "data", volumeSnapshotClassName="live")
            await asyncio.sleep(120)
            assert snapshot(api, "live")["status"]["readyToUse"] is True
            assert "a pod of this node uses volume" in snapshot(api, "waits")["status"]["error"]["message"]
            api.disks.used.clear()
            await settle(api)
        status = snapshot(api, "waits")["status"]
        assert status["readyToUse"] is True
        assert status["restoreSize"] == "1Gi"
        assert "error" not in status

    virtual_time.run(play())


@pytest.mark.parametrize("policy", ["Delete", "Retain"])
def test_content_for_a_csi_driver_matches_upstream(policy: str) -> None:
    async def play() -> None:
        api = MemoryApi()
        await install(api)
        snapshot_class = {"metadata": {"name": "fast"}, "driver": "csi.example.com", "deletionPolicy": policy}
        secret = {"snapshotter-secret-name": "${volumesnapshot.name}", "snapshotter-secret-namespace": "storage"}
        parameters = {f"csi.storage.k8s.io/{name}": value for name, value in secret.items()}
        await api.create(kinds.CLASSES, {**snapshot_class, "parameters": parameters})
        bound = {"volumeName": "disk", "storageClassName": "", "accessModes": ["ReadWriteOnce"]}
        size = {"requests": {"storage": "1Gi"}}
        metadata = {"name": "data", "namespace": "default"}
        await api.create(CLAIMS, {"metadata": metadata, "spec": {**bound, "resources": size}})
        volume = {"accessModes": ["ReadWriteOnce"], "capacity": {"storage": "1Gi"}}
        csi = {"driver": "csi.example.com", "volumeHandle": "vol-1"}
        await api.create(VOLUMES, {"metadata": {"name": "disk"}, "spec": {**volume, "csi": csi}})
        async with managed(api, CONTROLLERS):
            await settle(api)
            await take(api, "before", "data", volumeSnapshotClassName="fast")
            await settle(api)
            [content] = api.list(kinds.CONTENTS)
            assert content["spec"]["source"] == {"volumeHandle": "vol-1"}
            assert "status" not in content, "csi-snapshotter takes one only where there is none"
            assert content["metadata"]["annotations"][kinds.DELETION_SECRET[0]] == "before"
            assert kinds.SOURCE_CLAIM in claim(api, "data")["metadata"]["finalizers"]

            done = {"snapshotHandle": "snap-1", "readyToUse": True, "restoreSize": 2**30, "creationTime": 10**18}
            await api.update(kinds.CONTENTS, {**content, "status": done}, "status")
            await settle(api)
            status = snapshot(api, "before")["status"]
            assert (status["restoreSize"], status["creationTime"]) == ("1Gi", "2001-09-09T01:46:40Z")
            assert kinds.SOURCE_CLAIM not in claim(api, "data")["metadata"].get("finalizers", ())

            await api.delete(kinds.SNAPSHOTS, "default", "before")
            await settle(api)
            [content] = api.list(kinds.CONTENTS)
            assert content["metadata"]["annotations"][kinds.BEING_DELETED] == "yes"
            assert bool(content["metadata"].get("deletionTimestamp")) == (policy == "Delete")
            assert len(api.list(kinds.SNAPSHOTS)) == (policy == "Delete"), "it waits for what is stored"

    virtual_time.run(play())


def test_controller_is_idle_with_third_party_crds() -> None:
    async def play() -> None:
        api = MemoryApi()
        await add_node(api, "n1")
        await install(api)
        label = {"metadata": {"labels": {kinds.LABEL: "false"}}}
        await api.patch(controller.DEFINITIONS, "", kinds.SNAPSHOTS.qualified, label)
        async with managed(api, CONTROLLERS):
            await ask(api, "data", "n1")
            await take(api, "before", "data")
            await settle(api)
            assert "status" not in snapshot(api, "before")
            label = {"metadata": {"labels": {kinds.LABEL: "true"}}}
            await api.patch(controller.DEFINITIONS, "", kinds.SNAPSHOTS.qualified, label)
            await settle(api)
        assert snapshot(api, "before")["status"]["readyToUse"] is True

    virtual_time.run(play())


def test_invalid_data_sources_are_reported() -> None:
    async def play() -> None:
        api = MemoryApi()
        await add_node(api, "n1")
        await install(api)
        async with managed(api, CONTROLLERS):
            await ask(api, "data", "n1", "2Gi")
            await settle(api)
            await take(api, "lost", "nowhere")
            await take(api, "before", "data", volumeSnapshotClassName="missing")
            await ask(api, "small", "n1", dataSource=source("PersistentVolumeClaim", "data"))
            await settle(api)
        assert snapshot(api, "lost")["status"]["error"]["message"] == 'persistentvolumeclaim "nowhere" not found'
        assert '"missing" not found' in snapshot(api, "before")["status"]["error"]["message"]
        assert "needs 2Gi, which is more than the claim requests" in events(api)["ProvisioningFailed"]

    virtual_time.run(play())


async def test_uncached_content_is_deleted_with_its_snapshot() -> None:
    """The content is not in the cache yet, and nothing else would delete it."""
    api = MemoryApi()
    client = MemoryClient(api)
    await install(api)
    await take(api, "short", "data")
    obj = snapshot(api, "short")
    name = content_name(obj)
    about = {"name": "short", "namespace": "default", "uid": obj["metadata"]["uid"]}
    spec = {"deletionPolicy": "Delete", "driver": "example.com", "source": {}, "volumeSnapshotRef": about}
    await api.create(kinds.CONTENTS, {"metadata": {"name": name}, "spec": spec})
    nothing = [Informer(client, kind) for kind in (CLAIMS, VOLUMES)]
    await Snapshots(client, EventRecorder(client, "test"), *nothing)._finalize(obj)
    assert api.list(kinds.CONTENTS) == []


async def test_claim_is_protected_while_any_snapshot_is_in_progress() -> None:
    """Even if another snapshot just finished and removed the finalizer."""
    api = MemoryApi()
    client = MemoryClient(api)
    await install(api)
    claim_spec = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}
    await api.create(CLAIMS, {"metadata": {"name": "data", "namespace": "default"}, "spec": claim_spec})
    await take(api, "new", "data")
    taken = snapshot(api, "new")
    about = {"name": "new", "namespace": "default", "uid": taken["metadata"]["uid"]}
    spec = {"deletionPolicy": "Delete", "driver": "example.com", "source": {}, "volumeSnapshotRef": about}
    await api.create(kinds.CONTENTS, {"metadata": {"name": content_name(taken)}, "spec": spec})
    claims, volumes = Informer(client, CLAIMS), Informer(client, VOLUMES)
    snapshots = Snapshots(client, EventRecorder(client, "test"), claims, volumes)
    informers = (claims, snapshots.snapshots, snapshots.contents)
    running = [asyncio.create_task(informer.run()) for informer in informers]
    for informer in informers:
        await informer.wait_synced()
    await snapshots._sync_claim_finalizer(taken)
    for task in running:
        task.cancel()
    await asyncio.gather(*running, return_exceptions=True)
    assert kinds.SOURCE_CLAIM in api.list(CLAIMS)[0]["metadata"]["finalizers"]


def test_claim_that_names_the_volume_of_another_cannot_copy_or_expand_it() -> None:
    async def play() -> None:
        api = MemoryApi()
        await add_node(api, "n1")
        await install(api)
        async with managed(api, CONTROLLERS):
            await ask(api, "data", "n1")
            await settle(api)
            name = volume_of(api, "data")["metadata"]["name"]
            bound = {"pv.kubernetes.io/bind-completed": "yes"}
            spec = {**claim(api, "data")["spec"], "resources": {"requests": {"storage": "5Gi"}}}
            metadata = {"name": "forged", "namespace": "default", "annotations": bound}
            await api.create(CLAIMS, {"metadata": metadata, "spec": spec})
            await settle(api)
            await api.update(CLAIMS, {**claim(api, "forged"), "status": claim(api, "data")["status"]}, "status")
            await take(api, "stolen", "forged")
            await ask(api, "cloned", "n1", dataSource=source("PersistentVolumeClaim", "forged"))
            await asyncio.sleep(120)
        assert claim(api, "forged")["spec"]["volumeName"] == name
        assert "does not refer to it" in snapshot(api, "stolen")["status"]["error"]["message"]
        assert "volumeName" not in claim(api, "cloned")["spec"]
        assert (api.list(kinds.CONTENTS), list(api.disks.volumes["n1"])) == ([], [name])
        assert volume_of(api, "data")["spec"]["capacity"] == {"storage": "1Gi"}

    virtual_time.run(play())


def test_a_snapshot_is_ready_only_while_its_node_has_it() -> None:
    async def play() -> None:
        api = MemoryApi()
        await add_node(api, "n1")
        await install(api)
        async with managed(api, CONTROLLERS):
            await ask(api, "data", "n1")
            await settle(api)
            await take(api, "before", "data")
            await settle(api)
            taken = snapshot(api, "before")["status"]

            await api.delete(NODES, "", "n1")
            await settle(api)
            status = snapshot(api, "before")["status"]
            assert status["readyToUse"] is False
            assert "node host-n1, which is no longer in the cluster" in status["error"]["message"]
            assert kinds.SOURCE_CLAIM not in claim(api, "data")["metadata"]["finalizers"]

            await add_node(api, "n1")
            await settle(api)
            assert snapshot(api, "before")["status"] == taken

            lost = {"metadata": {"annotations": {kinds.FILES_LOST: "n1 was rebuilt"}}}
            await MemoryClient(api).patch(kinds.CONTENTS, taken["boundVolumeSnapshotContentName"], lost)
            await settle(api)
            status = snapshot(api, "before")["status"]
            assert (status["readyToUse"], status["error"]["message"]) == (False, "n1 was rebuilt")

    virtual_time.run(play())
