"""Summarizes the federated objects that stay in a cluster after it leaves, for its administrator."""

import asyncio

from cluster.api.resources import Resource
from cluster.client.discovery import preferred_resources
from cluster.client.rest import ApiClient
from cluster.machinery.status_errors import ApiError
from cluster.wording import pluralize

MANAGED = "federation.hanse.io/managed=true"
MAX_COUNT = 500
"""Maximum number of objects counted per kind."""
_COPIED = {"endpoints", "endpointslices.discovery.k8s.io"}
"""The member's own controllers create these with the labels of their Services."""
_DEFINITIONS = "customresourcedefinitions.apiextensions.k8s.io"
_MULTICLUSTER = "multicluster.x-k8s.io"


async def left_behind(member: ApiClient) -> list[str]:
    """Return messages about the remaining objects, skipping kinds that cannot be listed. Raises ApiError."""
    served, _missing = await preferred_resources(member)
    requested = [
        resource for resource in served if {"list", "delete"} <= resource.verbs and resource.qualified not in _COPIED
    ]
    counts = await asyncio.gather(*(_count(member, resource) for resource in requested))
    existing = sorted((resource.kind, count) for resource, count in zip(requested, counts, strict=True) if count)
    message = []
    if existing:
        named = ", ".join(f"{count}{'+' if count == MAX_COUNT else ''} {kind}" for kind, count in existing)
        total = pluralize(sum(count for _, count in existing), "object")
        message.append(f"It keeps {total} that the federation placed there, labelled {MANAGED}: {named}.")
    if any(resource.group == _MULTICLUSTER for resource in served) and any(
        resource.qualified == _DEFINITIONS for resource in served
    ):
        message.append(f"It keeps the {_MULTICLUSTER} CRDs; delete them if they are no longer needed.")
    return message


async def _count(member: ApiClient, resource: Resource) -> int:
    try:
        page = await member.list(resource, label_selector=MANAGED, limit=MAX_COUNT, metadata_only=True)
    except ApiError:
        return 0  # its aggregated API server is down, or listing is forbidden
    return len(page.get("items") or ())
