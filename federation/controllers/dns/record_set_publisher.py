"""
Maintains a DNSRecordSet for each federated Service, Ingress and HTTPRoute that has DNS names.

Reads Services, Placements, Clusters, DNS policies and the members' Service facts. The embedded name server serves the
DNSRecordSets directly. For an external zone, a name is first recorded in the DNSRecordSet, then the zone is updated,
and only then are removed names dropped. federation.dns.endpoints computes the records and federation.dns.plan the
changes.
"""

import asyncio
import logging
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Protocol

from cluster.api.gateway_api.kinds import HTTP_ROUTES
from cluster.client.controller import Controller, Requeue
from cluster.client.informer import Informer
from cluster.client.rest import ApiClient
from cluster.client.served_kinds import ServedKinds
from cluster.clock import monotonic, utc_now
from cluster.machinery.objects import Key, Object, key_of
from cluster.machinery.timestamps import parse_time
from federation.api.resources import DNS_RECORD_SETS
from federation.controllers.dns.conditions import set_conditions
from federation.controllers.dns.name_owners import NameOwners
from federation.controllers.dns.probe_results import ProbeResults
from federation.controllers.dns.record_sets import ProbesByField, RecordSets
from federation.controllers.dns.zone_publisher import ZonePublisher
from federation.dns.addresses import AUTO, ServiceFacts, despite_unready_nodes
from federation.dns.cluster_problems import MAX_PROBLEMS, ClusterProblem, cluster_problems, problems_in
from federation.dns.endpoints import READY, SUSPECT, DnsState, FederatedService, MemberFacts, decide, state_from_records
from federation.dns.host_claims import HostClaims, why_invalid
from federation.dns.plan import BRAKE_ABOVE
from federation.dns.policies import DnsPolicy, policy_for
from federation.dns.probes.reachability import REACHABLE, Reachability, assess
from federation.dns.probes.targets import APPLICATION_PROBES, PROBES, Exposure, Probe, listed_networks, probes_of
from federation.dns.probes.verdicts import failed_for, without_failed
from federation.dns.providers.provider import Provider
from federation.dns.public_addresses import (
    PUBLIC,
    address_rank,
    forwarded,
    private_address_warning,
    public_addresses,
    seen_from_outside,
    without_private,
)
from federation.dns.recordsets import RecordSet, checked_host, flattened, from_spec
from federation.dns.request_paths import Host
from federation.dns.routes import KINDS, hosts_in, is_challenge, record_key, route_of
from federation.dns.traffic_shares import with_shares
from federation.membership.health import UNREACHABLE
from federation.membership.isolation.holds import is_isolated_from
from federation.membership.remedies import is_drained, is_without_traffic, restarts_only_services
from federation.placement.rollout.traffic import limits_for, traffic_of

log = logging.getLogger(__name__)

RETRY_PROVIDER = 5.0  # seconds
RESYNC_SECONDS = 300.0  # seconds between resyncs of unchanged names in an external zone
BLOCKED_RECHECK_SECONDS = 60.0  # seconds between rechecks of blocked deletions; a confirmation takes effect immediately
SERVICE_FOLLOWS = 30.0  # seconds
BRAKE_CACHE_SECONDS = 2.0  # seconds
CONFIRM = "federation.hanse.io/confirm-deletions"
MIN_REQUEUE = 0.05  # minimum requeue delay in seconds, so that a coarse clock cannot cause a busy loop


class MemberServices(Protocol):
    """The Services and EndpointSlices of the member clusters."""

    def facts(self, cluster: str, service: Key, source: str, host: Host | None = None) -> ServiceFacts | None:
        """
        Return the Service's facts, or None if unknown. An unreachable member returns its last known facts.

        `source` is one of the address sources in federation.dns.addresses. `host` selects one host of a route.
        """

    def exposure(self, cluster: str, service: Key, source: str) -> Exposure | None:
        """Return where clients reach the Service, or None if unknown."""

    def on_change(self, call: Callable[[Key], None]) -> None:
        """Register a callback for each Service whose facts change in any member."""


@dataclass(frozen=True, slots=True)
class PublishSettings:
    federation: str
    """Name of the federation, which is part of every DNS name."""
    uid: str
    domain: str
    default_ttl: int = 5
    """Seconds."""
    name_servers: tuple[str, ...] | None = ()
    """Names that are never published; see HostClaims."""
    is_plain_zone: bool = False
    """The provider batches concurrent changes, and would leave a name empty while it swaps addresses and a CNAME."""
    is_public_zone: bool = False
    hosts: frozenset[str] = frozenset()
    """The addresses of the federation's own hosts."""


@dataclass(frozen=True, slots=True)
class Sources:
    """Informers on the federation API server, run by the caller."""

    services: Informer
    placements: Informer
    clusters: Informer
    policies: Informer
    cluster_policies: Informer
    record_sets: Informer
    ingresses: Informer
    routes: ServedKinds
    """HTTPRoutes, if the federation serves them."""
    certified_hosts: Informer

    @property
    def informers(self) -> tuple[Informer, ...]:
        own = (self.services, self.ingresses, self.placements, self.clusters)
        return (*own, self.policies, self.cluster_policies, self.record_sets, self.certified_hosts)

    @property
    def synced(self) -> bool:
        return all(informer.has_synced for informer in self.informers) and self.routes.has_synced

    def template(self, key: Key) -> Object | None:
        """Return the Service, Ingress or HTTPRoute that a DNSRecordSet belongs to."""
        match route_of(key):
            case None:
                return self.services.get(key)
            case "Ingress", name:
                return self.ingresses.get(name)
            case _, name:
                return self.routes.get(HTTP_ROUTES, name)


class RecordSetPublisher:
    """
    Reconciles DNSRecordSets and the external zone.

    Args:
        isolated: returns whether the federation considers itself cut off from its members.
        provider: the external DNS provider, or None for the embedded name server.
        resolve: returns the known addresses of a load balancer hostname, for a namespace.
    """

    def __init__(
        self,
        settings: PublishSettings,
        client: ApiClient,
        sources: Sources,
        members: MemberServices,
        *,
        isolated: Callable[[], bool] = lambda: False,
        provider: Provider | None = None,
        resolve: Callable[[str, str], tuple[str, ...]] = lambda _hostname, _namespace: (),
        clock: Callable[[], float] = monotonic,
    ) -> None:
        self._settings = settings
        self._client = client
        self._sources = sources
        self._members = members
        self._isolated = isolated
        self._resolve = resolve
        self._record_sets = RecordSets(client, in_zone=provider is not None)
        self._zone = ZonePublisher(client, provider, settings.uid) if provider is not None else None
        self._clock = clock
        self._memory: dict[Key, dict[str, DnsState]] = {}
        """The last decision for each host of a route, or for a Service's global name."""
        self._sharing: dict[Key, set[Key]] = {}
        """The routes that had a host in common with each route when it was last reconciled."""
        self._seen_deleted: set[Key] = set()
        self._brake = (float("-inf"), False)
        """The cached result of the mass-deletion check, as (expiry, result)."""
        self._controller = Controller("publish-dns", self.reconcile, workers=32 if settings.is_plain_zone else 2)
        claimants = (sources.policies, sources.cluster_policies, sources.ingresses, sources.certified_hosts)
        claims = HostClaims(settings.federation, settings.domain, settings.name_servers)
        self._owners = NameOwners(client, claims, claimants, self.enqueue_all)
        self._results = ProbeResults(client, sources.record_sets, lambda obj: self._enqueue(key_of(obj)))
        self._add_handlers()

    async def run(self) -> None:
        """Wait for all sources to sync, then reconcile until cancelled."""
        for informer in self._sources.informers:
            await informer.wait_synced()
        await self._sources.routes.wait_known()
        self._owners.routes_changed(self._sources.routes.list(HTTP_ROUTES))
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(self._results.run(), name="results of DNS probes")
            await self._results.leases.wait_synced()
            await self._controller.run()

    def enqueue_all(self) -> None:
        """Enqueue every object that has DNS names."""
        for route in (*self._sources.ingresses.list(), *self._sources.routes.list(HTTP_ROUTES)):
            self._controller.queue.add(record_key(route["kind"], key_of(route)))
        for informer in (self._sources.services, self._sources.record_sets):
            for obj in informer.list():
                self._controller.enqueue(obj)

    def _add_handlers(self) -> None:
        def placed(obj: Object) -> None:
            key = _record_set_key(obj)
            if key is not None:
                self._enqueue(key)

        def everything(_: Object) -> None:
            self.enqueue_all()

        def cluster_changed(old: Object, new: Object) -> None:
            inputs = (_location_and_phase, is_drained, is_isolated_from, listed_networks, public_addresses)
            if any(read(old) != read(new) for read in (*inputs, restarts_only_services)):
                everything(new)

        def service_deleted(obj: Object) -> None:
            if not self._sources.services.catching_up:
                self._seen_deleted.add(key_of(obj))
            self._controller.enqueue(obj)

        def ingress_changed(obj: Object) -> None:
            self._enqueue(record_key(obj["kind"], key_of(obj)))

        def ingress_deleted(obj: Object) -> None:
            if not self._sources.ingresses.catching_up:
                self._seen_deleted.add(record_key(obj["kind"], key_of(obj)))
            ingress_changed(obj)

        enqueue = self._controller.enqueue
        self._sources.services.add_handler(enqueue, lambda _, new: enqueue(new), service_deleted)
        self._sources.ingresses.add_handler(ingress_changed, lambda _, new: ingress_changed(new), ingress_deleted)
        self._sources.record_sets.add_handler(enqueue, lambda _, new: enqueue(new), enqueue)
        self._sources.placements.add_handler(placed, lambda _, new: placed(new), placed)
        self._sources.placements.add_index("by-names", _placed_index)
        self._sources.placements.add_index(
            "limits", lambda placement: [key_of(placement).namespace] if traffic_of(placement) else []
        )
        self._sources.placements.add_handler(None, self._traffic_changed, lambda old: self._traffic_changed(old, None))
        self._sources.placements.add_index(
            "data", lambda placement: [key_of(placement).namespace] if "data" in placement["spec"] else []
        )
        self._sources.placements.add_handler(lambda new: self._data_changed(None, new), self._data_changed)
        self._sources.clusters.add_handler(everything, cluster_changed, everything)
        for informer in (self._sources.policies, self._sources.cluster_policies):
            informer.add_handler(everything, lambda _, new: everything(new), everything)
        self._members.on_change(self._enqueue)

    def _enqueue(self, key: Key) -> None:
        """Enqueue an object, and the routes that have or had a host in common with it."""
        for each in (key, *self._sharing.get(key, ()), *self._routes_sharing(key)):
            self._controller.queue.add(each)

    def _hosts_of(self, key: Key) -> tuple[str, ...]:
        route = self._sources.template(key) if route_of(key) else None
        if route is None or route["metadata"].get("deletionTimestamp"):
            return ()
        return hosts_in(route, self._settings.domain)

    def _routes_with(self, host: str, key: Key) -> list[Key]:
        """Return a route and the others in its namespace with this host. Other namespaces have no say in the name."""
        others = (other for other in self._owners.routes_with(host, key.namespace) if other != key)
        return [key, *(other for other in others if host in self._hosts_of(other))]

    def _ranked(self, host: str, keys: Sequence[Key]) -> Sequence[Key]:
        """Put the route first that gives a host its addresses, so that all of its DNSRecordSets agree."""

        def rank(key: Key) -> tuple[tuple[bool, str, bool], Key]:
            facts = (self._members.facts(cluster, key, AUTO) for cluster in self._clusters_of(key))
            return address_rank(self._sources.template(key) or {}, host, facts), key

        return sorted(keys, key=rank) if len(keys) > 1 else keys

    def _routes_sharing(self, key: Key) -> set[Key]:
        return {other for host in self._hosts_of(key) for other in self._routes_with(host, key)} - {key}

    def _traffic_changed(self, old: Object, new: Object | None) -> None:
        """Enqueue the names in a namespace when a rollout there changes its limits on traffic."""
        if traffic_of(old) != (traffic_of(new) if new is not None else {}):
            for record_set in self._sources.record_sets.list(key_of(old).namespace):
                self._controller.enqueue(record_set)

    def _data_changed(self, old: Object | None, new: Object) -> None:
        if (old is not None and "data" in old["spec"]) != ("data" in new["spec"]):
            for record_set in self._sources.record_sets.list(key_of(new).namespace):
                self._controller.enqueue(record_set)

    def route_changed(self, route: Object | None) -> None:
        """Handle a change to an HTTPRoute. None means that the whole kind was added or removed."""
        if route is None:
            self._owners.routes_changed(self._sources.routes.list(HTTP_ROUTES))
            self.enqueue_all()
            return
        key = record_key(route["kind"], key_of(route))
        self._owners.route_changed(key_of(route), self._sources.template(key))
        if self._sources.template(key) is None:
            self._seen_deleted.add(key)
        self._enqueue(key)

    async def reconcile(self, key: Key) -> Requeue | None:
        """Reconcile the DNSRecordSet and external records of one Service, Ingress or HTTPRoute."""
        service = self._sources.template(key)
        stored = self._sources.record_sets.get(key)
        old = from_spec(stored["spec"]) if stored else ()
        self._sharing.pop(key, None)
        if sharing := self._routes_sharing(key):
            self._sharing[key] = sharing
        if stored and stored["metadata"].get("deletionTimestamp"):
            return await self._finalize(key, stored, service)
        if is_challenge(key):
            return await self._publish_as_given(key, old)
        if service is None and stored and self._deletion_blocked(key, stored):
            return Requeue(BLOCKED_RECHECK_SECONDS)
        if service is None or service["metadata"].get("deletionTimestamp"):
            self._memory.pop(key, None)
            later = await self._publish(key, old, (), stored)
            if later is None:
                self._seen_deleted.discard(key)
            return later
        self._seen_deleted.discard(key)
        if route_of(key) and not self._hosts_of(key):
            self._memory.pop(key, None)
            return await self._publish(key, old, (), stored)
        return await self._reconcile_names(key, service, old, stored)

    async def _reconcile_names(
        self, key: Key, obj: Object, old: tuple[RecordSet, ...], stored: Object | None
    ) -> Requeue | None:
        s, settings = self._sources, self._settings
        policies = s.policies.list(key.namespace)
        policy = policy_for(obj, policies, s.cluster_policies.list())
        service = FederatedService(key.namespace, key.name, settings.federation, settings.domain, self._hosts_of(key))
        memory = self._recall(key, service, old)
        limiting = s.placements.by_index("limits", key.namespace)
        limits = limits_for(obj, lambda name: s.services.get(Key(key.namespace, name)), limiting)
        # Probes go to the addresses of the whole object. A failover must also find a cluster that a name leaves out.
        published = DnsState(tuple(record for state in memory.values() for record in state.records))
        whole = self._members_of([key], policy, published, limits)
        reachability = self._reachability(key, obj, service, whole, policy, field=PROBES)
        answering = replace(policy, probe=self._application_probe(key, whole, policy))
        probes = {
            PROBES: reachability.probes,
            APPLICATION_PROBES: self._reachability(
                key, obj, service, whole, answering, field=APPLICATION_PROBES
            ).probes,
        }
        keys = {host: self._routes_with(host, key) for host in service.hosts}
        by_name = {
            host: self._members_of(self._ranked(host, keys[host]), policy, memory[host], limits, host) for host in keys
        }
        by_name = by_name or {service.global_name: whole}
        by_name = {name: list(map(without_private, members)) for name, members in by_name.items()}
        refused = self._owners.refused(key, obj, policies, by_name)
        decided: dict[str, DnsState] = {}
        problems: list[ClusterProblem] = []
        for name, members in by_name.items():
            failed = (*reachability.failed, *self._failed_probes(name, keys.get(name, [key])[1:]))
            reachable = without_failed(members, failed_for(name, failed, by_name))
            decided[name] = decide(
                replace(service, hosts=(name,)) if service.hosts else service,
                reachable,
                policy,
                memory[name],
                now=self._clock(),
                isolated=self._isolated(),
                default_ttl=settings.default_ttl,
            )
            is_wanted = service.hosts or decided[name].records or any(member.is_exposed for member in members)
            if is_wanted and (name not in refused or why_invalid(name)):
                problems += cluster_problems(name, members, reachable, decided[name], policy, problems_in(stored))
        self._memory[key] = decided
        records = tuple(record for state in decided.values() for record in state.records)
        records = self._owners.permitted(key, obj, policies, flattened(records) if settings.is_plain_zone else records)
        kept = probes if records else {} if problems else None
        records = with_shares(self._zone.with_served_ttls(records) if self._zone else records, limits)
        later = await self._publish(key, old, records, stored, kept)
        await self._owners.report(key, None if kept is None else s.record_sets.get(key))
        if kept is not None and (current := s.record_sets.get(key)):
            warning = private_address_warning(records, is_public_zone=settings.is_public_zone)
            conditions = {REACHABLE: reachability.condition if records else None, PUBLIC: warning}
            # New records enqueue the object again, so the problems need not delay the records of other objects.
            are_stored = set(records) <= set(old)
            await set_conditions(self._client, current, conditions, problems[:MAX_PROBLEMS] if are_stored else None)
        times = [later.after] if later else []
        times += (max(each.again - self._clock(), MIN_REQUEUE) for each in decided.values() if each.again is not None)
        return Requeue(min(times)) if times else None

    def _recall(self, key: Key, service: FederatedService, stored: tuple[RecordSet, ...]) -> dict[str, DnsState]:
        """Return the last decision for each name. A new host begins with the addresses of another one."""
        known = self._memory.get(key) or {}
        if not service.hosts:
            return {service.global_name: known.get(service.global_name) or state_from_records(stored)}

        def from_stored(host: str) -> DnsState:
            source = host if any(record.name == host for record in stored) or self._isolated() else stored[0].name
            return state_from_records([record._replace(name=host) for record in stored if record.name == source])

        return {host: known.get(host) or (from_stored(host) if stored else DnsState()) for host in service.hosts}

    def _members_of(
        self, keys: Sequence[Key], policy: DnsPolicy, memory: DnsState, limits: Mapping[str, int], host: str = ""
    ) -> list[MemberFacts]:
        """Return the facts of an object in each of its clusters, or those of a host in the clusters of its routes."""
        routes = [route for route in map(self._sources.template, keys) if route is not None]
        wanted = Host(host, routes, lambda service: self._sources.services.get(service) is not None) if host else None
        clusters = dict.fromkeys(name for key in keys for name in self._clusters_of(key))
        members = (self._member(name, keys[0], policy, memory, wanted) for name in clusters)
        return [replace(member, drained=self._is_drained(member.cluster, limits)) for member in members]

    def _failed_probes(self, host: str, keys: Iterable[Key]) -> list[Probe]:
        """Return the failed probes of other routes with this host, which may be in other clusters."""
        listed = ((key, probe) for key in keys for probe in probes_of(self._sources.record_sets.get(key)))
        failed = (probe for key, probe in listed if self._results.error(key, probe))
        return [probe for probe in failed if probe.host in ("", checked_host(host))]

    def _application_probe(self, key: Key, members: list[MemberFacts], policy: DnsPolicy) -> Probe | None:
        """An ingress controller accepts connections, and redirects to HTTPS, also when the application is down."""
        if not self._sources.placements.by_index("data", key.namespace):
            return None
        if not route_of(key) or (policy.probe is not None and policy.probe.protocol != "TCP"):
            return policy.probe or Probe()
        exposures = (self._exposure(member.cluster, key, policy) for member in members)
        ports = next((exposure.ports for exposure in exposures if exposure is not None), {})
        return Probe("HTTPS" if "HTTPS" in ports and ports.get("TCP") != 80 else "HTTP", path="/")

    def _reachability(
        self,
        key: Key,
        obj: Object,
        name: FederatedService,
        members: list[MemberFacts],
        policy: DnsPolicy,
        *,
        field: str,
    ) -> Reachability:
        if policy.probe is None:
            return Reachability()
        sites = name.site_names(policy)
        refused = self._owners.refused(key, obj, self._sources.policies.list(key.namespace), sites)
        host = next((checked_host(site) for site in sites if site not in refused), "")
        networks = {key_of(cluster).name: listed_networks(cluster) for cluster in self._sources.clusters.list()}
        return assess(
            policy.probe._replace(host="" if policy.probe.protocol == "TCP" else host),
            [member for member in members if member.cluster in networks],
            probes_of(self._sources.record_sets.get(key), field),
            exposure_in=lambda cluster: self._exposure(cluster, key, policy),
            networks_of=networks.__getitem__,
            error_of=lambda probe: self._results.error(key, probe),
            refusal=self._results.refusal(key),
        )

    def _exposure(self, cluster: str, key: Key, policy: DnsPolicy) -> Exposure | None:
        exposure = self._members.exposure(cluster, key, policy.addresses)
        exposure = exposure and exposure._replace(federation_hosts=self._settings.hosts)
        if not (public := public_addresses(self._sources.clusters.get(Key("", cluster)) or {})):
            return exposure
        return forwarded(exposure, public, lambda hostname: self._resolve(hostname, ""))

    def _is_drained(self, name: str, limits: Mapping[str, int]) -> bool:
        return limits.get(name) == 0 or is_drained(self._sources.clusters.get(Key("", name)) or {})

    def _deletion_blocked(self, key: Key, stored: Object) -> bool:
        """Return whether the Service is one of suspiciously many that vanished without an observed deletion."""
        if key in self._seen_deleted or (stored["metadata"].get("annotations") or {}).get(CONFIRM) == "true":
            return False
        now = self._clock()
        if now >= self._brake[0]:
            self._brake = (now + BRAKE_CACHE_SECONDS, self._is_deletion_guard_active())
        return self._brake[1]

    def _is_deletion_guard_active(self) -> bool:
        all_keys = [key_of(record_set) for record_set in self._sources.record_sets.list()]
        all_keys = [key for key in all_keys if not is_challenge(key)]
        missing = [
            other_key
            for other_key in all_keys
            if self._sources.template(other_key) is None and other_key not in self._seen_deleted
        ]
        on = len(missing) > BRAKE_ABOVE and 2 * len(missing) > len(all_keys)
        if on:
            log.warning(
                "keeping DNS records of %d of %d Services that vanished without an observed deletion; annotate "
                "their DNSRecordSets with %s=true to delete the records",
                len(missing),
                len(all_keys),
                CONFIRM,
            )
        return on

    def _clusters_of(self, key: Key) -> list[str]:
        clusters = dict[str, None]()
        for placement in self._sources.placements.by_index("by-names", str(key)):
            for part in ("clusters", "evicting"):
                clusters.update((entry["name"], None) for entry in placement["spec"].get(part) or ())
        return list(clusters)

    def _member(self, name: str, key: Key, policy: DnsPolicy, memory: DnsState, host: Host | None) -> MemberFacts:
        cluster = self._sources.clusters.get(Key("", name))
        if cluster is None:  # the cluster has left, so remove its targets
            return MemberFacts(name, phase="Leaving")
        region, zones, phase = _location_and_phase(cluster)
        facts = self._members.facts(name, key, policy.addresses, host)
        answered = name in memory.clusters
        if facts is None and answered and phase in (READY, SUSPECT):
            # The controller or the watch has just started. Keep the published targets until the member reports.
            return MemberFacts(name, region, zones, phase, *memory.published_for(name), ready=1, faults=None)
        if facts is None or not (facts.current or answered or phase not in (READY, SUSPECT)):
            return MemberFacts(name, region, zones, phase)
        if answered and restarts_only_services(cluster):
            facts = despite_unready_nodes(facts, *memory.published_for(name))
        facts = seen_from_outside(facts, public_addresses(cluster))
        namespace = "" if public_addresses(cluster) else key.namespace
        resolved = tuple(address for hostname in facts.hostnames for address in self._resolve(hostname, namespace))
        if self._settings.is_plain_zone and facts.hostnames:
            addresses = (*facts.addresses, *(resolved or memory.published_for(name)[0]))
            # Until the hostname resolves, readiness is unknown. That keeps the member's probes and their failures.
            ready = None if facts.ready and not addresses else facts.ready
            return MemberFacts(name, region, zones, phase, addresses, (), ready, faults=facts.faults)
        exposed = MemberFacts(name, region, zones, phase, facts.addresses, facts.hostnames, facts.ready, resolved)
        return replace(exposed, faults=facts.faults)

    async def _publish(
        self,
        key: Key,
        old: tuple[RecordSet, ...],
        new: tuple[RecordSet, ...],
        stored: Object | None,
        probes: ProbesByField | None = None,
    ) -> Requeue | None:
        if self._zone is None:
            await self._record_sets.store(key, new, stored, probes)
            return None
        # Keep removed names in the DNSRecordSet until they are out of the zone, so that a crash cannot leak them.
        names = {record.name for record in new}
        leaving = tuple(record for record in old if record.name not in names)
        await self._record_sets.store(key, (*new, *leaving), stored, probes)
        touched = {record.name for record in (*old, *new)}
        sharing = self._sharing.get(key, ())
        if not await self._zone.publish(key, new, touched, synced=self._sources.synced, sharing=sharing):
            return Requeue(RETRY_PROVIDER)
        if leaving:
            self._requeue_claimants(record.name for record in leaving)
            now = await self._client.get(DNS_RECORD_SETS, key.name, namespace=key.namespace)
            await self._record_sets.store(key, new, now, probes)
        return Requeue(RESYNC_SECONDS) if new else None

    async def _publish_as_given(self, key: Key, records: tuple[RecordSet, ...]) -> Requeue | None:
        if self._zone is None or not records:
            return None
        done = await self._zone.publish(key, records, {record.name for record in records}, synced=True)
        return Requeue(RESYNC_SECONDS if done else RETRY_PROVIDER)

    async def _finalize(self, key: Key, stored: Object, service: Object | None) -> Requeue | None:
        """Finalize a DNSRecordSet that is being deleted."""
        names = {record.name for record in from_spec(stored["spec"])}
        if service is not None and not service["metadata"].get("deletionTimestamp"):
            # If only the DNSRecordSet was deleted, it is recreated. Wait first: in a terminating namespace the Service
            # is deleted next.
            since = parse_time(stored["metadata"]["deletionTimestamp"])
            if (utc_now() - since).total_seconds() < SERVICE_FOLLOWS:
                return Requeue(RETRY_PROVIDER)
        elif self._zone:
            if not await self._zone.publish(key, (), names, synced=self._sources.synced):
                return Requeue(RETRY_PROVIDER)
            self._requeue_claimants(names)
        await self._record_sets.remove_finalizer(key, stored)
        return None

    def _requeue_claimants(self, names: Iterable[str]) -> None:
        """Enqueue the other Services that requested these names."""
        for key in self._zone.refused_at({*names}) if self._zone else ():
            self._controller.queue.add(key)


def _record_set_key(placement: Object) -> Key | None:
    """Return the DNSRecordSet key for a Placement's template, or None if the kind has no DNS names."""
    template = placement["spec"]["template"]
    key = Key(template.get("namespace") or "", template["name"])
    kind = (template["apiVersion"], template["kind"])
    if kind in KINDS:
        return record_key(template["kind"], key)
    return key if kind == ("v1", "Service") else None


def _placed_index(placement: Object) -> list[str]:
    key = _record_set_key(placement)
    return [] if key is None else [str(key)]


def _location_and_phase(cluster: Object) -> tuple[str, tuple[str, ...], str]:
    """
    Return a cluster's (region, zones, phase). The spec takes precedence over node labels.

    A cluster whose traffic is blocked by a ClusterRemedy counts as unreachable.
    """
    spec, status = cluster.get("spec") or {}, cluster.get("status") or {}
    leaving = bool(cluster["metadata"].get("deletionTimestamp"))
    return (
        spec.get("region") or status.get("region") or "",
        tuple(spec.get("zones") or status.get("zones") or ()),
        "Leaving" if leaving else UNREACHABLE if is_without_traffic(cluster) else status.get("phase") or "Pending",
    )
