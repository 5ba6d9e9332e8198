"""Finds objects that would be lost if a member's Namespace or CustomResourceDefinition were deleted."""

import asyncio
from collections.abc import Callable

from cluster.api.resources import Resource
from cluster.client.discovery import preferred_resources
from cluster.client.rest import ApiClient
from cluster.data.applications.carrying.table import IN_EVERY_NAMESPACE
from cluster.data.kinds import SESSION, STANDBY
from cluster.machinery.objects import Object, labels_of
from cluster.machinery.status_errors import ApiError, Forbidden
from federation.membership.retention.marks import DATA_KINDS, is_managed, was_federated
from federation.membership.retention.unmerged import is_unmerged

PAGE = 500
CONCURRENCY = 8
_NO_OBJECTS = frozenset({404, 405})
_DERIVED_KINDS = frozenset({"Event", "Endpoints", "EndpointSlice", "Lease", "ServiceImport"})
_TOKEN_OF = "kubernetes.io/service-account.name"  # noqa: S105 - an annotation's name
_OWN_LABELS = frozenset({STANDBY, SESSION, "federation.hanse.io/failover"})
"""Those of a warm standby, a running backup and a check of the repository."""
_IMPORTED = "federation.hanse.io/imported"


def keeps_namespace(resource: Resource, obj: Object, *, requested: bool) -> bool:
    """
    Return whether the object is a reason to keep its Namespace. Pure.

    The member's own objects always are. The data of federated workloads is, unless a user `requested` the deletion.
    """
    metadata = obj["metadata"]
    if metadata.get("deletionTimestamp"):
        return False
    if (resource.group, resource.kind) in DATA_KINDS and not requested:
        return True
    return not (
        is_managed(obj)
        or was_federated(obj)
        or metadata.get("ownerReferences")  # its owner decides
        or (resource.kind, metadata["name"]) in IN_EVERY_NAMESPACE
        or _TOKEN_OF in (metadata.get("annotations") or {})
        or _IMPORTED in (metadata.get("labels") or {})
    )


async def namespace_content(member: ApiClient, name: str, *, requested: bool, is_kept: bool = False) -> str:
    """Return why the Namespace must stay, or an empty string. If the deletion `is_kept`, Hanse's objects go too."""
    served, missing = await preferred_resources(member)
    slots = asyncio.Semaphore(CONCURRENCY)

    async def search(resource: Resource) -> str:
        def keeps(obj: Object) -> bool:
            is_passing = is_kept and not _OWN_LABELS.isdisjoint(labels_of(obj))
            if is_unmerged(obj) and not is_kept and not obj["metadata"].get("deletionTimestamp"):
                return True  # with a kept deletion, its volume stays instead
            return not is_passing and keeps_namespace(resource, obj, requested=requested)

        async with slots:
            return await _first(member, resource, name, keeps)

    kinds = [resource for resource in served if resource.namespaced and {"list", "delete"} <= resource.verbs]
    reasons = await asyncio.gather(*(search(resource) for resource in kinds if resource.kind not in _DERIVED_KINDS))
    unknown = f"its objects in {', '.join(missing)} cannot be listed" if missing and not requested else ""
    return next(filter(None, reasons), unknown)


async def definition_content(member: ApiClient, definition: Object, *, requested: bool) -> str:
    """Return why the CustomResourceDefinition must be kept, or an empty string. Raises ApiError."""
    spec = definition["spec"]
    version = next((entry["name"] for entry in spec["versions"] if entry.get("served")), None)
    if version is None:
        return "its objects cannot be listed, because no version is served"
    names = spec["names"]
    resource = Resource(spec["group"], version, names["plural"], names["kind"], spec["scope"] == "Namespaced")

    def keeps(obj: Object) -> bool:
        return not obj["metadata"].get("deletionTimestamp") and not (requested and is_managed(obj))

    return await _first(member, resource, "", keeps)


async def _first(member: ApiClient, resource: Resource, namespace: str, keeps: Callable[[Object], bool]) -> str:
    """Name the first object for which `keeps` is true."""
    continue_ = ""
    while True:
        try:
            page = await member.list(resource, namespace=namespace, limit=PAGE, continue_=continue_, metadata_only=True)
        except Forbidden:
            return f"its {resource.kind} objects cannot be listed"
        except ApiError as error:
            if error.http_code in _NO_OBJECTS:
                return ""
            raise
        for obj in page.get("items") or ():
            if keeps(obj):
                return f"it contains {resource.kind} {obj['metadata']['name']}"
        continue_ = (page.get("metadata") or {}).get("continue") or ""
        if not continue_:
            return ""
