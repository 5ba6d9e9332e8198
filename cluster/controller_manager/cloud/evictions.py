"""Evict the Pods of a Node whose instance is being reclaimed, respecting disruption budgets."""

import logging

from cluster.api import resources
from cluster.client.rest import ApiClient
from cluster.controller_manager.pods import is_active
from cluster.machinery.objects import Object, key_of
from cluster.machinery.status_errors import ApiError, NotFound, TooManyRequests

log = logging.getLogger(__name__)

_MIRROR = "kubernetes.io/config.mirror"


def should_evict(pod: Object) -> bool:
    """Return whether to evict the Pod. DaemonSet and static Pods stay until the Node is deleted."""
    owners = pod["metadata"].get("ownerReferences") or ()
    stays = any(owner.get("kind") == "DaemonSet" and owner.get("controller") for owner in owners)
    return is_active(pod) and not stays and _MIRROR not in (pod["metadata"].get("annotations") or {})


async def evict_pods(client: ApiClient, node: str) -> None:
    """Evict the node's Pods. Evictions blocked by a budget are retried by the next call."""
    pods = (await client.list(resources.PODS, field_selector=f"spec.nodeName={node}"))["items"]
    for pod in filter(should_evict, pods):
        namespace, name = key_of(pod)
        body = {"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"namespace": namespace, "name": name}}
        try:
            await client.create(resources.PODS, body, name=name, subresource="eviction")
        except (NotFound, TooManyRequests):
            continue
        except ApiError as error:  # for example, a Pod with two budgets; continue with the others
            log.warning("cannot evict pod %s/%s from node %s: %s", namespace, name, node, error)
