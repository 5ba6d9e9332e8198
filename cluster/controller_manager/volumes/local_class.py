"""
Create the StorageClasses `local`, `instant` and `replicated`, and their CSIDriver object.

They are created only once per cluster, so that a user's changes or deletions persist.
"""

import contextlib
from collections.abc import Iterable

from cluster.api import resources
from cluster.api.resources import Resource
from cluster.api.storage import annotations, replicas
from cluster.api.storage.classes import (
    BOOTSTRAPPED,
    INSTANT_CLASS,
    LOCAL_CLASS,
    LOCAL_PROVISIONER,
    REPLICATED_CLASS,
    STORAGE_CLASSES,
    is_default_class,
    local_class,
)
from cluster.client.rest import ApiClient, get_or_none
from cluster.data.copies.instant.default_class import CHOSEN, MARK, NAMESPACE, PENDING
from cluster.machinery.objects import Object
from cluster.machinery.status_errors import AlreadyExists

DRIVERS = resources.named("csidrivers.storage.k8s.io")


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


async def ensure_local_class(client: ApiClient, *, waits_for_nodes: bool = False) -> None:
    """
    Create the objects once, keeping any existing default class. Raises ApiError.

    With `waits_for_nodes`, no class is the default yet. A claim that is created meanwhile gets the later one.
    """
    if (mark := await get_or_none(client, resources.CONFIG_MAPS, MARK, NAMESPACE)) is None:
        present = (await client.list(STORAGE_CLASSES)).get("items") or ()
        default = not any(is_default_class(c) and c["metadata"]["name"] != LOCAL_CLASS for c in present)
        objects = list(_desired_objects(default=default and not waits_for_nodes))
    elif REPLICATED_CLASS not in (mark.get("data") or {}):  # the cluster is older than this class
        objects = []
    else:
        return
    replicated = local_class(REPLICATED_CLASS, backing="btrfs", **{replicas.PARAMETER: "true"})
    for resource, obj in ((STORAGE_CLASSES, replicated), *objects):
        with contextlib.suppress(AlreadyExists):  # it was created before a restart, or by a user
            await client.create(resource, obj)
    made = f"The StorageClasses local and {INSTANT_CLASS}, and the CSIDriver {LOCAL_PROVISIONER}."
    data = {
        "made": f"{made} Delete this ConfigMap to recreate them.",
        REPLICATED_CLASS: f"The StorageClass {REPLICATED_CLASS}. Delete this key to recreate it.",
    }
    if mark is None:
        data |= {CHOSEN: PENDING} if waits_for_nodes else {}
        with contextlib.suppress(AlreadyExists):
            metadata = {"name": MARK, "namespace": NAMESPACE}
            await client.create(resources.CONFIG_MAPS, {"metadata": metadata, "data": data})
    else:
        await client.patch(resources.CONFIG_MAPS, MARK, {"data": data}, namespace=NAMESPACE)
