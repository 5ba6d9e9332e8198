"""A driver that fails or does not respond affects only its own volumes."""

import asyncio
import dataclasses

import grpc
import pytest

from cluster.api import resources
from cluster.kubelet.containers.environment import PodFacts
from cluster.kubelet.csi.driver import NodeCapability
from cluster.kubelet.csi.drivers import CsiDrivers
from cluster.kubelet.pods.api_objects import Reference
from cluster.kubelet.resources import plugin_registry
from cluster.kubelet.resources.plugin_registry import PluginRegistry
from cluster.kubelet.volumes import full_claims, nfs, statistics
from cluster.kubelet.volumes.manager import Volumes
from tests.compare.storage.driver import ScriptedDriver
from tests.csi_driver import NAME
from tests.unit.kubelet.csi.kubelet_side import Api, claim, kubelet, pod
from tests.waiting import cancel_and_wait, until


async def test_other_plugins_register_meanwhile(directory):
    drivers = CsiDrivers(None, "n1")
    silent = ScriptedDriver(directory, name="a", held={"NodeGetInfo": asyncio.Event()})
    async with silent.running():
        registry = asyncio.create_task(PluginRegistry(directory / "plugins_registry", {"CSIPlugin": drivers}).run())
        await until(lambda: silent.reached)
        async with ScriptedDriver(directory, name="b").running() as other:
            await until(lambda: other.told == [""])
            assert silent.told == []
            silent.held["NodeGetInfo"].set()
            await until(lambda: silent.told == [""])
            await cancel_and_wait(registry)
            await drivers.close()


@pytest.mark.parametrize(("code", "errors"), [(grpc.StatusCode.INTERNAL, 1), (grpc.StatusCode.UNAVAILABLE, 0)])
async def test_registration_is_retried(directory, monkeypatch, code, errors):
    """The plugin's registrar exits when it receives an error, so only a final error is passed on."""
    monkeypatch.setattr(plugin_registry, "RETRY_SECONDS", 0)
    drivers = CsiDrivers(None, "n1")
    registry = PluginRegistry(directory / "plugins_registry", {"CSIPlugin": drivers})
    async with ScriptedDriver(directory, next_failures={"NodeGetInfo": code}).running() as driver:
        await registry.scan()
        await registry.scan()
        assert [bool(error) for error in driver.told] == [True] * errors + [False]
        await drivers.close()


async def test_late_usage_is_reported_by_a_later_request(directory, monkeypatch):
    monkeypatch.setattr(statistics, "DRIVER_WAIT_SECONDS", 0.01)
    answer = asyncio.Event()
    driver = ScriptedDriver(directory, (NodeCapability.STATISTICS,), mounts=False, held={"NodeGetVolumeStats": answer})
    async with driver.running(), kubelet(directory, Api(), driver) as service:
        volume = await service.volumes.claimed(pod("p1"), claim("Filesystem"))
        usage = statistics.VolumeStatistics(lambda _: {"data": volume})

        async def entries():
            return (await usage.of_pods([pod("p1")]))["p1"]

        assert (await entries(), await entries()) == ([], [])
        answer.set()
        [entry] = await until(entries)
    assert (entry["capacityBytes"], entry["usedBytes"], entry["inodesFree"]) == (1000, 300, 7)
    assert driver.reached.count("NodeGetVolumeStats") == 1


async def test_a_claim_that_fills_up_is_reported(directory, monkeypatch):
    driver = ScriptedDriver(directory, (NodeCapability.STATISTICS,), mounts=False)
    async with driver.running(), kubelet(directory, Api(), driver) as service:
        volume = dataclasses.replace(await service.volumes.claimed(pod("p1"), claim("Filesystem")), claim="data")
        watch = full_claims.FullClaims(lambda: [pod("p1")], lambda _: {"data": volume})
        monkeypatch.setattr(statistics, "DRIVER_WAIT_SECONDS", None)
        await watch.check()
        assert watch.problems() == []

        monkeypatch.setattr(full_claims, "NEARLY_FULL", 0.35)
        await watch.check()

    [problem] = watch.problems()
    assert (problem.reason, problem.used, problem.is_critical) == ("VolumeFillingUp", 400, False)
    assert (problem.volume, problem.claim.partition("/")[2]) == (claim("Filesystem").volume["metadata"]["name"], "data")


class ApiWithRepublishing(Api):
    async def get(self, resource, name, **how):
        stored = await super().get(resource, name, **how)
        if resource.plural == "csidrivers":
            stored["spec"]["requiresRepublish"] = True
        return stored


async def test_other_volumes_are_refreshed_when_republishing_fails(directory):
    sources = [{"name": "inline", "csi": {"driver": NAME}}, {"name": "settings", "configMap": {"name": "settings"}}]
    container = {
        "name": "main",
        "volumeMounts": [{"name": source["name"], "mountPath": f"/{source['name']}"} for source in sources],
    }
    user = {**pod("p1"), "spec": {"volumes": sources, "containers": [container]}}
    reference, facts, events = Reference(resources.CONFIG_MAPS, "lab", "settings"), PodFacts((), (), "n1", {}), []
    driver = ScriptedDriver(directory, mounts=False)
    async with driver.running(), kubelet(directory, ApiWithRepublishing(), driver) as service:
        volumes = Volumes(directory / "pods", None, lambda _, reason, text: events.append(reason), service.volumes)
        mounted = await volumes.set_up(user, facts, {reference: {"data": {"level": "1"}}})
        driver.failures["NodePublishVolume"] = grpc.StatusCode.INTERNAL
        await volumes.refresh(user, facts, {reference: {"data": {"level": "2"}}})
    assert ((mounted["settings"].path / "level").read_text(), events) == ("2", ["FailedMount"])


async def test_sub_paths_on_nfs_are_unmounted_with_a_timeout_before_the_driver_is_called(directory, monkeypatch):
    driver, calls_before = ScriptedDriver(directory, mounts=False), {}

    async def unmount_nfs(root):
        calls_before[root.name] = list(driver.calls)

    monkeypatch.setattr(nfs, "unmount_nfs", unmount_nfs)
    async with driver.running(), kubelet(directory, Api(), driver) as service:
        await service.volumes.claimed(pod("p1"), claim("Filesystem"))
        driver.calls.clear()
        await Volumes(directory / "pods", None, csi=service.volumes).tear_down("p1")
    assert (calls_before["volume-subpaths"], driver.calls) == ([], ["Unpublish", "Unstage"])
