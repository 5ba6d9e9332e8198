"""Resolves a kind as typed by the user (`deploy`, `deployments.apps`, `Deployment`) to an API resource."""

from collections.abc import Iterable
from dataclasses import replace

from cluster.api.resources import ALL, Resource
from cluster.client.discovery import preferred_resources
from cluster.client.rest import ApiClient
from federation.errors import WrongInputError

_KNOWN = {(resource.group, resource.kind): resource for resource in ALL}


async def served(client: ApiClient) -> list[Resource]:
    """Return all served resources, adding the short names of built-in kinds. Raises ApiError."""
    discovered, _missing = await preferred_resources(client)
    return [_with_names(resource) for resource in discovered]


def _with_names(resource: Resource) -> Resource:
    known = _KNOWN.get((resource.group, resource.kind))
    if known is None:
        return replace(resource, singular=resource.singular or resource.kind.lower())
    return replace(resource, singular=known.singular, short_names=known.short_names)


def find_kind(text: str, resources: Iterable[Resource]) -> Resource:
    """Return the first resource with this name, with or without its group. Raises WrongInputError."""
    name, _, group = text.lower().partition(".")
    for resource in resources:
        names = {resource.plural, resource.singular, resource.kind.lower(), *resource.short_names}
        if name in names and (not group or group in (resource.group, f"{resource.version}.{resource.group}")):
            return resource
    raise WrongInputError(
        f"unknown kind {text!r}",
        why="the federation serves no resource with this name",
        next_step="Run `kubectl api-resources` against the federation to list them.",
    )
