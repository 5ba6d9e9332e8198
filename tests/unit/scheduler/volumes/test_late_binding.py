"""Delayed volume binding with the real scheduler on a MemoryApi."""

import asyncio
import contextlib
from collections.abc import AsyncIterator
from typing import Any

import pytest

from cluster.api import resources
from cluster.machinery.objects import Object
from tests.fakes import virtual_time
from tests.fakes.controller_world import managed
from tests.fakes.memory_api import Change, Faults, MemoryApi
from tests.unit.scheduler.volumes.running_scheduler import CLAIMS, LITTLE, VOLUMES, make_claim, make_pod, scheduler_of

STORAGE_CLASSES = resources.named("storageclasses.storage.k8s.io")
EVENTS = resources.named("events")
SELECTED = "volume.kubernetes.io/selected-node"


@contextlib.asynccontextmanager
async def scheduling(*nodes: str) -> AsyncIterator[MemoryApi]:
    api = await cluster_of(*nodes)
    async with scheduler_of(api):
        yield api


async def cluster_of(*nodes: str) -> MemoryApi:
    """Return a cluster with Nodes, a class with dynamic provisioning and one with static volumes."""
    api = MemoryApi()
    for name in nodes:
        metadata = {"name": name, "labels": {"kubernetes.io/hostname": name}}
        node = await api.create(resources.NODES, {"metadata": metadata})
        node["status"] = {"allocatable": {"pods": "110", "cpu": "4", "memory": "8Gi"}}
        await api.update(resources.NODES, node, "status")
    for name, provisioner in (("made", "disks.example.com"), ("by-hand", "kubernetes.io/no-provisioner")):
        late = {"provisioner": provisioner, "volumeBindingMode": "WaitForFirstConsumer"}
        await api.create(STORAGE_CLASSES, {"metadata": {"name": name}, **late})
    return api


async def make_volume(api: MemoryApi, name: str, class_name: str, node: str, **spec: Any) -> None:
    term = {"matchExpressions": [{"key": "kubernetes.io/hostname", "operator": "In", "values": [node]}]}
    volume_spec = {
        "storageClassName": class_name,
        "accessModes": ["ReadWriteOnce"],
        "capacity": {"storage": "1Gi"},
        "local": {"path": "/disk"},
        "nodeAffinity": {"required": {"nodeSelectorTerms": [term]}},
        **spec,
    }
    volume = await api.create(VOLUMES, {"metadata": {"name": name}, "spec": volume_spec})
    volume["status"] = {"phase": "Available"}
    await api.update(VOLUMES, volume, "status")


async def bind(api: MemoryApi, claim: str, volume: str) -> None:
    """Complete a binding as the binder does."""
    done = {"metadata": {"annotations": {"pv.kubernetes.io/bind-completed": "yes"}}, "spec": {"volumeName": volume}}
    await api.patch(CLAIMS, "default", claim, done)


def selected(api: MemoryApi, claim: str) -> str:
    return (found(api, CLAIMS, claim)["metadata"].get("annotations") or {}).get(SELECTED, "")


def found(api: MemoryApi, resource: resources.Resource, name: str) -> Object:
    obj = api.get(resource, "default" if resource.namespaced else "", name)
    assert obj is not None
    return obj


def node_of(api: MemoryApi, pod: str) -> str:
    return str(found(api, resources.PODS, pod)["spec"].get("nodeName") or "")


def event_messages(api: MemoryApi) -> list[str]:
    return [event["message"] for event in api.list(EVENTS)]


async def make_for(api: MemoryApi, claim: str) -> None:
    """Provision and bind a volume, as a provisioner and the binder do."""
    uid = found(api, CLAIMS, claim)["metadata"]["uid"]
    holder = {"kind": "PersistentVolumeClaim", "namespace": "default", "name": claim, "uid": uid}
    await make_volume(api, f"pvc-{claim}", "made", selected(api, claim), claimRef=holder)
    await bind(api, claim, f"pvc-{claim}")


def test_pod_is_bound_once_its_volume_is_provisioned() -> None:
    async def play() -> None:
        async with scheduling("a", "b") as api:
            await make_claim(api, "data", "made")
            await make_pod(api, "db", "data")
            await asyncio.sleep(LITTLE)
            chosen = selected(api, "data")
            assert chosen in ("a", "b")
            assert node_of(api, "db") == ""
            await make_for(api, "data")
            await asyncio.sleep(LITTLE)
            assert node_of(api, "db") == chosen

    virtual_time.run(play())


def test_pods_that_share_a_claim_wait_for_one_volume() -> None:
    async def play() -> None:
        async with scheduling("a", "b", "c") as api:
            await make_claim(api, "data", "made")
            for name in ("one", "two", "three"):
                await make_pod(api, name, "data")
            await asyncio.sleep(LITTLE)
            chosen = selected(api, "data")
            await make_for(api, "data")
            await asyncio.sleep(LITTLE)
            assert {node_of(api, name) for name in ("one", "two", "three")} == {chosen}
            assert not [text for text in event_messages(api) if "assigned" not in text]

    virtual_time.run(play())


def test_pod_is_rescheduled_when_provisioning_fails() -> None:
    async def play() -> None:
        async with scheduling("a") as api:
            await make_claim(api, "data", "made")
            await make_pod(api, "db", "data")
            await asyncio.sleep(LITTLE)
            await api.patch(CLAIMS, "default", "data", {"metadata": {"annotations": {SELECTED: None}}})
            await asyncio.sleep(LITTLE)
            assert selected(api, "data") == "a"
            text = 'running PreBind plugin "VolumeBinding": binding volumes: provisioning failed for PVC "data"'
            assert text in event_messages(api)
            condition = found(api, resources.PODS, "db")["status"]["conditions"][0]
            assert (condition["reason"], condition["message"]) == ("SchedulerError", text)

    virtual_time.run(play())


def test_static_volume_is_reserved_and_determines_the_node() -> None:
    async def play() -> None:
        async with scheduling("a", "b") as api:
            await make_volume(api, "disk", "by-hand", "b")
            await make_claim(api, "data", "by-hand")
            await make_claim(api, "more", "by-hand")
            await make_pod(api, "db", "data")
            await asyncio.sleep(LITTLE)
            await make_pod(api, "late", "more")
            await asyncio.sleep(LITTLE)
            volume = found(api, VOLUMES, "disk")
            assert volume["spec"]["claimRef"]["uid"] == found(api, CLAIMS, "data")["metadata"]["uid"]
            assert volume["metadata"]["annotations"] == {"pv.kubernetes.io/bound-by-controller": "yes"}
            await bind(api, "data", "disk")
            await asyncio.sleep(LITTLE)
            assert node_of(api, "db") == "b"
            assert any(
                "2 node(s) didn't find available persistent volumes to bind" in text for text in event_messages(api)
            )

            await make_volume(api, "disk-2", "by-hand", "a")
            await asyncio.sleep(LITTLE)
            assert "claimRef" in found(api, VOLUMES, "disk-2")["spec"], (
                "a new volume requeues Pods that are waiting for one"
            )

    virtual_time.run(play())


def test_two_claims_compete_for_the_last_volume() -> None:
    async def play() -> None:
        async with scheduling("a") as api:
            await make_volume(api, "disk", "by-hand", "a")
            for name in ("one", "two"):
                await make_claim(api, name, "by-hand")
            await asyncio.gather(*(make_pod(api, name, name) for name in ("one", "two")))
            await asyncio.sleep(LITTLE)
            holder = found(api, VOLUMES, "disk")["spec"]["claimRef"]["name"]
            await bind(api, holder, "disk")
            await asyncio.sleep(LITTLE)
            assert sorted(node_of(api, name) for name in ("one", "two")) == ["", "a"]

    virtual_time.run(play())


@pytest.mark.parametrize("ends", ["deleted", "never"])
def test_assumed_volume_is_released_when_the_pod_is_not_bound(ends: str) -> None:
    async def play() -> None:
        async with scheduling("a") as api:
            await make_claim(api, "data", "made")
            await make_pod(api, "db", "data")
            await asyncio.sleep(LITTLE)
            if ends == "deleted":
                await api.delete(resources.PODS, "default", "db", {"gracePeriodSeconds": 0})
                await asyncio.sleep(LITTLE)
                await make_pod(api, "db", "data")
            else:
                await asyncio.sleep(600)
                assert any("binding volumes: context deadline exceeded" in text for text in event_messages(api))
            await asyncio.sleep(LITTLE)
            await make_for(api, "data")
            await asyncio.sleep(LITTLE)
            assert node_of(api, "db") == "a"

    virtual_time.run(play())


def test_pod_is_retried_as_soon_as_its_claim_can_be_bound() -> None:
    async def play() -> None:
        async with scheduling("a") as api:
            await make_pod(api, "db", "data")
            await asyncio.sleep(60)
            assert any('persistentvolumeclaim "data" not found' in text for text in event_messages(api))
            await make_claim(api, "data", "unknown")
            await asyncio.sleep(60)
            assert any("pod has unbound immediate PersistentVolumeClaims" in text for text in event_messages(api))
            await make_volume(api, "disk", "unknown", "a")
            await bind(api, "data", "disk")
            await asyncio.sleep(LITTLE)
            assert node_of(api, "db") == "a"

    virtual_time.run(play())


class Provisioner:
    """A fake provisioner that creates a volume for each claim assigned to it."""

    def __init__(self, api: MemoryApi) -> None:
        self._api, self._made = api, set[str]()
        self._tasks: set[asyncio.Task[None]] = set()
        api.store.listeners.append(self._on_change)

    def _on_change(self, change: Change) -> None:
        if change.place != CLAIMS.qualified or change.type == "DELETED":
            return
        claim = change.entry.decode()
        notes, name = claim["metadata"].get("annotations") or {}, claim["metadata"]["name"]
        is_requested = notes.get("volume.kubernetes.io/storage-provisioner") == "disks.example.com" and notes.get(
            SELECTED
        )
        if is_requested and name not in self._made:
            self._made.add(name)
            holder = {"kind": "PersistentVolumeClaim", "namespace": "default", "name": name}
            holder["uid"] = claim["metadata"]["uid"]
            volume = make_volume(self._api, f"pvc-{name}", "made", notes[SELECTED], claimRef=holder)
            self._tasks.add(asyncio.get_running_loop().create_task(volume))


@pytest.mark.parametrize("writes", range(1, 7))
def test_scheduler_recovers_from_a_crash_at_any_write(writes: int) -> None:
    """With the real binder, both Pods end up on the Nodes of their volumes."""

    async def play() -> None:
        api = await cluster_of("a", "b")
        Provisioner(api)
        async with managed(api, "persistentvolume-binder-controller"):
            await make_volume(api, "disk", "by-hand", "b")
            await make_claim(api, "old", "by-hand")
            await make_claim(api, "new", "made")
            async with scheduler_of(api, Faults(dies_after=writes)) as client:
                for name in ("old", "new"):
                    await make_pod(api, name, name)
                await asyncio.sleep(LITTLE)
            assert client.dead.is_set() or writes > 4
            async with scheduler_of(api):
                await asyncio.sleep(60)
        assert node_of(api, "old") == "b"
        assert node_of(api, "new") == selected(api, "new")
        assert {found(api, CLAIMS, name)["status"]["phase"] for name in ("old", "new")} == {"Bound"}
        assert len(api.list(VOLUMES)) == 2

    virtual_time.run(play())
