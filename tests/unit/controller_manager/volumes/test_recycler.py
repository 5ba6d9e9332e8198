"""The Recycle reclaim policy, and the binder's metrics."""

import asyncio

from cluster.api.resources import NODES, PODS
from cluster.client.metrics import exposition
from cluster.controller_manager.volumes import recycling
from cluster.controller_manager.volumes.protection import CLAIMS, VOLUMES
from tests.fakes import virtual_time
from tests.fakes.controller_world import managed, settle
from tests.fakes.memory_api import MemoryApi
from tests.unit.controller_manager.volumes.binding import BINDER, claim, events, phases, volume

RECYCLE = {"persistentVolumeReclaimPolicy": "Recycle"}


async def finish(api, pod, phase):
    await api.update(PODS, {**pod, "status": {"phase": phase}}, "status")


def recyclers(api):
    return api.list(PODS, recycling.NAMESPACE)


async def released(api, **spec):
    await api.create(VOLUMES, volume("pv", **RECYCLE, **spec))
    await api.create(CLAIMS, claim())
    await settle(api)
    await api.delete(CLAIMS, "default", "data")
    await settle(api)


def test_host_path_is_emptied_where_it_was_used_after_its_last_pod():
    async def play():
        api = MemoryApi()
        async with managed(api, BINDER):
            await api.create(VOLUMES, volume("pv", **RECYCLE, nfs=None, hostPath={"path": "/srv/data"}))
            await api.create(CLAIMS, claim())
            for node in ("n1", "n2", "unused"):
                await api.create(NODES, {"metadata": {"name": node}})
            spec = {
                "containers": [{"name": "c", "image": "db:1"}],
                "volumes": [{"name": "v", "persistentVolumeClaim": {"claimName": "data"}}],
            }
            for node in ("n1", "n2"):
                metadata = {"name": node, "namespace": "default"}
                await api.create(PODS, {"metadata": metadata, "spec": {**spec, "nodeName": node}})
            await settle(api)
            await api.delete(PODS, "default", "n1", {"gracePeriodSeconds": 0})
            await api.delete(CLAIMS, "default", "data")
            await settle(api)
            assert (phases(api), recyclers(api)) == ({"pv": "Released"}, [])
            await api.delete(PODS, "default", "n2", {"gracePeriodSeconds": 0})
            await settle(api)
            assert sorted(pod["spec"]["nodeName"] for pod in recyclers(api)) == ["n1", "n2"]
            for pod in recyclers(api):
                assert phases(api) == {"pv": "Released"}
                await finish(api, pod, "Succeeded")
                await settle(api)
            assert (phases(api), recyclers(api)) == ({"pv": "Available"}, [])
            assert "VolumeRecycled" in events(api)
            await api.create(CLAIMS, claim("next"))
            await settle(api)
            assert phases(api) == {"pv": "Bound", "next": "Bound"}

    virtual_time.run(play())


def test_failure_is_reported_and_retried():
    async def play():
        api = MemoryApi()
        async with managed(api, BINDER):
            await released(api)
            (first,) = recyclers(api)
            assert first["spec"]["volumes"][0]["nfs"]["server"] == "files.example.com"
            await finish(api, first, "Failed")
            await asyncio.sleep(60)
            assert phases(api) == {"pv": "Failed"}
            assert first["metadata"]["name"] in events(api)["VolumeFailedRecycle"]
            await settle(api)
            (second,) = recyclers(api)
            await finish(api, second, "Succeeded")
            await settle(api)
            assert phases(api) == {"pv": "Available"}

    virtual_time.run(play())


def test_changing_the_policy_to_retain_stops_the_recycler():
    async def play():
        api = MemoryApi()
        async with managed(api, BINDER):
            await released(api)
            await api.patch(VOLUMES, "", "pv", {"spec": {"persistentVolumeReclaimPolicy": "Retain"}})
            await settle(api)
            assert (phases(api), recyclers(api)) == ({"pv": "Released"}, [])

    virtual_time.run(play())


def test_data_that_an_older_release_kept_is_not_deleted():
    async def play():
        api = MemoryApi()
        holder = {"namespace": "default", "name": "gone", "uid": "u"}
        kept = await api.create(VOLUMES, volume("pv", **RECYCLE, claimRef=holder))
        await api.update(VOLUMES, {**kept, "status": {"phase": "Failed", "message": recycling.NO_RECYCLER}}, "status")
        async with managed(api, BINDER):
            await settle(api)
            assert (phases(api), recyclers(api)) == ({"pv": "Failed"}, [])

    virtual_time.run(play())


def test_volumes_and_claims_are_counted():
    async def play():
        api = MemoryApi()
        async with managed(api, BINDER):
            await api.create(VOLUMES, volume("small"))
            await api.create(VOLUMES, volume("spare", storageClassName="slow"))
            await api.create(CLAIMS, claim())
            await api.create(CLAIMS, claim("large", "9Gi"))
            await settle(api)
            return [line for line in exposition().splitlines() if line.startswith("pv_collector")]

    assert virtual_time.run(play()) == [
        'pv_collector_total_pv_count{plugin_name="kubernetes.io/nfs",volume_mode="Filesystem"} 2',
        'pv_collector_bound_pv_count{storage_class=""} 1',
        'pv_collector_unbound_pv_count{storage_class="slow"} 1',
        'pv_collector_bound_pvc_count{namespace="default",storage_class="",volume_attributes_class=""} 1',
        'pv_collector_unbound_pvc_count{namespace="default",storage_class="",volume_attributes_class=""} 1',
    ]


def test_the_nodes_of_a_retained_host_path_volume_are_recorded():
    async def play():
        api = MemoryApi()
        async with managed(api, BINDER):
            await api.create(VOLUMES, volume("pv", nfs=None, hostPath={"path": "/srv/data"}))
            await api.create(CLAIMS, claim())
            await settle(api)
            spec = {
                "nodeName": "n1",
                "containers": [{"name": "c", "image": "db:1"}],
                "volumes": [{"name": "v", "persistentVolumeClaim": {"claimName": "data"}}],
            }
            await api.create(PODS, {"metadata": {"name": "db", "namespace": "default"}, "spec": spec})
            await settle(api)
        assert api.get(VOLUMES, "", "pv")["metadata"]["annotations"]["hanse.io/used-on-nodes"] == "n1"

    virtual_time.run(play())
