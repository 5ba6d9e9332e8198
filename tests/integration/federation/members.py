"""Helpers for tests that run a federation, its controllers and its members as processes."""

import contextlib
import sys
from collections.abc import AsyncIterator, Iterator
from pathlib import Path
from typing import Any

from cluster.api.resources import Resource
from cluster.client.kubeconfig import load_kubeconfig
from cluster.client.rest import ApiClient
from cluster.machinery.objects import Key, Object
from cluster.machinery.status_errors import ApiError, NotFound
from federation.api.refs import placement_key, placement_resource, ref_of
from federation.membership.join import join, wait_ready
from tests.integration.control_plane_processes import process
from tests.integration.federation.processes import Endpoint
from tests.waiting import TIMEOUT


@contextlib.contextmanager
def controllers(endpoint: Endpoint, *flags: str) -> Iterator[Any]:
    """Run the federation controller manager for the duration of the block."""
    with process(
        endpoint.home / "controllers.log",
        sys.executable,
        "-m",
        "federation.controller_manager",
        f"--kubeconfig={endpoint.kubeconfig}",
        "--leader-elect=false",
        *flags,
    ) as running:
        yield running


async def join_members(federation: ApiClient, kubeconfigs: dict[str, Path]) -> None:
    """Join the members and wait until they are Ready, so that new objects reach all of them."""
    for name, kubeconfig in kubeconfigs.items():
        await join(federation, name, load_kubeconfig(kubeconfig))
    for name in kubeconfigs:
        cluster = await wait_ready(federation, name, TIMEOUT)
        assert (cluster.get("status") or {}).get("phase") == "Ready", cluster


def config_map(name: str, namespace: str = "default", **data: str) -> Object:
    return {
        "apiVersion": "v1",
        "kind": "ConfigMap",
        "metadata": {"name": name, "namespace": namespace},
        "data": data or {"a": "1"},
    }


def deployment(name: str, namespace: str = "default", replicas: int = 2, image: str = "registry.test/web:1") -> Object:
    labels = {"app": name}
    container = {"name": "web", "image": image, "resources": {"requests": {"cpu": "1000m"}}}
    return {
        "apiVersion": "apps/v1",
        "kind": "Deployment",
        "metadata": {"name": name, "namespace": namespace, "labels": labels},
        "spec": {
            "replicas": replicas,
            "selector": {"matchLabels": labels},
            "template": {"metadata": {"labels": labels}, "spec": {"containers": [container]}},
        },
    }


def placement_for(template: Object, clusters: list[Object], **spec: Any) -> Object:
    """Build a Placement as the placement controller would. `clusters` are entries of spec.clusters."""
    ref, metadata = ref_of(template), template["metadata"]
    key = placement_key(ref)
    about = {"apiVersion": template["apiVersion"], "kind": ref.kind, "name": ref.name, "uid": metadata["uid"]}
    if ref.namespace:
        about["namespace"] = ref.namespace
    if "generation" in metadata:
        about["generation"] = metadata["generation"]
    kind = placement_resource(ref)
    named: Object = {"name": key.name, **({"namespace": key.namespace} if key.namespace else {})}
    return {
        "apiVersion": kind.api_version,
        "kind": kind.kind,
        "metadata": named,
        "spec": {"template": about, "clusters": clusters, **spec},
    }


async def place(federation: ApiClient, template: Object, clusters: list[Object], **spec: Any) -> Object:
    """Create or replace the Placement of an existing template."""
    wanted = placement_for(template, clusters, **spec)
    resource = placement_resource(ref_of(template))
    metadata = wanted["metadata"]
    namespace = metadata.get("namespace") or ""
    try:
        return await federation.create(resource, wanted, namespace=namespace)
    except ApiError as error:
        if error.http_code != 409:
            raise
    while True:
        existing = await federation.get(resource, metadata["name"], namespace=namespace)
        try:
            return await federation.update(resource, {**existing, "spec": wanted["spec"]})
        except ApiError as error:
            if error.http_code != 409:
                raise


async def get(client: ApiClient, resource: Resource, name: str, namespace: str = "default") -> Object | None:
    try:
        return await client.get(resource, name, namespace=namespace if resource.namespaced else "")
    except NotFound:
        return None


async def entries(federation: ApiClient, template: Object) -> dict[str, Object]:
    """Return Placement.status.clusters[] by cluster."""
    ref = ref_of(template)
    key: Key = placement_key(ref)
    found = await federation.get(placement_resource(ref), key.name, namespace=key.namespace)
    return {one["name"]: one for one in (found.get("status") or {}).get("clusters") or ()}


@contextlib.asynccontextmanager
async def clients(*kubeconfigs: Path) -> AsyncIterator[list[ApiClient]]:
    async with contextlib.AsyncExitStack() as stack:
        yield [await stack.enter_async_context(ApiClient.from_kubeconfig(one)) for one in kubeconfigs]
