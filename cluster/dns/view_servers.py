"""Serve the view of each drill at the address of the Service that asks for it."""

import asyncio
import contextlib
import logging
from collections.abc import Callable, Mapping

from cluster.api.drill_dns import SERVICE, requested_view
from cluster.client.informer import Informer
from cluster.dns.listening import InterfaceError, set_view_addresses
from cluster.dns.server import DnsServer
from cluster.machinery.objects import Object, name_of

log = logging.getLogger(__name__)

MAX_VIEWS = 64
_RETRY_SECONDS = 10.0
Namespaces = Mapping[str, str]


class ViewServers:
    """`new_server` takes an address and the namespaces of its view. No failure here affects the cluster's own names."""

    def __init__(self, services: Informer, interface: str, new_server: Callable[[str, Namespaces], DnsServer]) -> None:
        self._services, self._interface, self._new_server = services, interface, new_server
        self._running: dict[str, tuple[Namespaces, contextlib.AsyncExitStack]] = {}
        self._changed = asyncio.Event()
        services.add_index("drill-dns", lambda service: [SERVICE] if name_of(service) == SERVICE else [])
        services.add_handler(self._on_change, lambda _, new: self._on_change(new), self._on_change)

    def _on_change(self, service: Object) -> None:
        if name_of(service) == SERVICE:
            self._changed.set()

    async def run(self) -> None:
        """Run until cancelled. The first pass also removes the addresses that an earlier process has left."""
        await self._services.wait_synced()
        try:
            while True:
                self._changed.clear()
                try:
                    await self._serve(self._wanted())
                except (InterfaceError, OSError) as error:
                    log.warning("cannot serve the names of a drill, retrying: %s", error)
                    await asyncio.sleep(_RETRY_SECONDS)
                else:
                    await self._changed.wait()
        finally:
            for _, server in self._running.values():
                await server.aclose()

    def _wanted(self) -> dict[str, Namespaces]:
        services = self._services.by_index("drill-dns", SERVICE)
        views = [
            (address, namespaces)
            for service in sorted(services, key=lambda service: service["metadata"]["creationTimestamp"])
            if (namespaces := requested_view(service)) and "." in (address := service["spec"].get("clusterIP") or "")
        ]
        return dict(views[:MAX_VIEWS])

    async def _serve(self, wanted: Mapping[str, Namespaces]) -> None:
        for address, (namespaces, server) in list(self._running.items()):
            if wanted.get(address) != namespaces:
                del self._running[address]
                await server.aclose()
        await asyncio.to_thread(set_view_addresses, self._interface, wanted.keys())
        for address in wanted.keys() - self._running.keys():
            server = contextlib.AsyncExitStack()
            await server.enter_async_context(self._new_server(address, wanted[address]))
            self._running[address] = wanted[address], server
