"""
Frees the node of a volume for the Pod that needs it, when a whole application starts on volumes that exist already.

The scheduler places one Pod at a time. A front end that it places first can take the room on that node, or keep the
database away with its anti-affinity. The front end could run elsewhere, but no scheduler ever moves it.
"""

import asyncio
import logging
from collections.abc import Mapping, Sequence
from dataclasses import replace

from cluster.api.resources import PODS
from cluster.client.rest import ApiClient, delete_if_present
from cluster.clock import monotonic
from cluster.data.applications.scheduling.layout import Site, find_layout, possible_nodes
from cluster.data.applications.scheduling.placing import read_site, read_storage
from cluster.data.applications.selection import list_all
from cluster.data.applications.workloads import mounted_claims
from cluster.data.errors import BackupError
from cluster.data.kinds import CLAIMS, SESSION
from cluster.machinery.objects import Object, key_of, labels_of, name_of
from cluster.machinery.status_errors import ApiError

log = logging.getLogger(__name__)

_PAUSE_SECONDS, _LIMIT_SECONDS = 10.0, 5.0
_REPLACING_KINDS = ("ReplicaSet", "ReplicationController", "StatefulSet")


def _is_stuck(pod: Object) -> bool:
    conditions = (pod.get("status") or {}).get("conditions") or ()
    is_rejected = any(each.get("reason") == "Unschedulable" for each in conditions)
    return is_rejected and bool(mounted_claims(pod)) and not pod["spec"].get("nodeName") and _stays(pod)


def _stays(pod: Object) -> bool:
    return SESSION not in labels_of(pod) and not pod["metadata"].get("deletionTimestamp")


def _is_movable(pod: Object) -> bool:
    owners = pod["metadata"].get("ownerReferences") or ()
    is_replaced = any(owner.get("controller") and owner["kind"] in _REPLACING_KINDS for owner in owners)
    return is_replaced and not mounted_claims(pod) and _stays(pod)


def pods_in_the_way(site: Site, namespace: str, claim_nodes: Mapping[str, Sequence[str]]) -> list[Object]:
    """
    Return Pods of the namespace without which an unschedulable one would fit. Pure.

    Each of them fits another node, or has another replica that stays.
    """
    own = [pod for pod in site.pods if key_of(pod).namespace == namespace]
    site = replace(site, pods=[pod for pod in site.pods if not pod["metadata"].get("deletionTimestamp")])

    def fits(stuck: Object, moved: Sequence[Object]) -> bool:
        rest = replace(site, pods=[pod for pod in site.pods if pod not in moved])
        return not find_layout(rest, namespace, [stuck, *moved], claim_nodes).obstacle

    for stuck in (pod for pod in own if _is_stuck(pod) and not fits(pod, ())):
        nodes = {node for claim in mounted_claims(stuck).values() for node in claim_nodes.get(claim, ())}
        movable = [pod for pod in own if pod["spec"].get("nodeName") in nodes and _is_movable(pod)]
        if moved := next((each for each in (*([pod] for pod in movable), movable) if fits(stuck, each)), None):
            return moved
    return []


class Crowding:
    """Call `relieve` while waiting for the application to start."""

    def __init__(self, namespace: str) -> None:
        self._namespace, self._next = namespace, monotonic() + _PAUSE_SECONDS

    async def relieve(self, client: ApiClient) -> None:
        """Delete the Pods that are in the way, so that their workloads replace them. It only logs its errors."""
        if monotonic() < self._next:
            return
        self._next = monotonic() + _PAUSE_SECONDS
        try:
            async with asyncio.timeout(_LIMIT_SECONDS):
                await self._make_room(client)
        except (ApiError, BackupError, TimeoutError) as error:  # the wait shows why the application has not started
            log.info("cannot make room for the Pods of %s: %s", self._namespace, str(error) or "a request timed out")

    async def _make_room(self, client: ApiClient) -> None:
        namespace = self._namespace
        if not any(map(_is_stuck, await list_all(client, PODS, namespace))):
            return
        site, claims = await read_site(client), await list_all(client, CLAIMS, namespace)
        bound = {name_of(claim): claim for claim in claims if claim["spec"].get("volumeName")}
        for pod in pods_in_the_way(site, namespace, possible_nodes(site, await read_storage(client), bound)):
            log.info("deleting Pod %s, which keeps another Pod from the node of its volume", key_of(pod))
            await delete_if_present(client, PODS, pod)
