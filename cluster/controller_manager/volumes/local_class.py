"""
Create the default StorageClass `local`, the class with instant copies, and their CSIDriver object.

They are created only once per cluster, so that a user's changes or deletions persist.
"""

from collections.abc import Iterable

from cluster.api import resources
from cluster.api.resources import Resource
from cluster.api.storage import annotations
from cluster.api.storage.classes import (
    BOOTSTRAPPED,
    INSTANT_CLASS,
    LOCAL_CLASS,
    LOCAL_PROVISIONER,
    STORAGE_CLASSES,
    is_default_class,
    local_class,
)
from cluster.client.rest import ApiClient
from cluster.machinery.objects import Object
from cluster.machinery.status_errors import AlreadyExists, NotFound

DRIVERS = resources.named("csidrivers.storage.k8s.io")
MARK = "hanse-local-volumes"
"""The ConfigMap in kube-system that records that the objects were created."""
NAMESPACE = "kube-system"


def _desired_objects(*, default: bool) -> Iterable[tuple[Resource, Object]]:
    """Yield the objects to create. The CSIDriver is last, because it enables capacity checks that need the class."""
    local = local_class(LOCAL_CLASS)
    local["metadata"]["annotations"] = {annotations.DEFAULT_CLASS: "true" if default else "false"}
    yield STORAGE_CLASSES, local
    # A node whose kernel lacks Btrfs publishes no capacity for this class.
    yield STORAGE_CLASSES, local_class(INSTANT_CLASS, backing="btrfs")
    yield (
        DRIVERS,
        {
            "apiVersion": DRIVERS.api_version,
            "kind": DRIVERS.kind,
            "metadata": {"name": LOCAL_PROVISIONER, "labels": BOOTSTRAPPED},
            "spec": {"attachRequired": False, "podInfoOnMount": False, "storageCapacity": True},
        },
    )


async def ensure_local_class(client: ApiClient) -> None:
    """Create the objects once, keeping any existing default class. Raises ApiError."""
    try:
        await client.get(resources.CONFIG_MAPS, MARK, namespace=NAMESPACE)
    except NotFound:
        present = (await client.list(STORAGE_CLASSES)).get("items") or ()
    else:
        return
    default = not any(is_default_class(c) and c["metadata"]["name"] != LOCAL_CLASS for c in present)
    mark = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": MARK, "namespace": NAMESPACE}}
    made = f"The StorageClasses local and {INSTANT_CLASS}, and the CSIDriver {LOCAL_PROVISIONER}."
    message = {"made": f"{made} Delete this ConfigMap to recreate them."}
    for resource, obj in (*_desired_objects(default=default), (resources.CONFIG_MAPS, {**mark, "data": message})):
        try:
            await client.create(resource, obj)
        except AlreadyExists:
            continue  # created before a restart
