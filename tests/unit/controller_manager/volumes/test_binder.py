"""Binding claims to volumes with the real binder."""

import asyncio
from typing import Any

import pytest

from cluster.api import resources
from cluster.api.storage import annotations
from cluster.api.storage.classes import STORAGE_CLASSES
from cluster.controller_manager.volumes.protection import CLAIMS, VOLUMES
from cluster.machinery.objects import Object
from tests.fakes import virtual_time
from tests.fakes.controller_world import managed, settle
from tests.fakes.memory_api import Faults, MemoryApi
from tests.unit.controller_manager.volumes.binding import BINDER, claim, events, phases, volume


def storage_class(name: str, provisioner: str = "disks.example.com", *, default: bool = False, **more: Any) -> Object:
    noted = {annotations.DEFAULT_CLASS: "true"} if default else {}
    late = {"volumeBindingMode": "Immediate", "reclaimPolicy": "Delete"}
    return {"metadata": {"name": name, "annotations": noted}, "provisioner": provisioner, **late, **more}


def pairs(api: MemoryApi) -> dict[str, str]:
    return {c["metadata"]["name"]: c["spec"].get("volumeName", "") for c in api.list(CLAIMS)}


@pytest.mark.parametrize("dies_after", range(6))
def test_binding_takes_four_writes_and_survives_a_crash_at_any_of_them(dies_after: int) -> None:
    async def play() -> None:
        api = MemoryApi()
        await api.create(VOLUMES, volume("large", "5Gi"))
        await api.create(VOLUMES, volume("fits"))
        await api.create(CLAIMS, claim())
        if dies_after:
            async with managed(api, BINDER, Faults(dies_after=dies_after)) as client, asyncio.timeout(3600):
                await client.dead.wait()
        async with managed(api, BINDER) as client:
            await settle(api)
        assert phases(api) == {"data": "Bound", "fits": "Bound", "large": "Available"}
        bound, held = api.get(CLAIMS, "default", "data"), api.get(VOLUMES, "", "fits")
        assert bound is not None
        assert held is not None
        assert bound["spec"]["volumeName"] == "fits"
        assert bound["status"]["capacity"] == {"storage": "1Gi"}
        assert held["spec"]["claimRef"]["uid"] == bound["metadata"]["uid"]
        for side in (bound, held):
            assert annotations.BOUND_BY_CONTROLLER in side["metadata"]["annotations"]
        if not dies_after:
            about = [write for write in client.writes if "large" not in write]
            assert about[-4:] == [
                "update persistentvolumes/fits",
                "update persistentvolumes/fits",
                "update persistentvolumeclaims/data",
                "update persistentvolumeclaims/data",
            ]

    virtual_time.run(play())


def test_many_claims_share_no_volume() -> None:
    async def play() -> None:
        api = MemoryApi()
        async with managed(api, BINDER, Faults(seed=3, delay=2.0, breaks=0.05)):
            for number in range(12):
                await api.create(CLAIMS, claim(f"data-{number}"))
            for number in range(12):
                await api.create(VOLUMES, volume(f"disk-{number}"))
            await settle(api)
        assert sorted(pairs(api).values()) == sorted(f"disk-{n}" for n in range(12))
        assert set(phases(api).values()) == {"Bound"}

    virtual_time.run(play())


def test_retained_volume_stays_released_after_its_claim_is_deleted() -> None:
    async def play() -> None:
        api = MemoryApi()
        async with managed(api, BINDER):
            await api.create(VOLUMES, volume("disk"))
            await api.create(CLAIMS, claim())
            await settle(api)
            await api.delete(CLAIMS, "default", "data")
            await settle(api)
            assert phases(api) == {"disk": "Released"}
            await api.create(CLAIMS, claim())
            await settle(api)
            assert phases(api) == {"data": "Pending", "disk": "Released"}, "the data belongs to the previous claim"
            await api.patch(VOLUMES, "", "disk", {"spec": {"claimRef": None}})
            await settle(api)
            assert phases(api) == {"data": "Bound", "disk": "Bound"}

    virtual_time.run(play())


def test_static_volume_without_a_deleter_fails() -> None:
    async def play() -> None:
        api = MemoryApi()
        async with managed(api, BINDER):
            await api.create(VOLUMES, volume("disk", persistentVolumeReclaimPolicy="Delete"))
            await api.create(CLAIMS, claim())
            await settle(api)
            await api.delete(CLAIMS, "default", "data")
            await settle(api)
        assert phases(api) == {"disk": "Failed"}
        assert "no deletable volume plugin matched" in events(api)["VolumeFailedDelete"]

    virtual_time.run(play())


def test_claim_is_lost_until_its_volume_returns() -> None:
    async def play() -> None:
        api = MemoryApi()
        async with managed(api, BINDER):
            await api.create(VOLUMES, volume("disk"))
            await api.create(CLAIMS, claim())
            await settle(api)
            await api.delete(VOLUMES, "", "disk")
            await settle(api)
            assert phases(api) == {"data": "Lost"}
            assert events(api)["ClaimLost"].endswith("Data on the volume is lost!")
            await api.create(VOLUMES, volume("disk"))
            await settle(api)
            assert phases(api) == {"data": "Bound", "disk": "Bound"}

    virtual_time.run(play())


def test_claim_binds_to_its_named_volume_or_reports_why_not() -> None:
    async def play() -> None:
        api = MemoryApi()
        async with managed(api, BINDER):
            await api.create(CLAIMS, claim("first", volumeName="disk"))
            await api.create(CLAIMS, claim("large", "9Gi", volumeName="small"))
            await settle(api)
            assert phases(api) == {"first": "Pending", "large": "Pending"}
            await api.create(VOLUMES, volume("disk"))
            await api.create(VOLUMES, volume("small"))
            await settle(api)
            await api.create(CLAIMS, claim("second", volumeName="disk"))
            await settle(api)
        assert phases(api) == {"first": "Bound", "large": "Pending", "second": "Pending"} | {
            "disk": "Bound",
            "small": "Available",
        }
        reported = events(api)
        assert reported["VolumeMismatch"] == 'Cannot bind to requested volume "small": requested PV is too small'
        assert reported["FailedBinding"] == 'volume "disk" already bound to a different claim.'

    virtual_time.run(play())


def test_prebound_volume_stays_reserved_when_its_claim_binds_another() -> None:
    async def play() -> None:
        api = MemoryApi()
        kept = {"claimRef": {"namespace": "default", "name": "data", "uid": ""}}
        async with managed(api, BINDER):
            await api.create(VOLUMES, volume("other"))
            await api.create(CLAIMS, claim(volumeName="other"))
            await settle(api)
            bound = api.get(CLAIMS, "default", "data")
            assert bound is not None
            kept["claimRef"]["uid"] = bound["metadata"]["uid"]
            await api.create(VOLUMES, volume("kept", **kept))
            await settle(api)
        assert phases(api) == {"data": "Bound", "other": "Bound", "kept": "Available"}
        held = api.get(VOLUMES, "", "kept")
        assert held is not None
        assert held["spec"]["claimRef"].get("uid", "") == ""

    virtual_time.run(play())


def test_a_claim_without_a_class_gets_the_default_once_there_is_one() -> None:
    async def play() -> None:
        api = MemoryApi()
        async with managed(api, BINDER):
            await api.create(CLAIMS, claim())
            await api.create(CLAIMS, claim("none", storageClassName=""))
            await settle(api)
            assert "no storage class is set" in events(api)["FailedBinding"]
            await api.create(STORAGE_CLASSES, storage_class("disks", default=True))
            await settle(api)
        chosen = {c["metadata"]["name"]: c for c in api.list(CLAIMS)}
        assert chosen["data"]["spec"]["storageClassName"] == "disks"
        assert chosen["none"]["spec"]["storageClassName"] == ""
        for name in (annotations.STORAGE_PROVISIONER, annotations.BETA_STORAGE_PROVISIONER):
            assert chosen["data"]["metadata"]["annotations"][name] == "disks.example.com"
        assert "external provisioner 'disks.example.com'" in events(api)["ExternalProvisioning"]

    virtual_time.run(play())


def test_late_binding_waits_for_the_scheduler() -> None:
    async def play() -> None:
        api = MemoryApi()
        late = storage_class("late", volumeBindingMode="WaitForFirstConsumer")
        uses = {"name": "data", "persistentVolumeClaim": {"claimName": "data"}}
        pod = {"containers": [{"name": "main", "image": "v1"}], "volumes": [uses]}
        async with managed(api, BINDER):
            await api.create(STORAGE_CLASSES, late)
            await api.create(VOLUMES, volume("free", storageClassName="late"))
            await api.create(CLAIMS, claim(storageClassName="late"))
            await settle(api)
            assert phases(api) == {"data": "Pending", "free": "Available"}
            assert "WaitForFirstConsumer" in events(api)
            await api.create(resources.PODS, {"metadata": {"name": "db", "namespace": "default"}, "spec": pod})
            await settle(api)
            assert events(api)["WaitForPodScheduled"] == "waiting for pod db to be scheduled"
            await api.patch(
                CLAIMS, "default", "data", {"metadata": {"annotations": {annotations.SELECTED_NODE: "node-1"}}}
            )
            await settle(api)
        waiting = api.get(CLAIMS, "default", "data")
        assert waiting is not None
        assert waiting["metadata"]["annotations"][annotations.STORAGE_PROVISIONER] == "disks.example.com"

    virtual_time.run(play())


@pytest.mark.parametrize(
    ("provisioner", "told"),
    [
        ("kubernetes.io/no-provisioner", "created manually"),
        (None, 'storageclass.storage.k8s.io "disks" not found'),
    ],
)
def test_class_without_a_provisioner_is_reported(provisioner: str | None, told: str) -> None:
    async def play() -> None:
        api = MemoryApi()
        async with managed(api, BINDER):
            if provisioner is not None:
                await api.create(STORAGE_CLASSES, storage_class("disks", provisioner))
            await api.create(CLAIMS, claim(storageClassName="disks"))
            await settle(api)
        assert told in events(api)["ProvisioningFailed"]

    virtual_time.run(play())


def test_in_tree_cloud_class_is_provisioned_and_deleted_by_its_csi_driver() -> None:
    async def play() -> None:
        api = MemoryApi()
        async with managed(api, BINDER):
            await api.create(STORAGE_CLASSES, storage_class("gp2", "kubernetes.io/aws-ebs"))
            await api.create(CLAIMS, claim(storageClassName="gp2"))
            old = volume("old", persistentVolumeReclaimPolicy="Delete")
            old["spec"]["awsElasticBlockStore"] = {"volumeID": "vol-1"}
            del old["spec"]["nfs"]
            old["metadata"]["annotations"] = {annotations.PROVISIONED_BY: "kubernetes.io/aws-ebs"}
            await api.create(VOLUMES, old)
            await settle(api)
        waiting, stored_volume = api.get(CLAIMS, "default", "data"), api.get(VOLUMES, "", "old")
        assert waiting is not None
        assert stored_volume is not None
        assert waiting["metadata"]["annotations"][annotations.STORAGE_PROVISIONER] == "ebs.csi.aws.com"
        assert "external provisioner 'ebs.csi.aws.com'" in events(api)["ExternalProvisioning"]
        assert stored_volume["metadata"]["annotations"][annotations.MIGRATED_TO] == "ebs.csi.aws.com"
        assert stored_volume["status"]["phase"] == "Available"

    virtual_time.run(play())


def test_ephemeral_volume_gets_a_claim_owned_by_its_pod() -> None:
    async def play() -> None:
        api = MemoryApi()
        template = {"metadata": {"labels": {"tier": "scratch"}}, "spec": claim()["spec"]}
        volumes = [{"name": "scratch", "ephemeral": {"volumeClaimTemplate": template}}]
        pod = {"containers": [{"name": "main", "image": "v1"}], "volumes": volumes}
        await api.create(CLAIMS, claim("other-scratch"))
        async with managed(api, "ephemeral-volume-controller"):
            for name in ("db", "other"):
                await api.create(resources.PODS, {"metadata": {"name": name, "namespace": "default"}, "spec": pod})
            await settle(api)
            stored_claim, owner = api.get(CLAIMS, "default", "db-scratch"), api.get(resources.PODS, "default", "db")
            assert stored_claim is not None
            assert owner is not None
            assert stored_claim["metadata"]["labels"] == {"tier": "scratch"}
            assert stored_claim["metadata"]["ownerReferences"][0]["uid"] == owner["metadata"]["uid"]
            assert "was not created for pod default/other (pod is not owner)" in events(api)["FailedBinding"]
            await api.delete(CLAIMS, "default", "other-scratch")
            await settle(api)
        replaced = api.get(CLAIMS, "default", "other-scratch")
        assert replaced is not None
        assert replaced["metadata"]["ownerReferences"][0]["name"] == "other"

    virtual_time.run(play())
