"""Find the nodes that no longer report. A Pod on such a node never ends, so nothing may wait for it."""

import contextlib
from collections.abc import Iterable, Sequence

from cluster.api.resources import NODES, PODS, named
from cluster.api.storage.local_volumes import HOSTNAME, host_of_volume
from cluster.client.rest import ApiClient, delete_if_present
from cluster.data.errors import BackupError
from cluster.machinery.objects import Object, has_condition, is_ready, name_of
from cluster.machinery.status_errors import Forbidden, NotFound

_VOLUMES = named("persistentvolumes")


def node_of(pod: Object) -> str:
    return str(pod["spec"].get("nodeName", ""))


def is_dead(node: Object) -> bool:
    return has_condition(node, "Ready", "Unknown")


async def dead_nodes(client: ApiClient) -> set[str]:
    """Raises ApiError."""
    return {name_of(node) for node in (await client.list(NODES))["items"] if is_dead(node)}


async def claims_on_dead_nodes(client: ApiClient, claims: Iterable[Object]) -> dict[str, str]:
    """Return the claims whose local volume is on a node that is not ready or is gone, if the client may read that."""
    hosts, dead = {}, {}
    with contextlib.suppress(Forbidden):
        for claim in claims:
            with contextlib.suppress(NotFound):
                if volume := claim["spec"].get("volumeName"):
                    hosts[name_of(claim)] = host_of_volume(await client.get(_VOLUMES, volume))
        for host in filter(None, set(hosts.values())):
            nodes = (await client.list(NODES, label_selector=f"{HOSTNAME}={host}"))["items"]
            if not any(map(is_ready, nodes)):
                dead[host] = name_of(nodes[0]) if nodes else host
    return {claim: dead[host] for claim, host in hosts.items() if host in dead}


def describe_dead(claim: str, node: str) -> str:
    return f"claim {claim} is on node {node}, which is not ready"


async def require_live_nodes(client: ApiClient, claims: Iterable[Object]) -> None:
    """Raises BackupError if no Pod could mount one of the claims, because its node is down."""
    if dead := await claims_on_dead_nodes(client, claims):
        raise BackupError(describe_dead(*min(dead.items())))


async def pods_on_dead_nodes(client: ApiClient, pods: Sequence[Object]) -> list[Object]:
    dead = set()
    for node in filter(None, {node_of(pod) for pod in pods}):
        with contextlib.suppress(Forbidden, NotFound):  # the Pods of a deleted Node are deleted soon
            if is_dead(await client.get(NODES, node)):
                dead.add(node)
    return [pod for pod in pods if node_of(pod) in dead]


async def abandon_pods(client: ApiClient, pods: Sequence[Object]) -> list[Object]:
    """Remove those that are being deleted and whose node cannot confirm their end. Return the others."""
    stuck = await pods_on_dead_nodes(client, [pod for pod in pods if pod["metadata"].get("deletionTimestamp")])
    for pod in stuck:
        await delete_if_present(client, PODS, pod, gracePeriodSeconds=0)
    return [pod for pod in pods if pod not in stuck]
