"""A restarted CSI driver is registered again, however quickly it returns."""

import tempfile
from pathlib import Path
from typing import Any

from cluster.api.resources import Resource
from cluster.kubelet.csi.drivers import CsiDrivers
from cluster.kubelet.csi.node_objects import CSI_NODES
from cluster.kubelet.resources.plugin_registry import PluginRegistry
from cluster.machinery.objects import Object, copy_object
from cluster.machinery.status_errors import Invalid
from tests.csi_driver import NAME, DirectoryDriver


class Api:
    """Stores a Node and its CSINode, whose entries are immutable except for the limit."""

    def __init__(self) -> None:
        self.node: Object = {"metadata": {"name": "n1", "uid": "u1"}}
        self.drivers: list[Object] = []

    async def get(self, resource: Resource, name: str) -> Object:
        if resource == CSI_NODES:
            return {"metadata": {"name": name}, "spec": {"drivers": copy_object({"all": self.drivers})["all"]}}
        return self.node

    async def update(self, _: Resource, changed: Object) -> Object:
        before = {driver["name"]: {**driver, "allocatable": None} for driver in self.drivers}
        for driver in changed["spec"]["drivers"]:
            if {**driver, "allocatable": None} != before.get(driver["name"], {**driver, "allocatable": None}):
                raise Invalid("spec.drivers[0]: field is immutable")
        self.drivers = changed["spec"]["drivers"]
        return changed

    async def patch(self, *_: Any) -> Object:
        return {}


async def test_changed_driver_replaces_previous_entry() -> None:
    api = Api()
    with tempfile.TemporaryDirectory(prefix="hanse-") as temporary:
        drivers = CsiDrivers(api, "n1")  # type: ignore[arg-type]
        registry = PluginRegistry(Path(temporary, "plugins_registry"), {"CSIPlugin": drivers})
        for rack in ("rack", "shelf"):
            async with DirectoryDriver(Path(temporary), mounts=False, place=rack).running() as driver:
                await registry.scan()
                assert driver.told == [""]
                assert [entry["topologyKeys"] for entry in api.drivers] == [[f"topology.{NAME}/{rack}"]]
        await drivers.close()
