"""Tasks of the elected ingress leader: Ingress statuses, Events, and endpoint cleanup for failed nodes."""

import logging
from collections.abc import Callable, Iterable
from functools import partial

from cluster.api import resources
from cluster.api.ingress_names import GATEWAY_MANAGER, INGRESS_MANAGER, MANAGER_LABEL, SERVICE
from cluster.client.informer import Informer
from cluster.client.leader_election import ElectionSettings, LeaderElector, LeadershipLost
from cluster.client.rest import ApiClient
from cluster.ingress.ingress_source import REMINDER_INTERVAL, IngressSource
from cluster.ingress.merging import Note
from cluster.ingress.node_endpoints import addresses
from cluster.ingress.publication import POLL_INTERVAL, AddressPublication, ready_proxies
from cluster.ingress.sync_trigger import SyncTrigger
from cluster.ingress.writes import write_all
from cluster.machinery.objects import Key, Object, is_ready
from cluster.machinery.status_errors import ApiError

log = logging.getLogger(__name__)

DEBOUNCE = 0.1  # seconds


class IngressLeader:
    """
    Runs the leader tasks while this process holds the Lease.

    `notes` returns the current problems to report, or None until they are known. `began` is called when this process
    becomes the leader.
    """

    def __init__(
        self,
        client: ApiClient,
        node: str,
        source: IngressSource,
        services: Informer,
        slices: Informer,
        nodes: Informer,
        notes: Callable[[], Iterable[Note] | None],
        began: Callable[[], None] = lambda: None,
    ) -> None:
        self._client, self._node, self._source = client, node, source
        self._services, self._slices, self._nodes = services, slices, nodes
        self._notes, self._began = notes, began
        self._trigger = SyncTrigger(DEBOUNCE)
        self._publication = AddressPublication()
        self.leads = False

    def trigger_sync(self) -> None:
        self._trigger.trigger_sync()

    async def run(self) -> None:
        """Run until cancelled. Campaign only after the informers sync, or missing objects would look deleted."""
        source = self._source
        for informer in (self._services, self._slices, self._nodes, source.ingresses, source.classes):
            await informer.wait_synced()
        while True:
            elector = LeaderElector(
                self._client,
                namespace=SERVICE.namespace,
                name="ingress",
                identity=self._node,
                settings=ElectionSettings(),
            )
            try:
                await elector.run(self._lead)
            except LeadershipLost as lost:
                log.warning("lost the ingress leader election: %s", lost)

    async def _lead(self) -> None:
        self.leads = True
        self.trigger_sync()
        self._began()
        try:
            while True:
                await self._trigger.next(POLL_INTERVAL if self._publication.is_waiting else REMINDER_INTERVAL)
                try:
                    await self._write()
                except ApiError as error:
                    log.warning("cannot write Ingress statuses, retrying: %s", error)
                    self._trigger.failed()
                else:
                    self._trigger.succeeded()
        finally:
            self.leads = False

    async def _write(self) -> None:
        slices = [
            endpoint_slice
            for endpoint_slice in self._slices.list(SERVICE.namespace)
            if _manager(endpoint_slice) == INGRESS_MANAGER
        ]
        gateways = [
            endpoint_slice for endpoint_slice in self._slices.list() if _manager(endpoint_slice) == GATEWAY_MANAGER
        ]
        notes = self._notes()
        if notes is not None:
            self._source.record_events(notes)
        dead = (partial(self._clean_up_slice, endpoint_slice) for endpoint_slice in (*slices, *gateways))
        await write_all([self._source.write_reservations, *dead, partial(self._write_statuses, slices)])

    async def _write_statuses(self, slices: list[Object]) -> None:
        source = self._source
        served = await self._publication.served(source.without_address(), source.classes.list(), ready_proxies(slices))
        await source.write_statuses(addresses(self._services.get(SERVICE), slices), served)

    async def _clean_up_slice(self, endpoint_slice: Object) -> None:
        """Delete the EndpointSlice of a deleted node, or mark it not ready if the node is not ready."""
        endpoint = (endpoint_slice.get("endpoints") or [{}])[0]
        node = self._nodes.get(Key("", endpoint.get("nodeName") or ""))
        key = endpoint_slice["metadata"]
        if node is None:
            await self._client.delete(resources.ENDPOINT_SLICES, key["name"], namespace=key["namespace"])
        elif not is_ready(node) and (endpoint.get("conditions") or {}).get("ready"):
            change = {"endpoints": [{**endpoint, "conditions": {"ready": False}}]}
            await self._client.patch(resources.ENDPOINT_SLICES, key["name"], change, namespace=key["namespace"])


def _manager(endpoint_slice: Object) -> str:
    return str((endpoint_slice["metadata"].get("labels") or {}).get(MANAGER_LABEL))
