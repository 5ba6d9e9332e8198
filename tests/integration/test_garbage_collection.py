"""Dependents of custom resources are garbage collected, even if the CRD was just created."""

import asyncio
import contextlib

from cluster.api import resources
from cluster.api.resources import Resource
from cluster.client.rest import ApiClient
from cluster.machinery.objects import Object
from cluster.machinery.status_errors import NotFound
from cluster.testing import control_plane
from tests.waiting import TIMEOUT

DEFINITIONS = resources.named("customresourcedefinitions.apiextensions.k8s.io")
GROUP = "garden.hanse.test"
GREENHOUSES = Resource(GROUP, "v1", "greenhouses", "Greenhouse", namespaced=True)
DEFINITION = {
    "apiVersion": "apiextensions.k8s.io/v1",
    "kind": "CustomResourceDefinition",
    "metadata": {"name": f"greenhouses.{GROUP}"},
    "spec": {
        "group": GROUP,
        "scope": "Namespaced",
        "names": {"plural": "greenhouses", "singular": "greenhouse", "kind": "Greenhouse"},
        "versions": [
            {"name": "v1", "served": True, "storage": True, "schema": {"openAPIV3Schema": {"type": "object"}}}
        ],
    },
}


async def collected_with(client: ApiClient, owner: Resource, body: Object) -> None:
    """Create an owner and a dependent, delete the owner, and wait for the dependent's deletion."""
    existing = await made(client, owner, {**body, "metadata": {"name": "south", "namespace": "default"}})
    reference = {
        "apiVersion": owner.api_version, "kind": owner.kind, "name": "south", "uid": existing["metadata"]["uid"]
    }  # fmt: skip
    metadata = {"name": "tomatoes", "namespace": "default", "ownerReferences": [reference]}
    await client.create(resources.CONFIG_MAPS, {"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata})
    await asyncio.sleep(3)  # a short-lived first object of an operator
    await client.delete(owner, "south", namespace="default")
    async with asyncio.timeout(TIMEOUT):
        with contextlib.suppress(NotFound):
            while await client.get(resources.CONFIG_MAPS, "tomatoes", namespace="default"):  # noqa: ASYNC110
                await asyncio.sleep(0.1)


async def made(client: ApiClient, resource: Resource, body: Object) -> Object:
    """Create an object, retrying until its kind is served."""
    async with asyncio.timeout(TIMEOUT):
        while True:
            with contextlib.suppress(NotFound):
                return await client.create(resource, body)
            await asyncio.sleep(0.05)


async def test_dependents_of_a_new_kind_are_collected() -> None:
    with control_plane() as plane:
        async with ApiClient.from_kubeconfig(plane.kubeconfig) as client:
            await collected_with(client, resources.SECRETS, {"apiVersion": "v1", "kind": "Secret"})
            await client.create(DEFINITIONS, DEFINITION)
            await collected_with(client, GREENHOUSES, {"apiVersion": f"{GROUP}/v1", "kind": "Greenhouse"})
