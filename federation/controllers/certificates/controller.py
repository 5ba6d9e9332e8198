"""Automatic HTTPS in a federation. Each certificate is issued once, and its Secret is propagated like any template."""

import asyncio
from collections.abc import Sequence

from cluster.acme.controller import CertificateController
from cluster.acme.sources import Sources, on_any_change
from cluster.api.gateway_api.kinds import HTTP_ROUTES
from cluster.client.rest import ApiClient
from federation.api.kinds import GROUP, SYSTEM_NAMESPACE
from federation.controllers.certificates.dns_solver import DnsSolver
from federation.controllers.dns.controller import DnsOptions, federation_uid
from federation.dns.providers.followers import Server
from federation.dns.secondaries import Secondary


async def run_certificate_controller(shared: ApiClient, options: DnsOptions, servers: Sequence[Secondary]) -> None:
    """Run until cancelled. `servers` are the embedded name servers and their secondaries."""
    # The watches would take too many connections from the shared pool.
    async with ApiClient(shared.config, user_agent="hanse-federation-certificates", connections=0) as client:
        sources = Sources(client, HTTP_ROUTES)
        addresses = [Server(server.address, server.port) for server in servers]
        solver = DnsSolver(client, sources, options, await federation_uid(client), addresses)
        controller = CertificateController(client, sources, solver, group=GROUP, namespace=SYSTEM_NAMESPACE)
        on_any_change(solver.record_sets, lambda _: controller.publish_again())
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(solver.certified.run(), name="certified hosts")
            await controller.run([solver.record_sets, *solver.policies, solver.certified.informer])
