"""Evict the Pods of a Node whose instance is being reclaimed, respecting disruption budgets."""

import logging

from cluster.client.rest import ApiClient
from cluster.machinery.objects import is_being_deleted, key_of
from cluster.machinery.status_errors import ApiError
from cluster.maintenance.drain import evict, pods_to_evict

log = logging.getLogger(__name__)


async def evict_pods(client: ApiClient, node: str) -> None:
    """Evict the node's Pods without waiting, because it ends anyway. The next call repeats what a budget blocks."""
    for pod in await pods_to_evict(client, node):
        try:
            if not is_being_deleted(pod):
                await evict(client, pod)
        except ApiError as error:  # for example, a Pod with two budgets; continue with the others
            log.warning("cannot evict pod %s from node %s: %s", key_of(pod), node, error)
