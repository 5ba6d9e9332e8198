"""Proves control of hosts with TXT records. They are DNSRecordSets, so they reach the zone as all other records do."""

import asyncio
import contextlib
from collections.abc import Iterable, Sequence

from cluster.acme.conditions import condition_in
from cluster.acme.order_store import short_hash
from cluster.acme.orders import AcmeError, Challenge
from cluster.acme.requests import Request
from cluster.acme.solver import first_obstacle
from cluster.acme.sources import Sources
from cluster.acme.tls_secrets import Issued
from cluster.api.gateway_api.kinds import HTTP_ROUTES
from cluster.client.informer import Informer
from cluster.client.rest import ApiClient
from cluster.clock import unix_time, utc_now
from cluster.machinery.objects import Key, Object, key_of
from cluster.machinery.status_errors import AlreadyExists, NotFound
from cluster.machinery.timestamps import format_micro_time, parse_time
from federation.api.kinds import SYSTEM_NAMESPACE
from federation.api.resources import CLUSTER_DNS_POLICIES, DNS_POLICIES, DNS_RECORD_SETS
from federation.controllers.certificates.certified_hosts import CertifiedHosts
from federation.controllers.certificates.host_rights import TRUST_HINT, HostRights
from federation.controllers.certificates.name_servers import probe, zone_servers
from federation.controllers.dns.controller import DnsOptions
from federation.controllers.dns.record_sets import RecordSets
from federation.controllers.dns.zone_publisher import PUBLISHED
from federation.dns.policies import policy_for
from federation.dns.providers.choose import EMBEDDED, WEBHOOK, OptionsError, provider_of, split_server
from federation.dns.providers.followers import Server
from federation.dns.providers.provider import Provider, ProviderError
from federation.dns.recordsets import CHALLENGE_PREFIX, RecordSet, Target
from federation.dns.routes import CHALLENGE_SUFFIX, is_challenge

EMBEDDED_TTL, EXTERNAL_TTL = 5, 60
"""Seconds. Many DNS services reject a TTL below a minute."""
ANYCAST_DELAY = 60.0
"""The least wait in seconds for a DNS service, each of whose addresses stands for many servers."""


class DnsSolver:
    """`servers` are the embedded name servers and their secondaries. The caller runs the informers."""

    challenge_type = "dns-01"

    def __init__(
        self, client: ApiClient, sources: Sources, options: DnsOptions, uid: str, servers: Sequence[Server]
    ) -> None:
        self._client, self._sources, self._options, self._uid, self._embedded = client, sources, options, uid, servers
        self._is_external = options.provider.kind != EMBEDDED
        self._writer = RecordSets(client, in_zone=self._is_external)
        self._provider: Provider | None = None
        self._rights: tuple[int, HostRights] | None = None
        self.record_sets = Informer(client, DNS_RECORD_SETS, namespace=SYSTEM_NAMESPACE)
        self.policies = (Informer(client, DNS_POLICIES), Informer(client, CLUSTER_DNS_POLICIES))
        self.certified = CertifiedHosts(client)
        for informer in (*self.policies, self.certified.informer):
            sources.follow(informer)

    def is_delivered(self, obj: Object) -> bool:
        return False

    def refusal(self, request: Request, issuer: Object) -> str:
        if not self._options.zone:
            return "the federation has no DNS zone for the challenges"
        rights = self._current_rights()
        for host in () if _is_trusted(request, issuer) else request.hosts:
            if reason := rights.refusal(host, request.secret.namespace):
                return f"{reason}; {TRUST_HINT}"
        return next(filter(None, map(rights.obstacle, request.hosts)), "")

    def _current_rights(self) -> HostRights:
        sources, options = self._sources, self._options
        if self._rights is None or self._rights[0] != sources.revision:
            informers = (*self.policies, sources.ingresses, self.certified.informer)
            claimants = [obj for informer in informers for obj in informer.list()]
            claimants += sources.gateway_api.list(HTTP_ROUTES)
            reserved = () if self._is_external else options.name_servers
            self._rights = sources.revision, HostRights(options.federation, options.zone, reserved, claimants)
        return self._rights[1]

    async def check(self, request: Request, issuer: Object) -> None:
        """Reject the names in an external zone that have records of another owner."""
        self._provider = self._provider or provider_of(self._options.provider, self._uid, None)
        if self._provider is None or _is_trusted(request, issuer):
            return
        try:
            observed = await self._provider.observe(request.hosts)
        except ProviderError as error:
            raise AcmeError(f"cannot read the DNS zone: {error}") from error
        for host, existing in observed.items():
            if existing.owner.federation != self._uid if existing.owner else existing.group:
                raise AcmeError(f"{host} has DNS records that the federation does not manage; {TRUST_HINT}")

    async def record(self, request: Request, issuer: Object, issued: Issued) -> None:
        namespace, now = request.secret.namespace, format_micro_time(utc_now())
        if _is_trusted(request, issuer):
            await self.certified.release(namespace)
            return
        rights = self._current_rights()
        since = {host: rights.since(host, namespace) or now for host in issued.hosts}
        await self.certified.keep(namespace, since, issued.expires)

    async def publish(self, challenges: Sequence[tuple[Request, Challenge]]) -> None:
        wanted = {
            _record_set_key(name): RecordSet(name, "TXT", self._ttl(), tuple(map(Target, sorted(values))))
            for name, values in _values_by_name(challenge for _, challenge in challenges).items()
        }
        for key, record in wanted.items():
            stored = self.record_sets.get(key)
            if stored is None or not stored["metadata"].get("deletionTimestamp"):
                with contextlib.suppress(AlreadyExists):  # the informer's event causes another pass
                    await self._writer.store(key, (record,), stored)
        for stored in self.record_sets.list():
            key = key_of(stored)
            is_obsolete = is_challenge(key) and key not in wanted
            if is_obsolete and not stored["metadata"].get("deletionTimestamp"):
                with contextlib.suppress(NotFound):
                    await self._client.delete(DNS_RECORD_SETS, key.name, namespace=key.namespace)

    def _ttl(self) -> int:
        if self._options.provider.kind != WEBHOOK:
            return EXTERNAL_TTL if self._is_external else EMBEDDED_TTL
        # The protocol does not reveal the lowest TTL, so the policy for all other names applies.
        unnamed = {"metadata": {"namespace": SYSTEM_NAMESPACE, "name": ""}}
        return max(EXTERNAL_TTL, policy_for(unnamed, (), self.policies[1].list()).ttl or 0)

    async def waiting_for(self, request: Request, issuer: Object, challenges: Sequence[Challenge], age: float) -> str:
        wanted = _values_by_name(challenges)
        in_zone_for = age
        for name in wanted:
            published = condition_in(self.record_sets.get(_record_set_key(name)), PUBLISHED)
            if published.get("status") == "False":
                return f"cannot publish {name}: {published.get('message')}"
            since = published.get("lastTransitionTime")
            in_zone_for = min(in_zone_for, unix_time() - parse_time(since).timestamp() if since else 0)
        servers = _servers((issuer["spec"].get("dns") or {}).get("nameServers") or ()) or list(self._embedded)
        if not servers and not self._is_external:
            raise AcmeError("the name servers are unknown; set spec.dns.nameServers in the CertificateIssuer")
        if not servers:
            known = _servers(self._options.provider.name_servers)
            if not known and in_zone_for < ANYCAST_DELAY:
                return "the DNS provider is distributing the TXT records"
            servers = await zone_servers(self._options.zone, known)
        by_name = (asyncio.gather(*(probe(server, *entry) for server in servers)) for entry in wanted.items())
        return next(filter(None, (first_obstacle(probes, age) for probes in await asyncio.gather(*by_name))), "")


def _servers(texts: Iterable[str]) -> list[Server]:
    try:
        return [Server(*split_server(text)) for text in texts]
    except OptionsError as error:
        raise AcmeError(f"spec.dns.nameServers of the CertificateIssuer: {error}") from error


def _is_trusted(request: Request, issuer: Object) -> bool:
    return request.secret.namespace in ((issuer["spec"].get("dns") or {}).get("trustedNamespaces") or ())


def _values_by_name(challenges: Iterable[Challenge]) -> dict[str, set[str]]:
    """A wildcard and its base name share one name, as do the orders of different Secrets for the same host."""
    values: dict[str, set[str]] = {}
    for challenge in challenges:
        values.setdefault(CHALLENGE_PREFIX + challenge.host, set()).add(challenge.value)
    return values


def _record_set_key(name: str) -> Key:
    return Key(SYSTEM_NAMESPACE, short_hash(name) + CHALLENGE_SUFFIX)
