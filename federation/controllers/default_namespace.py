"""
Allows privileged Pods in the members' namespace `default` while the federation's allows them.

That Namespace is not a template, because each cluster has its own. Without this controller, the command that a refusal
names would have no effect for a chart that is installed without a namespace.
"""

import asyncio
import logging

from cluster.api.pod_security import ENFORCE, PRIVILEGED, level_of
from cluster.api.resources import NAMESPACES
from cluster.client.controller import Controller, Requeue
from cluster.client.informer import Informer
from cluster.client.kubeconfig import ClientConfig
from cluster.machinery.objects import Key, Object, labels_of, name_of
from federation.applications.members.access import FAILURES, READ_TIMEOUT, Members, describe_failure
from federation.membership.health import READY
from federation.multicluster.member import phase_of
from federation.placement.tenancy.allowed_clusters import may_use

log = logging.getLogger(__name__)

DEFAULT = "default"
FIELD_MANAGER = "federation-pod-security"
RETRY_SECONDS, REPAIR_SECONDS = 30.0, 300.0


class DefaultNamespaceController:
    """Its keys are the names of Clusters. The caller runs the informers."""

    def __init__(self, federation: ClientConfig, namespaces: Informer, clusters: Informer, secrets: Informer) -> None:
        self._namespaces, self._clusters, self._secrets = namespaces, clusters, secrets
        self._members = Members(federation, clusters, secrets)
        self._controller = Controller("default-namespace", self.reconcile, workers=4)
        clusters.add_handler(self._controller.enqueue, self._cluster_changed)
        namespaces.add_handler(on_update=self._namespace_changed)

    async def run(self) -> None:
        try:
            for informer in (self._namespaces, self._clusters, self._secrets):
                await informer.wait_synced()
            await self._controller.run()
        finally:
            await self._members.close()

    def _cluster_changed(self, old: Object, new: Object) -> None:
        if (phase_of(old), labels_of(old)) != (phase_of(new), labels_of(new)):
            self._controller.enqueue(new)

    def _namespace_changed(self, old: Object, new: Object) -> None:
        if name_of(new) == DEFAULT and PRIVILEGED in (level_of(old), level_of(new)):
            for cluster in self._clusters.list():
                self._controller.enqueue(cluster)

    async def reconcile(self, key: Key) -> Requeue | None:
        await self._members.close_unused()
        cluster, namespace = self._clusters.get(key), self._namespaces.get(Key("", DEFAULT))
        if cluster is None or phase_of(cluster) != READY:
            return None
        if self._members.why_held(key.name):
            return Requeue(RETRY_SECONDS)
        is_wanted = level_of(namespace) == PRIVILEGED and may_use(namespace, cluster)
        try:
            async with asyncio.timeout(READ_TIMEOUT):
                await self._write(key.name, is_wanted=is_wanted)
        except FAILURES as error:
            level = logging.WARNING if is_wanted else logging.DEBUG
            log.log(level, "cannot set the level of namespace default in %s: %s", key.name, describe_failure(error))
            return Requeue(RETRY_SECONDS)
        return Requeue(REPAIR_SECONDS) if is_wanted else None

    async def _write(self, cluster: str, *, is_wanted: bool) -> None:
        """A level that the member's administrator has chosen stays."""
        member = self._members.client(cluster)
        live = await member.get(NAMESPACES, DEFAULT)
        is_own = any(entry.get("manager") == FIELD_MANAGER for entry in live["metadata"].get("managedFields") or ())
        if not level_of(live) if is_wanted else is_own:
            metadata = {"name": DEFAULT, **({"labels": {ENFORCE: PRIVILEGED}} if is_wanted else {})}
            wanted = {"apiVersion": "v1", "kind": NAMESPACES.kind, "metadata": metadata}
            await member.apply(NAMESPACES, wanted, field_manager=FIELD_MANAGER)
