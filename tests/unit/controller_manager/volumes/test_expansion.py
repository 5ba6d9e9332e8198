"""Claims that request expansion get an Event that says what they are waiting for."""

import asyncio

import pytest

from cluster.api import resources
from cluster.api.storage.classes import LOCAL_PROVISIONER
from cluster.machinery.objects import Object
from tests.fakes import virtual_time
from tests.fakes.controller_world import managed
from tests.fakes.memory_api import MemoryApi

CLAIMS = resources.named("persistentvolumeclaims")
VOLUMES = resources.named("persistentvolumes")
EVENTS = resources.named("events")

SIZE, MODES = {"storage": "1Gi"}, ["ReadWriteOnce"]


async def bound_claim(api: MemoryApi, source: Object, provisioner: str = "") -> None:
    """Create the claim `data`, bound to a 1Gi volume."""
    made_by = {"pv.kubernetes.io/provisioned-by": provisioner} if provisioner else {}
    volume = {"capacity": SIZE, "accessModes": MODES, **source}
    await api.create(VOLUMES, {"metadata": {"name": "pv", "annotations": made_by}, "spec": volume})
    claim = {"accessModes": MODES, "resources": {"requests": SIZE}, "volumeName": "pv"}
    await api.create(CLAIMS, {"metadata": {"name": "data", "namespace": "default"}, "spec": claim})
    await api.patch(CLAIMS, "default", "data", {"status": {"phase": "Bound", "capacity": SIZE}}, subresource="status")


async def request_expansion(api: MemoryApi) -> list[str]:
    """Request a larger size and return the Event messages."""
    await api.patch(CLAIMS, "default", "data", {"spec": {"resources": {"requests": {"storage": "2Gi"}}}})
    await asyncio.sleep(5)
    return [event["message"] for event in api.list(EVENTS)]


@pytest.mark.parametrize(("provisioner", "told"), [("disks.example.com", True), (LOCAL_PROVISIONER, False)])
def test_expanding_claim_waits_for_its_driver(provisioner: str, told: bool) -> None:
    async def play() -> list[str]:
        api = MemoryApi()
        await bound_claim(api, {"csi": {"driver": "disks.example.com", "volumeHandle": "v"}}, provisioner)
        async with managed(api, "persistentvolume-expander-controller"):
            await asyncio.sleep(5)
            assert api.list(EVENTS) == []
            return await request_expansion(api)

    expected = ["waiting for an external controller to expand this PVC"] if told else []
    assert virtual_time.run(play()) == expected


def test_migrated_disk_is_annotated_with_its_resizer() -> None:
    """The external-resizer relies on the annotation, because such a volume has no `csi` source."""

    async def play() -> None:
        api = MemoryApi()
        await bound_claim(api, {"awsElasticBlockStore": {"volumeID": "vol-1"}})
        async with managed(api, "persistentvolume-expander-controller"):
            await asyncio.sleep(5)
            reported = await request_expansion(api)
        assert reported == [
            "CSI migration enabled for kubernetes.io/aws-ebs; waiting for external resizer to expand the pvc"
        ]
        claim = api.get(CLAIMS, "default", "data")
        assert claim is not None
        assert claim["metadata"]["annotations"]["volume.kubernetes.io/storage-resizer"] == "ebs.csi.aws.com"

    virtual_time.run(play())
