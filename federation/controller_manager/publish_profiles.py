"""Maintains a ClusterProfile in federation-system for each Cluster. Profiles of other managers are left alone."""

import asyncio
import contextlib
import logging

from cluster.api.resources import NAMESPACES
from cluster.client.controller import Controller
from cluster.client.informer import Informer
from cluster.client.rest import ApiClient
from cluster.machinery.objects import Key, Object, labels_of
from cluster.machinery.status_errors import NotFound
from federation.api.cluster_profiles import CLUSTER_PROFILES, MANAGER, SET_LABEL, profile_of, status_of
from federation.api.kinds import SYSTEM_NAMESPACE

log = logging.getLogger(__name__)


class ClusterProfileController:
    """Call `run` in a task. The caller runs the `clusters` informer."""

    def __init__(self, client: ApiClient, clusters: Informer, cluster_set: str) -> None:
        self._client, self._clusters, self._cluster_set = client, clusters, cluster_set
        self._is_labeled = False
        self._profiles = Informer(client, CLUSTER_PROFILES, namespace=SYSTEM_NAMESPACE)
        self._controller = Controller("cluster-profiles", self._reconcile, workers=1)
        for informer in (clusters, self._profiles):
            informer.add_handler(self._enqueue, lambda _, new: self._enqueue(new), self._enqueue)

    def _enqueue(self, obj: Object) -> None:
        self._controller.queue.add(Key(SYSTEM_NAMESPACE, obj["metadata"]["name"]))

    async def run(self) -> None:
        """Run until cancelled."""
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(self._profiles.run(), name="cluster profiles")
            await self._profiles.wait_synced()
            await self._clusters.wait_synced()
            await self._controller.run()

    async def _reconcile(self, key: Key) -> None:
        cluster, stored = self._clusters.get(Key("", key.name)), self._profiles.get(key)
        if stored is not None and stored["spec"]["clusterManager"]["name"] != MANAGER:
            if cluster is not None:
                log.warning("cannot publish cluster %s: ClusterProfile %s has another manager", key.name, key)
        elif cluster is not None:
            await self._label_namespace()
            await self._publish(cluster, stored)
        elif stored is not None:
            with contextlib.suppress(NotFound):
                await self._client.delete(CLUSTER_PROFILES, key.name, namespace=key.namespace)

    async def _label_namespace(self) -> None:
        """Mark the profiles as a cluster set. A name that an administrator has given it stays."""
        if not self._is_labeled and SET_LABEL not in labels_of(await self._client.get(NAMESPACES, SYSTEM_NAMESPACE)):
            labels = {SET_LABEL: self._cluster_set}
            await self._client.patch(NAMESPACES, SYSTEM_NAMESPACE, {"metadata": {"labels": labels}})
        self._is_labeled = True

    async def _publish(self, cluster: Object, stored: Object | None) -> None:
        wanted, status = profile_of(cluster), status_of(cluster)
        if stored is None:
            stored = await self._client.create(CLUSTER_PROFILES, wanted)
        elif (stored["metadata"].get("labels"), stored["spec"]) != (wanted["metadata"]["labels"], wanted["spec"]):
            metadata = {**stored["metadata"], **wanted["metadata"]}
            stored = await self._client.update(CLUSTER_PROFILES, {**stored, **wanted, "metadata": metadata})
        if stored.get("status") != status:
            await self._client.update(CLUSTER_PROFILES, {**stored, "status": status}, subresource="status")
