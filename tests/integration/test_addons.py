"""The addon manager keeps a directory of manifests applied, against a real API server."""

import asyncio
from pathlib import Path
from typing import Any

import pytest

from cluster.api import resources
from cluster.api.resources import Resource
from cluster.client.kubeconfig import load_kubeconfig
from cluster.client.rest import ApiClient
from cluster.controller_manager.addons import manager
from cluster.controller_manager.context import ManagerSettings
from cluster.controller_manager.manager import run_controllers
from cluster.machinery.objects import Object
from cluster.machinery.status_errors import NotFound
from cluster.single_process.control_plane import Settings, running
from tests.waiting import until

MODE = "addonmanager.kubernetes.io/mode"
CONFIG_MAP = "apiVersion: v1\nkind: ConfigMap\nmetadata: {{name: {name}, labels: {{{mode}}}}}\ndata: {{a: {value}}}\n"
CRD = """
apiVersion: things.example.com/v1
kind: Thing
metadata: {name: one}
spec: {size: 3}
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: things.things.example.com}
spec:
  group: things.example.com
  names: {plural: things, singular: thing, kind: Thing, listKind: ThingList}
  scope: Cluster
  versions:
    - name: v1
      served: true
      storage: true
      schema: {openAPIV3Schema: {type: object, x-kubernetes-preserve-unknown-fields: true}}
"""
THINGS = Resource("things.example.com", "v1", "things", "Thing", namespaced=False)


class World:
    def __init__(self, client: ApiClient, folder: Path) -> None:
        self.client, self.folder = client, folder

    def write(self, name: str, value: str, mode: str = "") -> None:
        text = CONFIG_MAP.format(name=name, value=value, mode=f"{MODE}: {mode}" if mode else "")
        (self.folder / f"{name}.yaml").write_text(text)

    async def data(self, name: str) -> Any:
        try:
            return (await self.client.get(resources.CONFIG_MAPS, name, namespace="default"))["data"]
        except NotFound:
            return None

    async def events(self) -> list[Object]:
        listed = (await self.client.list(resources.EVENTS, namespace="kube-system"))["items"]
        return [event for event in listed if event["reason"] == "AddonNotApplied"]


@pytest.mark.timeout(300)
async def test_addons_directory_is_kept_applied(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    for name in ("SCAN_INTERVAL", "RESYNC_INTERVAL", "RETRY_DELAY"):
        monkeypatch.setattr(manager, name, 0.05)
    folder = tmp_path / "addons"
    folder.mkdir()
    async with running(Settings(secure_port=0)) as plane, ApiClient(load_kubeconfig(plane.kubeconfig)) as client:
        controllers = asyncio.create_task(
            run_controllers(client, ManagerSettings(addons_dir=folder), wanted="addon-manager", own_accounts=False)
        )
        await _story(World(client, folder))
        assert not controllers.done(), controllers.exception()
        controllers.cancel()


async def _story(world: World) -> None:
    (world.folder / "broken.yaml").write_text("a: [")
    world.write("kept", "one")
    world.write("made", "one", mode="EnsureExists")
    (world.folder / "things.yaml").write_text(CRD)

    async def reads(name: str, value: str | None) -> bool:
        return bool(await world.data(name) == (None if value is None else {"a": value}))

    await until(lambda: reads("made", "one"), "both are made", timeout=60)
    await until(world.events, "the invalid file is reported", timeout=60)
    assert "broken.yaml: yaml: line" in (await world.events())[0]["message"]

    # Manual changes are reverted, except on EnsureExists objects.
    for name in ("made", "kept"):
        await world.client.patch(resources.CONFIG_MAPS, name, {"data": {"a": "theirs"}}, namespace="default")
    await until(lambda: reads("kept", "one"), "it is put back", timeout=60)
    assert await reads("made", "theirs")

    async def has_things() -> bool:
        try:
            return bool((await world.client.get(THINGS, "one"))["spec"] == {"size": 3})
        except NotFound:
            return False

    await until(has_things, "a kind and its object come together", timeout=60)

    # An invalid file prunes nothing. A removed file prunes its objects, except EnsureExists ones.
    (invalid := world.folder.with_name("invalid")).write_text("a: [")
    invalid.replace(world.folder / "kept.yaml")  # a scan during a write would see an empty file, which is valid
    (world.folder / "made.yaml").unlink()
    (world.folder / "things.yaml").unlink()

    async def no_things() -> bool:
        return not await has_things()

    await until(no_things, "things have gone", timeout=60)
    assert await reads("kept", "one")
    (world.folder / "kept.yaml").unlink()
    await until(lambda: reads("kept", None), "the last one goes", timeout=60)
    assert await reads("made", "theirs")
