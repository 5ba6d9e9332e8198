"""Only the Pods of a restore can mount a claim whose files are lost or incomplete."""

import pytest

from cluster.data.applications.contents import lost_patch
from cluster.data.kinds import RESTORING, SESSION
from cluster.kubelet.pods.api_objects import ApiObjects
from cluster.kubelet.volumes.claims import CLAIMS, VOLUMES, ClaimError, bound_volume
from tests.fakes import virtual_time
from tests.fakes.controller_world import managed, settle
from tests.fakes.memory_api import MemoryApi, MemoryClient
from tests.unit.controller_manager.volumes.binding import BINDER, claim, volume

MOUNT = {"name": "data", "persistentVolumeClaim": {"claimName": "data"}}


def pod(**labels):
    return {"metadata": {"namespace": "default", "name": "db", "labels": labels}, "spec": {"containers": []}}


@pytest.mark.parametrize("why", ["its files are lost", "only partly restored"])
def test_an_application_does_not_start_on_a_lost_or_incomplete_claim(why):
    async def play():
        api = MemoryApi()
        client = MemoryClient(api)
        async with managed(api, BINDER):
            await api.create(VOLUMES, volume("pv", nfs=None, hostPath={"path": "/srv/data"}))
            await api.create(CLAIMS, claim())
            await settle(api)
        objects = ApiObjects(client)
        bound = await bound_volume(objects, pod(), MOUNT)
        restoring = {"metadata": {"annotations": {RESTORING: "backup"}}}
        patch = lost_patch(bound.claim, "the host is gone") if "lost" in why else restoring
        await client.patch(CLAIMS, "data", patch, namespace="default")

        with pytest.raises(ClaimError, match=why):
            await bound_volume(objects, pod(), MOUNT)
        assert (await bound_volume(objects, pod(**{SESSION: "hanse-backup"}), MOUNT)).name == "pv"

    virtual_time.run(play())
