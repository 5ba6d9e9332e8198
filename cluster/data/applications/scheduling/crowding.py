"""
Makes room for the Pods that an application needs, when all of it starts on volumes that exist already.

The scheduler places one Pod at a time. A front end that it places first can take the room on that node, or keep the
database away with its anti-affinity. The front end could run elsewhere, or with fewer replicas, but no scheduler ever
moves it.
"""

import asyncio
import logging
from collections import Counter
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from dataclasses import replace
from itertools import chain

from cluster.api.quota import is_terminal
from cluster.api.resources import PODS
from cluster.client.rest import ApiClient, delete_if_present
from cluster.clock import monotonic
from cluster.data.applications.scheduling.layout import Site, can_schedule, possible_nodes
from cluster.data.applications.scheduling.placing import read_site, read_storage
from cluster.data.applications.selection import list_all
from cluster.data.applications.workloads import mounted_claims
from cluster.data.errors import BackupError
from cluster.data.kinds import CLAIMS, SESSION
from cluster.machinery.objects import Object, controller_of, is_ready, key_of, labels_of, name_of
from cluster.machinery.status_errors import ApiError

log = logging.getLogger(__name__)

_PAUSE_SECONDS = 12.0
"""Longer than the scheduler's backoff, during which a Pod would lose the room to a newer one every time."""
_LIMIT_SECONDS = 5.0
_REPLACING_KINDS = ("ReplicaSet", "ReplicationController", "StatefulSet")


def _stays(pod: Object) -> bool:
    return SESSION not in labels_of(pod) and not pod["metadata"].get("deletionTimestamp") and not is_terminal(pod)


def _owner_kind(pod: Object) -> str:
    return str((controller_of(pod) or {}).get("kind", ""))


def _replica_of(pod: Object) -> str:
    """Identify the workload whose other Pods can do this Pod's work. A StatefulSet's Pod with claims has none."""
    kind = _owner_kind(pod)
    if kind not in _REPLACING_KINDS or (kind == "StatefulSet" and mounted_claims(pod)):
        return ""
    return f"{key_of(pod).namespace}/{kind}/{(controller_of(pod) or {})['name']}"


def _placed_replicas(pods: Iterable[Object]) -> list[Object]:
    return [pod for pod in pods if pod["spec"].get("nodeName") and _stays(pod) and _replica_of(pod)]


def _kept_out(pods: Sequence[Object]) -> list[Object]:
    """Return the unschedulable Pods for which no replica stands in. A Job's Pod without claims can wait."""
    served = set(map(_replica_of, _placed_replicas(pods)))
    return [
        pod
        for pod in pods
        if any(each.get("reason") == "Unschedulable" for each in (pod.get("status") or {}).get("conditions") or ())
        if _stays(pod) and not pod["spec"].get("nodeName") and _replica_of(pod) not in served
        if mounted_claims(pod) or _owner_kind(pod) != "Job"
    ]


def pods_in_the_way(
    site: Site, namespace: str, claim_nodes: Mapping[str, Sequence[str]], neighbors: Collection[str] = ()
) -> list[Object]:
    """
    Return Pods of the namespace or of its `neighbors` without which an unschedulable one would fit. Pure.

    They have no claims and fit other nodes, or else it is a single replica whose replacement has to wait. Deleting
    several of those would be in vain, because a pending replica takes the room of the one that ends first.
    """
    pods = [pod for pod in site.pods if not pod["metadata"].get("deletionTimestamp")]
    replicas = _placed_replicas(pod for pod in pods if key_of(pod).namespace in (namespace, *neighbors))
    counts = Counter(map(_replica_of, replicas))
    replicas.sort(key=lambda pod: (counts[_replica_of(pod)] == 1, is_ready(pod), key_of(pod).namespace != namespace))

    def is_spare(pod: Object) -> bool:
        limits = claim_nodes if key_of(pod).namespace == namespace else {}
        return counts[_replica_of(pod)] > 1 and not can_schedule(replace(site, pods=pods), [pod], limits)

    def fits(stuck: Object, deleted: Sequence[Object]) -> bool:
        gone, moved = set(map(key_of, deleted)), () if len(deleted) == 1 and is_spare(deleted[0]) else deleted
        rest = replace(site, pods=[pod for pod in pods if key_of(pod) not in gone])
        return not any(map(mounted_claims, moved)) and can_schedule(rest, [stuck, *moved], claim_nodes)

    for stuck in _kept_out([pod for pod in pods if key_of(pod).namespace == namespace]):
        limits = (claim_nodes[claim] for claim in mounted_claims(stuck).values() if claim in claim_nodes)
        nodes = set() if fits(stuck, ()) else {pod["spec"]["nodeName"] for pod in replicas}.intersection(*limits)
        nearby = [pod for pod in replicas if pod["spec"]["nodeName"] in nodes]
        by_node = (
            [pod for pod in nearby if pod["spec"]["nodeName"] == node and not mounted_claims(pod)]
            for node in sorted(nodes)
        )
        for deleted in chain(([pod] for pod in nearby), by_node):
            if fits(stuck, deleted):
                for pod in deleted[::-1]:  # those that would be missed most come last
                    if fits(stuck, [other for other in deleted if other is not pod]):
                        deleted.remove(pod)
                return deleted
    return []


class Crowding:
    """Call `relieve` while waiting for the application to start."""

    def __init__(self, namespace: str, neighbors: Callable[[], Collection[str]] = tuple) -> None:
        """`neighbors` returns the namespaces of other applications whose Pods may give way too."""
        self._namespace, self._neighbors, self._next = namespace, neighbors, monotonic() + _PAUSE_SECONDS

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
        if not _kept_out(await list_all(client, PODS, namespace)):
            return
        site, claims = await read_site(client), await list_all(client, CLAIMS, namespace)
        bound = {name_of(claim): claim for claim in claims if claim["spec"].get("volumeName")}
        claim_nodes = possible_nodes(site, await read_storage(client), bound)
        for pod in pods_in_the_way(site, namespace, claim_nodes, self._neighbors()):
            log.info("deleting Pod %s, which takes the room that another Pod needs", key_of(pod))
            await delete_if_present(client, PODS, pod)
