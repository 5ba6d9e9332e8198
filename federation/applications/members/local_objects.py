"""Reads what a person has created in a protected namespace of a member, and a failover would leave behind."""

from collections.abc import Callable, Mapping

from cluster.api.resources import ENDPOINT_SLICES, ENDPOINTS, SERVICES, Resource, named
from cluster.client.rest import ApiClient, get_or_none
from cluster.data.applications.carrying.table import LOCAL
from cluster.data.applications.selection import list_all
from cluster.data.applications.writers import is_declared
from cluster.data.kinds import WORKLOADS, title_of
from cluster.machinery.objects import Object, labels_of, name_of
from federation.api.refs import Ref, ref_of
from federation.membership.retention.marks import is_left_behind, is_managed, is_retained
from federation.placement.not_propagated import is_propagated

_SERVING = (*(kind for kind in WORKLOADS if kind.kind != "Job"), SERVICES, named("ingresses.networking.k8s.io"))


async def unfederated_objects(member: ApiClient, namespace: str, is_federated: Callable[[Ref], bool]) -> list[str]:
    """Return the titles of the workloads, Services and Ingresses that only the member has. Raises ApiError."""
    return [
        title_of(obj)
        for kind in _SERVING
        for obj in await _declared(member, kind, namespace)
        if is_propagated(obj) and not is_federated(ref_of(obj))
    ]


async def missing_endpoints(member: ApiClient, namespace: str, standbys: Mapping[str, ApiClient]) -> list[str]:
    """Describe the handwritten endpoints that a standby lacks. A federation cannot place them. Raises ApiError."""
    return [
        f"standby {cluster} lacks {title_of(obj)}"
        for kind in (ENDPOINTS, ENDPOINT_SLICES)
        for obj in await _declared(member, kind, namespace)
        for cluster, standby in standbys.items()
        if await get_or_none(standby, kind, name_of(obj), namespace) is None
    ]


async def _declared(member: ApiClient, kind: Resource, namespace: str) -> list[Object]:
    return [
        obj
        for obj in await list_all(member, kind, namespace)
        if is_declared(obj) and labels_of(obj).get(LOCAL) != "true"
        if not (obj["metadata"].get("ownerReferences") or obj["metadata"].get("deletionTimestamp"))
        if not (is_managed(obj) or is_retained(obj) or is_left_behind(obj))
    ]
