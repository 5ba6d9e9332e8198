"""
Cordon and drain a Node through the API.

Evictions use the eviction subresource, so disruption budgets apply; rejected evictions are retried until the timeout.
DaemonSet Pods and mirror Pods are not evicted.
"""

import contextlib
from collections.abc import Sequence

from cluster.api import resources
from cluster.client.rest import ApiClient, get_or_none
from cluster.machinery.objects import Object, is_ready, key_of
from cluster.machinery.status_errors import Conflict, NotFound
from cluster.maintenance.drain import evict, is_skipped, pods_to_evict
from cluster.waiting import Wait
from cluster.wording import pluralize
from provisioner.errors import ProvisionError

_POLL_INTERVAL = 0.5  # seconds


async def is_cordoned(client: ApiClient, node: str) -> bool:
    """Return whether the Node is unschedulable or does not exist."""
    obj = await get_or_none(client, resources.NODES, node)
    return obj is None or bool(obj["spec"].get("unschedulable"))


async def cordon(client: ApiClient, node: str, *, unschedulable: bool = True) -> None:
    await client.patch(resources.NODES, node, {"spec": {"unschedulable": unschedulable or None}})


async def force_delete_pods(client: ApiClient, node: str) -> None:
    """Force-delete the Pods of a dead host, because no kubelet can terminate them and Services still route to them."""
    for pod in (await client.list(resources.PODS, field_selector=f"spec.nodeName={node}"))["items"]:
        namespace, name = key_of(pod)
        options = {"gracePeriodSeconds": 0, "preconditions": {"uid": pod["metadata"]["uid"]}}
        with contextlib.suppress(NotFound, Conflict):  # already deleted, or replaced by a Pod with the same name
            await client.delete(resources.PODS, name, namespace=namespace, options=options)


async def has_active_pods(client: ApiClient, node: str) -> bool:
    """Return whether a Pod on the Node is still serving or blocks its replacement."""
    pods = (await client.list(resources.PODS, field_selector=f"spec.nodeName={node}"))["items"]
    # A DaemonSet re-creates its Pod, which never becomes ready on a dead host.
    return any(not pod["metadata"].get("deletionTimestamp") and (not is_skipped(pod) or is_ready(pod)) for pod in pods)


async def drain(client: ApiClient, node: str, max_wait: float) -> None:
    """
    Evict Pods until none is left.

    Raises:
        ProvisionError: Pods remain after the timeout. The error lists them and what blocks them.
    """
    wait = Wait(max_wait, _POLL_INTERVAL)
    while left := await pods_to_evict(client, node):
        rejected = {}
        for pod in left:
            if not pod["metadata"].get("deletionTimestamp") and (why := await evict(client, pod)):
                rejected[str(key_of(pod))] = why
        if not await wait.pause():
            raise _drain_timeout_error(node, left, rejected, max_wait)


def _drain_timeout_error(
    node: str, left: Sequence[Object], rejected: dict[str, str], max_wait: float
) -> ProvisionError:
    names = [str(key_of(pod)) for pod in left]
    reported = "; ".join(f"{name}: {rejected.get(name, 'still terminating')}" for name in names[:5])
    more = f" and {len(names) - 5} more" if len(names) > 5 else ""
    return ProvisionError(
        f"node {node} still has {pluralize(len(names), 'Pod')} after {max_wait:g} s",
        why=reported + more,
        next_step="Add capacity on other nodes or change their disruption budgets, then run again. Use "
        "--drain-timeout to wait longer.",
    )
