"""
Records the active ClusterRemedies in each Cluster's status, for use by placement and DNS.

No ClusterRemedy starts or ends while the federation is isolated, because member conditions then reflect its own outage.
federation.membership.remedies evaluates the conditions.
"""

import asyncio
import datetime as dt
import logging
from collections.abc import Callable

from cluster.client.informer import Informer
from cluster.client.rest import ApiClient
from cluster.clock import utc_now
from cluster.machinery.objects import Object
from cluster.machinery.status_errors import ApiError, Conflict, NotFound
from federation.api.resources import CLUSTER_REMEDIES, CLUSTERS
from federation.membership.remedies import active_remedies
from federation.placement.affinity import affinity_of
from federation.placement.members import member_of

log = logging.getLogger(__name__)

RETRY = 2.0
"""Seconds before retrying a failed write, and between checks while the federation is isolated."""


class ClusterRemedyController:
    """Maintains `status.remedies` of Clusters. The caller runs the `clusters` informer."""

    def __init__(
        self,
        client: ApiClient,
        clusters: Informer,
        *,
        isolated: Callable[[], bool] = lambda: False,
        now: Callable[[], dt.datetime] = utc_now,
    ) -> None:
        self._client, self._clusters = client, clusters
        self._isolated, self._now = isolated, now
        self._remedies = Informer(client, CLUSTER_REMEDIES)
        self._changed = asyncio.Event()
        self._remedies.add_handler(self._wake, lambda _old, _new: self._wake(), self._wake)
        clusters.add_handler(self._wake, lambda _old, _new: self._wake())

    def _wake(self, _obj: Object | None = None) -> None:
        self._changed.set()

    async def run(self) -> None:
        """Run until cancelled."""
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(self._remedies.run(), name="remedies")
            await self._remedies.wait_synced()
            await self._clusters.wait_synced()
            while True:
                self._changed.clear()
                again = await self._reconcile_all()
                try:
                    async with asyncio.timeout(again):
                        await self._changed.wait()
                except TimeoutError:
                    pass  # a timer is due

    async def _reconcile_all(self) -> float | None:
        """Update all Clusters and return the seconds until the next timed check, or None."""
        remedies = self._remedies.list()
        waits: list[float] = []
        for cluster in self._clusters.list():
            status = cluster.get("status") or {}
            known = status.get("remedies") or []
            if not (remedies or known or status.get("maintenance") or status.get("turn")):
                continue
            if self._isolated():
                waits.append(RETRY)
                continue
            active = active_remedies(cluster, [remedy for remedy in remedies if _selects(remedy, cluster)], self._now())
            if active.again is not None:
                waits.append(active.again)
            if list(active.entries) != known and not await self._write(cluster, list(active.entries)):
                waits.append(RETRY)
        return min(waits, default=None)

    async def _write(self, cluster: Object, entries: list[Object]) -> bool:
        name = cluster["metadata"]["name"]
        version = {"resourceVersion": cluster["metadata"]["resourceVersion"]}
        body = {"metadata": version, "status": {"remedies": entries}}
        try:
            await self._client.patch(CLUSTERS, name, body, subresource="status", patch_type="merge")
        except (Conflict, NotFound):
            return False  # the newer version triggers another check
        except ApiError as error:
            log.warning("cannot update the ClusterRemedy status of cluster %s: %s", name, error)
            return False
        log.info(
            "cluster %s: active ClusterRemedies: %s", name, ", ".join(entry["name"] for entry in entries) or "none"
        )
        return True


def _selects(remedy: Object, cluster: Object) -> bool:
    try:
        return affinity_of(remedy["spec"].get("clusterAffinity")).matches(member_of(cluster))
    except (ValueError, KeyError, TypeError) as error:
        log.warning("ClusterRemedy %s is invalid: %s", remedy["metadata"]["name"], error)
        return False
