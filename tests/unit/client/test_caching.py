"""Informers that share the parts of their objects, trim them, or detect modifications."""

import asyncio
import contextlib
import json
from collections.abc import AsyncIterator
from typing import Any

import pytest
from hypothesis import given, strategies as st

from cluster.api import resources
from cluster.client.caching import mutation_detector
from cluster.client.caching.sharing import Sharer
from cluster.client.caching.trimming import TrimmedObjectError
from cluster.client.informer import Informer
from cluster.client.kubeconfig import ClientConfig
from cluster.client.rest import ApiClient
from cluster.controller_manager import context
from cluster.machinery.objects import Key, Object, copy_object
from cluster.scheduler import watches
from tests.cache_mutations import logged_mutations
from tests.fakes.memory_api import MemoryApi, MemoryClient
from tests.waiting import until

_NAMES = st.sampled_from("abc")
_VALUES = st.recursive(
    st.none() | st.booleans() | st.integers(0, 2) | _NAMES,
    lambda inner: st.lists(inner, max_size=3) | st.dictionaries(_NAMES, inner),
    max_leaves=8,
)


def pod(name: str) -> Object:
    container = {"name": "main", "image": "v1", "command": ["serve"], "env": [{"name": "A", "value": "1"}]}
    return {"metadata": {"name": name, "namespace": "default"}, "spec": {"containers": [container]}}


@contextlib.asynccontextmanager
async def informed(api: MemoryApi, **options: Any) -> AsyncIterator[Informer]:
    informer = Informer(MemoryClient(api), resources.PODS, **options)  # type: ignore[arg-type]
    async with asyncio.TaskGroup() as tasks:
        task = tasks.create_task(informer.run())
        await informer.wait_synced()
        yield informer
        task.cancel()


@given(st.lists(_VALUES, max_size=4))
def test_sharing_changes_no_object(specs: list[Any]) -> None:
    received = [{"metadata": {}, "spec": spec} for spec in specs]
    cached = [copy_object(obj) for obj in received]
    sharer = Sharer()
    for at, obj in enumerate(cached):
        sharer.share(obj, cached[at - 2] if at >= 2 else None)
    assert json.dumps(cached, sort_keys=True) == json.dumps(received, sort_keys=True)


def test_a_boolean_is_not_replaced_by_an_equal_number() -> None:
    before, after = ({"metadata": {}, "spec": {"a": value, "b": [value]}} for value in (1, True))
    Sharer().share(after, before)
    assert json.dumps(after["spec"]) == '{"a": true, "b": [true]}'


def test_replicas_share_their_template_when_other_objects_arrive_between_them() -> None:
    first, other, second = pod("first"), pod("other"), pod("second")
    other["spec"]["containers"] = [{"name": "other"}]
    second["spec"]["nodeName"] = "node-1"
    sharer = Sharer()
    for obj, owner in ((first, "web"), (other, "database"), (second, "web")):
        obj["metadata"]["ownerReferences"] = [{"uid": owner}]
        sharer.share(obj, None)
    assert second["spec"]["containers"] is first["spec"]["containers"]
    assert "nodeName" not in first["spec"]


@pytest.mark.parametrize("share", [False, True])
async def test_objects_are_whole_and_are_shared_only_on_request(share: bool) -> None:
    api = MemoryApi()
    created = await api.create(resources.PODS, pod("listed"))
    async with informed(api, **({"share": True} if share else {})) as informer:
        await api.create(resources.PODS, pod("watched"))
        await until(lambda: len(informer) == 2)
        listed, watched = informer.list()
    assert listed["spec"] == watched["spec"] == created["spec"]
    assert (listed["spec"] is watched["spec"]) is share


@pytest.mark.parametrize("keep", [context.trimmed_pod, watches.trimmed_pod, watches.kept("spec")])
async def test_trimmed_object_and_its_copies_cannot_be_written(keep: Any) -> None:
    trimmed = keep(pod("web"))
    async with ApiClient(ClientConfig(servers=("http://127.0.0.1:1",))) as client:
        for obj in (trimmed, copy_object(trimmed), {**trimmed, "status": {}}):
            with pytest.raises(TrimmedObjectError):
                await client.update(resources.PODS, obj, subresource="status")
            with pytest.raises(TrimmedObjectError):
                await client.create(resources.PODS, obj)
            with pytest.raises(TrimmedObjectError):
                await client.apply(resources.PODS, obj, field_manager="test")


def test_controllers_keep_the_references_of_a_pod_to_secrets() -> None:
    whole = pod("web")
    whole["spec"]["volumes"] = [{"name": "token", "projected": {"sources": [{"secret": {"name": "token"}}]}}]
    spec = context.trimmed_pod(copy_object(whole))["spec"]
    assert spec["containers"] == [{"name": "main", "image": "v1", "env": [{"name": "A", "value": "1"}]}]
    assert spec["volumes"] == whole["spec"]["volumes"]


async def test_detector_reports_every_object_that_a_modification_changed(monkeypatch, caplog, tmp_path) -> None:
    monkeypatch.setenv(mutation_detector.VARIABLE, "1")
    monkeypatch.setattr(mutation_detector, "detected", [])
    api = MemoryApi()
    for name in ("deleted", "kept"):
        await api.create(resources.PODS, pod(name))
    async with informed(api, share=True) as informer:
        informer.list()[0]["spec"]["containers"][0]["image"] = "v2"
        await api.delete(resources.PODS, "default", "deleted")
        await until(lambda: informer.get(Key("default", "deleted")) is None)
    assert [text.split()[1] for text in mutation_detector.detected] == ["default/deleted", "default/kept"]
    (tmp_path / "log").write_text(caplog.text)
    assert len(logged_mutations(tmp_path / "log")) == 2
