"""The template cache sees objects as soon as they are stored, and custom resources as soon as their CRD is."""

import asyncio
from collections.abc import AsyncIterator

import pytest

from cluster.api import resources
from cluster.api.resources import Resource
from cluster.client.rest import ApiClient
from cluster.machinery.objects import Object
from federation.api.refs import Ref
from federation.caches.templates import Change, Templates
from tests.federations.simulated.stack import background
from tests.waiting import TIMEOUT, until

DEFINITIONS = Resource("apiextensions.k8s.io", "v1", "customresourcedefinitions", "CustomResourceDefinition", False)
WIDGET = Ref("example.com", "Widget", "default", "one")


@pytest.fixture
async def client(stack) -> AsyncIterator[ApiClient]:
    async with ApiClient(stack.config, connections=0) as unlimited:
        yield unlimited


@pytest.fixture
async def templates(client: ApiClient) -> AsyncIterator[Templates]:
    cache = Templates(client)
    async with background(cache.run()):
        await asyncio.wait_for(cache.wait_synced(), TIMEOUT)
        yield cache


def definition(*versions: str) -> Object:
    names = {"plural": "widgets", "singular": "widget", "kind": "Widget", "listKind": "WidgetList"}
    schema = {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": True}}
    served = [{"name": one, "served": True, "storage": one == versions[0], "schema": schema} for one in versions]
    return {
        "apiVersion": "apiextensions.k8s.io/v1",
        "kind": "CustomResourceDefinition",
        "metadata": {"name": "widgets.example.com"},
        "spec": {"group": "example.com", "scope": "Namespaced", "names": names, "versions": served},
    }


def settings(name: str, **metadata: object) -> Object:
    return {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name, "namespace": "default", **metadata}}


async def test_fresh_server_has_no_templates(templates: Templates) -> None:
    assert list(templates.list()) == []
    assert templates.resource_of(Ref("apps", "Deployment", "default", "web"))
    assert not templates.resource_of(Ref("", "Pod", "default", "web"))
    assert not templates.resource_of(Ref("federation.hanse.io", "Placement", "default", "web"))


async def test_listener_receives_user_changes_but_not_status_updates(templates: Templates, client: ApiClient) -> None:
    events: list[tuple[Ref, Change]] = []
    await client.create(resources.CONFIG_MAPS, settings("before"))
    ref = Ref("", "ConfigMap", "default", "before")
    await until(lambda: templates.get(ref) is not None)
    templates.listen(lambda ref, change: events.append((ref, change)))
    assert events == [(ref, Change.LISTED)]

    budget = {
        "apiVersion": "policy/v1",
        "kind": "PodDisruptionBudget",
        "metadata": {"name": "b", "namespace": "default"},
        "spec": {"minAvailable": 1},
    }
    budgets = templates.resource_of(Ref("policy", "PodDisruptionBudget", "default", "b"))
    assert budgets is not None
    await client.create(budgets, budget)
    spoken = {"status": {"currentHealthy": 1, "desiredHealthy": 1, "disruptionsAllowed": 0, "expectedPods": 1}}
    await client.patch(budgets, "b", spoken, namespace="default", subresource="status")
    await client.delete(budgets, "b", namespace="default")
    await until(lambda: len(events) >= 3)  # watches of different kinds have no common order
    labels = {"metadata": {"labels": {"federation.hanse.io/local": "true"}}}
    await client.patch(resources.CONFIG_MAPS, "before", labels, namespace="default")
    await until(lambda: len(events) == 4)
    named = Ref("policy", "PodDisruptionBudget", "default", "b")
    assert sorted(events[1:3], key=str) == [(named, Change.CHANGED), (named, Change.DELETED)]
    assert events[3] == (ref, Change.CHANGED)
    assert templates.get(ref) is None
    assert templates.resource_of(ref) == templates.resource_of(Ref("", "ConfigMap", "x", "y"))


async def test_custom_resources_follow_their_crd_and_its_versions(templates: Templates, client: ApiClient) -> None:
    events: list[tuple[Ref, Change]] = []
    templates.listen(lambda ref, change: events.append((ref, change)))
    await client.create(DEFINITIONS, definition("v1alpha1"))
    await until(lambda: templates.resource_of(WIDGET))
    assert [one["metadata"]["name"] for one in templates.list_kind("apiextensions.k8s.io", "CustomResourceDefinition")]
    old = Resource("example.com", "v1alpha1", "widgets", "Widget", True)
    body = {"apiVersion": "example.com/v1alpha1", "kind": "Widget", "metadata": {"name": "one", "namespace": "default"}}
    await client.create(old, body)
    await until(lambda: (WIDGET, Change.CHANGED) in events)

    changed = await client.get(DEFINITIONS, "widgets.example.com")
    changed["spec"]["versions"] = definition("v1alpha1", "v1")["spec"]["versions"]
    await client.update(DEFINITIONS, changed)
    await until(lambda: (found := templates.get(WIDGET)) is not None and found["apiVersion"] == "example.com/v1")
    found = templates.resource_of(WIDGET)
    assert found is not None
    assert found.version == "v1"

    await client.delete(DEFINITIONS, "widgets.example.com")
    await until(lambda: not templates.resource_of(WIDGET))
    assert templates.get(WIDGET) is None
    assert [change for ref, change in events if ref == WIDGET][-1] in (Change.DELETED, Change.MISSING)


async def test_managed_fields_are_kept_only_for_kinds_that_need_them(templates: Templates, client: ApiClient) -> None:
    service = {
        "apiVersion": "v1",
        "kind": "Service",
        "metadata": {"name": "web", "namespace": "default"},
        "spec": {"ports": [{"port": 80}]},
    }
    await client.create(resources.SERVICES, service)
    await client.create(resources.CONFIG_MAPS, settings("plain"))
    kept, dropped = Ref("", "Service", "default", "web"), Ref("", "ConfigMap", "default", "plain")
    await until(lambda: templates.get(kept) is not None and templates.get(dropped) is not None)
    assert (templates.get(kept) or {})["metadata"]["managedFields"]
    assert "managedFields" not in (templates.get(dropped) or {})["metadata"]
    await client.patch(resources.SERVICES, "web", {"metadata": {"labels": {"a": "b"}}}, namespace="default")
    await until(lambda: "labels" in (templates.get(kept) or {})["metadata"])
    assert (templates.get(kept) or {})["metadata"]["managedFields"]
