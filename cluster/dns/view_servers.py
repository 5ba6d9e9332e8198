"""Serve the view of each drill at the address of the Service that asks for it."""

import asyncio
import contextlib
from collections.abc import Callable, Mapping

from cluster.api.drill_dns import SERVICE, requested_view
from cluster.client.informer import Informer
from cluster.dns.listening import InterfaceError, set_view_addresses
from cluster.dns.server import DnsServer
from cluster.machinery.objects import Object, name_of
from cluster.process.host_items import HostItem
from cluster.process.netlink import network_changes

MAX_VIEWS = 64
Namespaces = Mapping[str, str]


class ViewServers:
    """`new_server` takes an address and the namespaces of its view. No failure here affects the cluster's own names."""

    def __init__(self, services: Informer, interface: str, new_server: Callable[[str, Namespaces], DnsServer]) -> None:
        self._services, self._interface, self._new_server = services, interface, new_server
        self._running: dict[str, tuple[Namespaces, contextlib.AsyncExitStack]] = {}
        self._item = HostItem("the DNS addresses of drills", lambda: self._serve(self._wanted()), InterfaceError)
        services.add_index("drill-dns", lambda service: [SERVICE] if name_of(service) == SERVICE else [])
        services.add_handler(self._on_change, lambda _, new: self._on_change(new), self._on_change)

    def _on_change(self, service: Object) -> None:
        if name_of(service) == SERVICE:
            self._item.touch()

    async def run(self) -> None:
        """Run until cancelled. The first pass also removes the addresses that an earlier process has left."""
        await self._services.wait_synced()
        try:
            with network_changes() as changed:
                await self._item.keep(lambda: changed() and bool(self._running))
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

    async def _serve(self, wanted: Mapping[str, Namespaces]) -> bool:
        for address, (namespaces, server) in list(self._running.items()):
            if wanted.get(address) != namespaces:
                del self._running[address]
                await server.aclose()
        changed = await asyncio.to_thread(set_view_addresses, self._interface, wanted.keys())
        for address in wanted.keys() - self._running.keys():
            server = contextlib.AsyncExitStack()
            await server.enter_async_context(self._new_server(address, wanted[address]))
            self._running[address] = wanted[address], server
        return changed
