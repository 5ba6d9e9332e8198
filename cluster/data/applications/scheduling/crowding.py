"""
Makes room for the Pods that an application needs, when all of it starts on volumes that exist already.

The scheduler places one Pod at a time. A front end that it places first can take the room on that node, or keep the
database away with its anti-affinity. The front end could run elsewhere, or with fewer replicas, but no scheduler ever
moves it.
"""

import asyncio
import logging
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace

from cluster.api.quota import is_terminal
from cluster.api.resources import PODS
from cluster.client.rest import ApiClient, delete_if_present
from cluster.clock import monotonic
from cluster.data.applications.scheduling.layout import Site, can_schedule, find_layout, possible_nodes
from cluster.data.applications.scheduling.placing import read_site, read_storage
from cluster.data.applications.selection import list_all
from cluster.data.applications.workloads import mounted_claims
from cluster.data.errors import BackupError
from cluster.data.kinds import CLAIMS, SESSION
from cluster.machinery.objects import Object, controller_of, key_of, labels_of, name_of
from cluster.machinery.status_errors import ApiError

log = logging.getLogger(__name__)

_PAUSE_SECONDS, _LIMIT_SECONDS = 10.0, 5.0
_REPLACING_KINDS = ("ReplicaSet", "ReplicationController", "StatefulSet")


def _is_stuck(pod: Object) -> bool:
    conditions = (pod.get("status") or {}).get("conditions") or ()
    is_rejected = any(each.get("reason") == "Unschedulable" for each in conditions)
    return is_rejected and not pod["spec"].get("nodeName") and _stays(pod)


def _stays(pod: Object) -> bool:
    return SESSION not in labels_of(pod) and not pod["metadata"].get("deletionTimestamp")


def _owner_kind(pod: Object) -> str:
    return str((controller_of(pod) or {}).get("kind", ""))


def _replica_of(pod: Object) -> str:
    """Identify the workload whose other Pods can do this Pod's work. A StatefulSet's Pod with claims has none."""
    kind = _owner_kind(pod)
    if kind not in _REPLACING_KINDS or (kind == "StatefulSet" and mounted_claims(pod)):
        return ""
    return f"{kind}/{(controller_of(pod) or {})['name']}"


def _is_movable(pod: Object) -> bool:
    return _owner_kind(pod) in _REPLACING_KINDS and not mounted_claims(pod) and _stays(pod)


def pods_in_the_way(site: Site, namespace: str, claim_nodes: Mapping[str, Sequence[str]]) -> list[Object]:
    """
    Return Pods of the namespace without which an unschedulable one would fit. Pure.

    Each of them fits another node, or has another replica that stays.
    """
    own = [pod for pod in site.pods if key_of(pod).namespace == namespace]
    site = replace(site, pods=[pod for pod in site.pods if not pod["metadata"].get("deletionTimestamp")])
    return _pods_to_move(site, namespace, own, claim_nodes) or _replicas_to_give_up(site, own, claim_nodes)


def _pods_to_move(
    site: Site, namespace: str, own: Sequence[Object], claim_nodes: Mapping[str, Sequence[str]]
) -> list[Object]:
    """Return Pods that keep another one from the node of its volume."""

    def fits(stuck: Object, moved: Sequence[Object]) -> bool:
        rest = replace(site, pods=[pod for pod in site.pods if pod not in moved])
        return not find_layout(rest, namespace, [stuck, *moved], claim_nodes).obstacle

    for stuck in (pod for pod in own if _is_stuck(pod) and mounted_claims(pod) and not fits(pod, ())):
        nodes = {node for claim in mounted_claims(stuck).values() for node in claim_nodes.get(claim, ())}
        movable = [pod for pod in own if pod["spec"].get("nodeName") in nodes and _is_movable(pod)]
        if moved := next((each for each in (*([pod] for pod in movable), movable) if fits(stuck, each)), None):
            return moved
    return []


def _replicas_to_give_up(site: Site, own: Sequence[Object], claim_nodes: Mapping[str, Sequence[str]]) -> list[Object]:
    """
    Return further replicas that take the room of a Pod for which no other one stands in.

    A standby only has to have room for one Pod of each Deployment, so the others must not keep a needed Pod out.
    """
    placed = [pod for pod in own if pod["spec"].get("nodeName") and _stays(pod) and not is_terminal(pod)]
    replicas = [pod for pod in placed if _replica_of(pod)]
    counts = Counter(map(_replica_of, replicas))

    def fits(stuck: Object, deleted: Sequence[Object]) -> bool:
        return can_schedule(replace(site, pods=[pod for pod in site.pods if pod not in deleted]), stuck, claim_nodes)

    def spare_on(node: str) -> Iterator[Object]:
        left = counts.copy()
        for pod in replicas:
            if pod["spec"]["nodeName"] == node and left[_replica_of(pod)] > 1:
                left[_replica_of(pod)] -= 1
                yield pod

    needed = (pod for pod in own if _is_stuck(pod) and _replica_of(pod) not in counts and _owner_kind(pod) != "Job")
    for stuck in (pod for pod in needed if not fits(pod, ())):
        for node in sorted({pod["spec"]["nodeName"] for pod in replicas}):
            if (deleted := list(spare_on(node))) and fits(stuck, deleted):
                for pod in list(deleted):
                    if fits(stuck, fewer := [other for other in deleted if other is not pod]):
                        deleted = fewer
                return deleted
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
            log.info("deleting Pod %s, which takes the room that another Pod needs", key_of(pod))
            await delete_if_present(client, PODS, pod)
