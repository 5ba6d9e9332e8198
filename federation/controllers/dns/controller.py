"""
Assembles and runs the DNS controller for federated Services.

Shares the Cluster and Secret informers and the isolation state with the cluster status controller.
"""

import asyncio
import logging
from collections.abc import Sequence
from dataclasses import dataclass

import psutil

from cluster.api import resources
from cluster.api.gateway_api.kinds import HTTP_ROUTES
from cluster.client.informer import Informer
from cluster.client.rest import ApiClient
from cluster.client.served_kinds import ServedKinds
from cluster.machinery.status_errors import ApiError
from federation.api.resources import CLUSTER_DNS_POLICIES, DNS_POLICIES, DNS_RECORD_SETS, PLACEMENTS
from federation.controllers.dns.hostnames import Hostnames
from federation.controllers.dns.member_services import MemberServices
from federation.controllers.dns.member_view import INGRESSES
from federation.controllers.dns.name_owners import certified_hosts
from federation.controllers.dns.record_set_publisher import PublishSettings, RecordSetPublisher, Sources
from federation.controllers.watch_members import ClusterStatusController
from federation.dns.providers.choose import EMBEDDED, PLAIN_PROVIDERS, SDKS, ProviderOptions, provider_of, split_server
from federation.dns.providers.provider import Provider, ProviderError
from federation.dns.public_addresses import is_public
from federation.dns.secondaries import Secondary

log = logging.getLogger(__name__)

RETRY = 2.0  # seconds


@dataclass(frozen=True, slots=True)
class DnsOptions:
    federation: str
    """Name of the federation."""
    zone: str
    provider: ProviderOptions
    epoch: int | None = None
    """Leadership epoch, or None without leader election."""
    name_servers: tuple[str, ...] | None = None
    """The names of the embedded name servers. None stands for ns1, ns2 and so on."""
    zone_servers: Sequence[Secondary] = ()
    """The embedded name servers and their secondaries."""
    other_hosts: Sequence[str] = ()
    """The addresses of the federation's other hosts."""

    @property
    def is_public_zone(self) -> bool:
        """Whether the zone is known to be served to the Internet."""
        servers = [split_server(server)[0] for server in self.provider.name_servers]
        addresses = [*servers, *(server.address for server in self.zone_servers)]
        return (self.provider.kind in SDKS and not self.provider.private) or any(map(is_public, addresses))


async def run_dns_controller(client: ApiClient, watching: ClusterStatusController, options: DnsOptions) -> None:
    """Run until cancelled. Raises OptionsError or KeyFileError if the provider options are invalid."""
    kinds = (resources.SERVICES, PLACEMENTS, DNS_POLICIES, CLUSTER_DNS_POLICIES, DNS_RECORD_SETS, INGRESSES)
    own = [*(Informer(client, kind) for kind in kinds), certified_hosts(client)]
    services, placements, policies, cluster_policies, record_sets, ingresses, certified = own
    routes = ServedKinds(client, (HTTP_ROUTES,), lambda route: publish.route_changed(route))
    shared = (watching.clusters, policies, cluster_policies, record_sets)
    sources = Sources(services, placements, *shared, ingresses, routes, certified)
    members = MemberServices(watching.clusters, watching.secrets, client.config)
    servers = options.name_servers if options.provider.kind == EMBEDDED else ()
    settings = PublishSettings(
        options.federation,
        await federation_uid(client),
        options.zone,
        name_servers=servers,
        is_plain_zone=options.provider.kind in PLAIN_PROVIDERS,
        is_public_zone=options.is_public_zone,
        hosts=frozenset({*options.other_hosts, *_own_addresses()}),
    )
    provider = provider_of(options.provider, settings.uid, options.epoch)
    hostnames = Hostnames()
    publish = RecordSetPublisher(
        settings,
        client,
        sources,
        members,
        isolated=lambda: watching.isolated,
        provider=provider,
        resolve=hostnames.addresses,
    )
    hostnames.changed = publish.enqueue_all
    async with asyncio.TaskGroup() as tasks:
        for informer in own:
            tasks.create_task(informer.run(), name=f"{informer.resource.plural} for names")
        tasks.create_task(routes.run(), name="HTTPRoutes for names")
        tasks.create_task(members.run(), name="Services in members")
        tasks.create_task(publish.run(), name="names of Services")
        tasks.create_task(hostnames.run(), name="hostnames of load balancers")
        if provider is not None:
            tasks.create_task(provider.run(), name="DNS provider")
            tasks.create_task(_check(provider), name="DNS provider check")


def _own_addresses() -> list[str]:
    return [entry.address for interface in psutil.net_if_addrs().values() for entry in interface]


async def _check(provider: Provider) -> None:
    """Log provider problems at startup instead of once per record later."""
    try:
        for warning in await provider.check():
            log.warning("%s", warning)
    except ProviderError as error:
        log.error("cannot publish DNS records: %s", error)


async def federation_uid(client: ApiClient) -> str:
    """Return the UID of kube-system, which cannot be deleted. It identifies the federation in DNS owner records."""
    while True:
        try:
            return str((await client.get(resources.NAMESPACES, "kube-system"))["metadata"]["uid"])
        except ApiError as error:
            log.warning("cannot read the federation UID: %s", error)
            await asyncio.sleep(RETRY)
