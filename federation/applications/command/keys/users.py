"""Finds the namespaces whose Secrets someone other than an administrator may read. Functions raise ApiError."""

from collections.abc import Collection, Iterable

from cluster.api.resources import NAMESPACES
from cluster.client.rest import ApiClient
from cluster.data.applications.selection import list_all
from cluster.data.buckets.shared_keys import ROLE_BINDINGS, has_user
from cluster.machinery.objects import annotations_of, name_of
from federation.placement.tenancy import allowed_clusters


async def with_users(namespaces: Collection[str], federation: ApiClient, members: Iterable[ApiClient]) -> list[str]:
    """
    Return those of the namespaces that belong to a tenant, or give a role to a user or a group.

    The members count too, because they get the Secrets, and have the RoleBindings of a namespace that is not taken
    over yet.
    """
    if not namespaces:
        return []
    found = await of_tenants(federation)
    for client in (federation, *members):
        found |= {each["metadata"]["namespace"] for each in await list_all(client, ROLE_BINDINGS) if has_user(each)}
    return sorted(found.intersection(namespaces))


async def of_tenants(federation: ApiClient) -> set[str]:
    """Return the namespaces that are limited to some clusters. Unlike a RoleBinding, a tenant cannot remove that."""
    limits = {allowed_clusters.NAMES, allowed_clusters.SELECTOR}
    return {name_of(each) for each in await list_all(federation, NAMESPACES) if limits & annotations_of(each).keys()}
