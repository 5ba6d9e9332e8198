"""
Keeps this node's HAProxy at what the cluster's objects say. Endpoints go there by themselves, also during a reload;
everything else is put together anew and compared.
"""

import asyncio
import logging
from collections.abc import Callable, Collection, Iterable, Sequence

from cluster.api.ingress_names import SERVICE_LABEL
from cluster.client.informer import Informer
from cluster.client.metrics import Gauge
from cluster.ingress.endpoints import address_of, endpoints_of
from cluster.ingress.haproxy.configuration import Refusal
from cluster.ingress.haproxy.keeper import HaproxyKeeper, ReloadFailed
from cluster.ingress.parts import joined, services_of
from cluster.ingress.routes import Endpoint, ServicePort, Traffic
from cluster.machinery.objects import Key, Object, key_of

log = logging.getLogger(__name__)

GATHER = 0.02  # seconds in which changes that come together are gathered
SAVE = 2.0  # seconds after which endpoints are written for a HAProxy that starts anew
RETRY = 5.0  # seconds after what failed

ROUTES = Gauge("hanse_ingress_routes", "Routes of Ingresses and Gateways.")


def service_of(each: Object) -> Key:
    """The Service that an EndpointSlice belongs to."""
    metadata = each["metadata"]
    return Key(metadata.get("namespace") or "", (metadata.get("labels") or {}).get(SERVICE_LABEL) or "")


async def _gathered(change: asyncio.Event) -> None:
    await change.wait()
    await asyncio.sleep(GATHER)
    change.clear()


class IngressController:
    """
    Args:
        sources: Each gives listeners and routes, without endpoints; None while it does not know all yet.
        refused: Told what HAProxy does not take.
        silent: Nodes that do not answer.
    """

    def __init__(
        self,
        keeper: HaproxyKeeper,
        services: Informer,
        slices: Informer,
        sources: Sequence[Callable[[], Traffic | None]],
        refused: Callable[[Iterable[Refusal]], None],
        silent: Callable[[], Collection[str]] = frozenset,
    ) -> None:
        self._keeper, self._services, self._slices = keeper, services, slices
        self._sources, self._refused, self._silent = sources, refused, silent
        self._all_changed, self._endpoints_changed = asyncio.Event(), asyncio.Event()
        self._later: asyncio.TimerHandle | None = None
        self._touched: set[Key] = set()
        self._targets: dict[Key, set[ServicePort]] = {}
        """Service -> its ports that routes lead to."""
        self._addresses: dict[ServicePort, Endpoint] = {}
        slices.add_index("by-service", lambda each: [str(service_of(each))])
        slices.add_handler(self._slice_changed, lambda _, new: self._slice_changed(new), self._slice_changed)
        services.add_handler(self._service_changed, lambda _, new: self._service_changed(new), self._service_changed)

    def look_again(self) -> None:
        """At everything."""
        self._all_changed.set()

    def _look_after(self, seconds: float) -> None:
        """Once, however often that is asked for."""
        if self._later is not None:
            self._later.cancel()
        self._later = asyncio.get_running_loop().call_later(seconds, self.look_again)

    def nodes_changed(self, nodes: Collection[str]) -> None:
        """They have fallen silent, or answer again."""
        for each in self._slices.list():
            if any(endpoint.get("nodeName") in nodes for endpoint in each.get("endpoints") or ()):
                self._touch(service_of(each))

    def _slice_changed(self, each: Object) -> None:
        self._touch(service_of(each))

    def _service_changed(self, service: Object) -> None:
        self._touch(key_of(service))
        if any(self._address(one) != self._addresses.get(one) for one in self._targets.get(key_of(service), ())):
            self.look_again()

    def _touch(self, service: Key) -> None:
        if service in self._targets:
            self._touched.add(service)
            self._endpoints_changed.set()

    async def run(self) -> None:
        """Until cancelled. The informers run already."""
        await self._services.wait_synced()
        await self._slices.wait_synced()
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(self._keep_endpoints())
            while True:
                await _gathered(self._all_changed)
                await self._try_all()

    async def _keep_endpoints(self) -> None:
        unsaved = False
        while True:
            try:
                async with asyncio.timeout(SAVE if unsaved else None):
                    await self._endpoints_changed.wait()
            except TimeoutError:
                self._keeper.save()
                unsaved = False
                continue
            await _gathered(self._endpoints_changed)
            touched, self._touched = self._touched, set()
            for target in sorted(target for service in touched for target in self._targets.get(service, ())):
                endpoints = self._endpoints(target)
                await self._keeper.set_endpoints(target, endpoints)
                if self._silent():
                    await self._keeper.give_up(target, set(self._endpoints(target, ())) - set(endpoints))
                unsaved = True
            if self._keeper.needs_reload:
                self.look_again()

    async def _try_all(self) -> None:
        """What fails is tried again. HAProxy serves as before meanwhile."""
        try:
            await self._apply_all()
        except ReloadFailed as error:
            log.error("%s", error)
        except Exception:  # something odd in one object must not end the ingress of all
            log.exception("the routes of HAProxy stay as they were")
        else:
            return
        self._look_after(RETRY)

    async def _apply_all(self) -> None:
        """Raises ReloadFailed."""
        parts = [source() for source in self._sources]
        known = [part for part in parts if part is not None]
        if len(known) < len(parts):
            return  # whoever is not ready tells when it is
        targets = services_of(known)
        self._targets = {}
        for target in targets:
            self._targets.setdefault(Key(target.namespace, target.service), set()).add(target)
        self._addresses = {target: found for target in targets if (found := self._address(target))}
        traffic = joined(known, {target: self._endpoints(target) for target in targets}, self._addresses)
        ROUTES.set(len(traffic.routes))
        applied = await self._keeper.apply(traffic)
        if applied.again_after:
            self._look_after(applied.again_after)
        else:
            self._refused(applied.refusals)
            if self._keeper.needs_reload:
                self.look_again()

    def _address(self, target: ServicePort) -> Endpoint | None:
        return address_of(target, self._services.get(Key(target.namespace, target.service)))

    def _endpoints(self, target: ServicePort, silent: Collection[str] | None = None) -> tuple[Endpoint, ...]:
        key = Key(target.namespace, target.service)
        slices = self._slices.by_index("by-service", str(key))
        return endpoints_of(target, self._services.get(key), slices, self._silent() if silent is None else silent)
