"""
Keeps an evicted Pod in the API until the controller of replicated volumes has its last writes on another node.

That controller deletes the Pod. See cluster/data/replicas/evictions.py.
"""

import logging

from cluster.api import resources
from cluster.api.storage import replicas
from cluster.client.rest import ApiClient, get_or_none
from cluster.machinery.objects import Object, is_being_deleted, key_of
from cluster.machinery.pod_claims import claim_keys

log = logging.getLogger(__name__)

POLL_SECONDS = 2.0
_DRAIN_SECONDS, _OTHER_SECONDS = 600.0, 60.0
"""The longest wait on a cordoned node, and on one to which the Pod's successor may return."""
_CLAIMS = resources.named("persistentvolumeclaims")


async def must_stay(client: ApiClient, pod: Object, waited: float) -> bool:
    """Return whether to put off the deletion of a Pod that ended `waited` seconds ago. Raises ApiError."""
    name, keys = pod["spec"]["nodeName"], claim_keys(pod, ephemeral=False)
    stored = await get_or_none(client, resources.CONFIG_MAPS, replicas.NAME, replicas.NAMESPACE) if keys else None
    if not (volumes := replicas.copied_from(stored, name)):
        return False
    node = await get_or_none(client, resources.NODES, name)
    if not replicas.is_evicted(pod, node):
        return False
    claims = [await get_or_none(client, _CLAIMS, key.name, key.namespace) for key in sorted(keys)]
    if volumes.isdisjoint(each["spec"].get("volumeName") for each in claims if each and not is_being_deleted(each)):
        return False
    if waited < (_DRAIN_SECONDS if node and node["spec"].get("unschedulable") else _OTHER_SECONDS):
        return True
    log.warning("the last writes of pod %s may be only on this node", key_of(pod))
    return False
