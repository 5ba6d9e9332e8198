"""A kind that cannot be listed blocks no other addon, and a mistake in a file deletes no data."""

import asyncio
import logging
from pathlib import Path
from typing import Any

import pytest

from cluster.api import resources
from cluster.api.resources import Resource
from cluster.controller_manager.addons.manager import AddonManager
from cluster.controller_manager.context import Context, ManagerSettings, SharedInformers
from cluster.machinery.objects import Object
from cluster.machinery.status_errors import AlreadyExists, ServiceUnavailable
from tests.fakes import virtual_time
from tests.fakes.memory_api import MemoryApi, MemoryClient

MADE_ONCE = "labels: {addonmanager.kubernetes.io/mode: EnsureExists}"


class Client(MemoryClient):
    """A client for which listing Secrets fails, as with a broken conversion webhook."""

    async def list(self, resource: Resource, **more: Any) -> Object:
        if resource is resources.SECRETS:
            raise ServiceUnavailable("conversion webhook failed")
        return await super().list(resource, **more)


class ApplyingClient(MemoryClient):
    """Applies an object by creating it, which is enough for manifests that do not change."""

    async def apply(self, resource: Resource, obj: Object, **_: Any) -> Object:
        try:
            return await self.create(resource, obj)
        except AlreadyExists:
            return await self.get(resource, obj["metadata"]["name"], namespace=obj["metadata"].get("namespace", ""))


async def run_inline(call: Any, *arguments: Any) -> Any:
    return call(*arguments)


def test_other_kinds_are_applied_when_one_cannot_be_listed(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    monkeypatch.setattr(asyncio, "to_thread", run_inline)
    caplog.set_level(logging.INFO)
    for kind in ("Secret", "ConfigMap"):
        text = f"apiVersion: v1\nkind: {kind}\nmetadata: {{name: wanted, {MADE_ONCE}}}\n"
        (tmp_path / f"{kind}.yaml").write_text(text)

    async def play() -> list[str]:
        api = MemoryApi()
        client = Client(api)
        await api.create(resources.SECRETS, {"metadata": {"name": "wanted", "namespace": "default"}})
        context = Context(client, SharedInformers(client), ManagerSettings(addons_dir=tmp_path))
        running = asyncio.create_task(AddonManager(context).run())
        await asyncio.sleep(600)
        running.cancel()
        return [config_map["metadata"]["name"] for config_map in api.list(resources.CONFIG_MAPS, "default")]

    assert virtual_time.run(play()) == ["wanted"]
    applied = [line.message for line in caplog.records if "applied" in line.message]
    assert applied == ["ConfigMap.yaml: applied ConfigMap default/wanted"]


def test_emptied_file_deletes_nothing_and_namespaces_go_only_on_request(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(asyncio, "to_thread", run_inline)
    file = tmp_path / "shop.yaml"
    file.write_text("""
apiVersion: v1
kind: List
items:
  - {apiVersion: v1, kind: Namespace, metadata: {name: shop}}
  - {apiVersion: v1, kind: Namespace, metadata: {name: shop-test, annotations: {hanse.io/prune: "true"}}}
  - {apiVersion: v1, kind: Secret, metadata: {name: shop-key}}
""")

    async def play() -> list[list[str]]:
        api, states = MemoryApi(), []
        client = ApplyingClient(api)
        context = Context(client, SharedInformers(client), ManagerSettings(addons_dir=tmp_path))
        running = asyncio.create_task(AddonManager(context).run())
        for change in (lambda: None, lambda: file.write_text(""), file.unlink):
            change()
            await asyncio.sleep(120)
            objects = [*api.list(resources.NAMESPACES), *api.list(resources.SECRETS)]
            live = [obj["metadata"] for obj in objects if not obj["metadata"].get("deletionTimestamp")]
            states.append(sorted(metadata["name"] for metadata in live if metadata["name"].startswith("shop")))
        running.cancel()
        return states

    everything = ["shop", "shop-key", "shop-test"]
    assert virtual_time.run(play()) == [everything, everything, ["shop"]]
