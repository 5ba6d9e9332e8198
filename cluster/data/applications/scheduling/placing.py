"""Choose the nodes for an application's new volumes, by the rules between all of its Pods. Raises ApiError."""

import contextlib
from collections.abc import Callable, Mapping, Sequence

from cluster.api.node_pools import autoscaler_status
from cluster.api.resources import CONFIG_MAPS, NAMESPACES, NODES, PODS, named
from cluster.api.storage.claims import class_of_claim, is_shared
from cluster.api.storage.classes import BUILT_IN_CLASSES
from cluster.client.rest import ApiClient
from cluster.data.applications.claim_groups import ClaimGroup, on_node, without_layout
from cluster.data.applications.scheduling.expected_pods import mounts_any, needed_pods
from cluster.data.applications.scheduling.layout import Site, Storage, find_layout, possible_nodes
from cluster.data.applications.selection import list_all
from cluster.data.kinds import CLAIMS
from cluster.machinery.objects import Object, name_of
from cluster.machinery.status_errors import Forbidden, NotFound

_STORAGE_KINDS = tuple(map(named, (
    "persistentvolumes", "storageclasses.storage.k8s.io", "csidrivers.storage.k8s.io",
    "csistoragecapacities.storage.k8s.io",
)))  # fmt: skip


async def read_site(client: ApiClient) -> Site:
    nodes, pods, namespaces = [await list_all(client, resource) for resource in (NODES, PODS, NAMESPACES)]
    return Site(nodes=nodes, pods=pods, namespaces=namespaces)


async def read_storage(client: ApiClient) -> Storage:
    volumes, classes, drivers, capacities = [await list_all(client, resource) for resource in _STORAGE_KINDS]
    return Storage(volumes=volumes, classes=classes, drivers=drivers, capacities=capacities)


async def can_add_nodes(client: ApiClient) -> bool:
    with contextlib.suppress(NotFound):
        status = await client.get(CONFIG_MAPS, autoscaler_status.NAME, namespace=autoscaler_status.NAMESPACE)
        return bool((status.get("data") or {}).get(autoscaler_status.POOLS, "[]") != "[]")
    return False


async def placed_groups(
    client: ApiClient, namespace: str, groups: Sequence[ClaimGroup], pods: Sequence[Object], warn: Callable[[str], None]
) -> list[ClaimGroup]:
    """Return the groups with constraints that make their copy Pods create the volumes where all `pods` can run."""
    claims: Mapping[str, Object] = {name_of(claim): claim for claim in await list_all(client, CLAIMS, namespace)}
    names = {name for group in groups for name in group.claims}
    bound = {name for name, claim in claims.items() if claim["spec"].get("volumeName")}
    if not pods or bound >= names & claims.keys():
        return list(groups)
    try:
        site = await read_site(client)
        possible = possible_nodes(site, await read_storage(client), claims)
    except Forbidden:  # a tenant can tell a local class only by its name
        local = (name for name, claim in claims.items() if class_of_claim(claim) in BUILT_IN_CLASSES)
        return without_layout(groups, pods, {*local, *(name for name in claims if not is_shared(claims[name]))}, bound)
    layout = find_layout(site, namespace, pods, possible)
    if layout.obstacle and await can_add_nodes(client):
        return without_layout(groups, pods, possible, bound)
    # The backup of a namespace can have workloads that will not run in this cluster, and more Pods than fit.
    users = [pod for pod in pods if mounts_any(pod, names)]
    for fewer in (needed_pods(pods), users, needed_pods(users)):
        if layout.obstacle:
            layout = find_layout(site, namespace, fewer, possible)
    if layout.obstacle:
        warn(f"the application does not fit the cluster's nodes: {layout.obstacle}")
    nodes = [next(filter(None, map(layout.claim_nodes.get, group.claims)), "") for group in groups]
    return [on_node(group, node) if node else group for group, node in zip(groups, nodes, strict=True)]
