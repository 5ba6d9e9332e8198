"""
Computes the DNS records of a federated Service from its state in the members. Pure.

    <service>.<namespace>.<federation>.svc.<zone>.<region>.<domain>   members in the zone, else the region name
    <service>.<namespace>.<federation>.svc.<region>.<domain>          members in the region, else the global name
    <service>.<namespace>.<federation>.svc.<domain>                   all serving members

Zone and region names prefer local members only with the Locality strategy. Other strategies apply at the global name,
and the local names point to it. A policy's hosts are aliases for the global name.
Source: names and fallback of Kubernetes Federation v1 (federation/pkg/federation-controller/service/dns).
"""

import math
from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from ipaddress import ip_address

from cluster.waiting import backoff_delay
from federation.dns.faults import ENTRY, Fault
from federation.dns.policies import DEFAULT, FAILOVER, GEO, LOCALITY, WEIGHTED, DnsPolicy
from federation.dns.recordsets import RecordSet, Target

READY, SUSPECT, LEAVING = "Ready", "Suspect", "Leaving"
FIRST_FAILBACK_SECONDS = 15.0
"""Seconds a cluster must stay healthy after its first outage. Doubles with each outage, up to the policy's limit."""
LOSS_WINDOW_SECONDS, MAX_LOSSES = 600.0, 8
"""Seconds for which an outage counts, and the maximum number remembered."""
RELEASED_ADDRESS_SECONDS = 300.0
"""How long a name keeps an address that no member has any more. Someone else may get that address."""


@dataclass(frozen=True, slots=True)
class MemberFacts:
    """The state of a Service in one cluster where it is placed."""

    cluster: str
    region: str = ""
    zones: tuple[str, ...] = ()
    phase: str = READY
    addresses: tuple[str, ...] = ()
    """IPv4 and IPv6 addresses of its load balancer, or of nodes for a NodePort."""
    hostnames: tuple[str, ...] = ()
    """Load balancer hostnames."""
    ready: int | None = None
    """Number of ready endpoints, or None if unknown."""
    resolved: tuple[str, ...] = ()
    """The current addresses of the hostnames."""
    drained: bool = False
    """A rollout keeps it out of the answers, unless no other cluster serves."""
    faults: tuple[Fault, ...] | None = ()
    """What fails between its addresses and the Pods. None if it is published and has not been read since a restart."""

    @property
    def all_addresses(self) -> tuple[str, ...]:
        return (*self.addresses, *self.resolved)

    @property
    def serves(self) -> bool:
        # A Suspect member's last report still counts. An Unreachable or leaving member does not serve.
        return self.phase in (READY, SUSPECT) and bool(self.ready) and self.is_exposed

    @property
    def is_exposed(self) -> bool:
        return bool(self.addresses or self.hostnames)


@dataclass(frozen=True, slots=True)
class FederatedService:
    namespace: str
    name: str
    federation: str
    domain: str
    """The DNS zone, e.g. `example.com`."""
    hosts: tuple[str, ...] = ()
    """The hosts of an Ingress or HTTPRoute, used instead of the Service names."""

    @property
    def global_name(self) -> str:
        return f"{self._start}.{self.domain}"

    def site_names(self, policy: DnsPolicy) -> tuple[str, ...]:
        """Return the names that HTTP probes can request, beginning with those that users chose."""
        return self.hosts or (*_hosts(policy, self.domain), self.global_name)

    def region_name(self, region: str) -> str:
        return f"{self._start}.{region}.{self.domain}".lower()

    def zone_name(self, zone: str, region: str) -> str:
        return f"{self._start}.{zone}.{region}.{self.domain}".lower()

    @property
    def _start(self) -> str:
        return f"{self.name}.{self.namespace}.{self.federation}.svc"


@dataclass(frozen=True, slots=True)
class DnsState:
    """The state carried from one DNS decision to the next. Times are seconds on one clock."""

    records: tuple[RecordSet, ...] = ()
    healthy_since: Mapping[str, float] = field(default_factory=dict)
    losses: Mapping[str, tuple[float, ...]] = field(default_factory=dict)
    """When each cluster stopped serving while others continued, within the last ten minutes."""
    unhealthy_since: float | None = None
    """Since when no member has been serving, although some might be."""
    chosen: str = ""
    """The active cluster under the Failover strategy."""
    again: float | None = None
    """When the decision may change even without an event."""

    @property
    def clusters(self) -> frozenset[str]:
        """The clusters that are published."""
        return frozenset(target.cluster for record in self.records for target in record.targets if target.cluster)

    def published_for(self, cluster: str) -> tuple[tuple[str, ...], tuple[str, ...]]:
        """Return the (addresses, hostnames) published for a cluster."""
        published = [
            (record.type, target.value)
            for record in self.records
            for target in record.targets
            if target.cluster == cluster
        ]
        hostnames = dict.fromkeys(value for rtype, value in published if rtype == "CNAME")
        return tuple(dict.fromkeys(value for rtype, value in published if rtype != "CNAME")), tuple(hostnames)


def state_from_records(records: Sequence[RecordSet]) -> DnsState:
    """Rebuild the state from stored records after a restart. Failback timers start over."""
    memory = DnsState(records=tuple(records))
    return replace(memory, chosen=min(memory.clusters)) if len(memory.clusters) == 1 else memory


def decide(
    service: FederatedService,
    members: Iterable[MemberFacts],
    policy: DnsPolicy = DEFAULT,
    memory: DnsState | None = None,
    *,
    now: float,
    isolated: bool = False,
    default_ttl: int = 5,
) -> DnsState:
    """
    Compute the new records and return them in the state for the next decision.

    Args:
        members: all clusters where the Service is placed, healthy or not.
        isolated: the federation considers itself cut off, so existing records stay unchanged.
        default_ttl: seconds, used if the policy sets no TTL.
    """
    memory = memory or DnsState()
    placed = sorted((member for member in members if member.phase != LEAVING), key=lambda member: member.cluster)
    if isolated and memory.records:
        return memory
    serving = most_complete([member for member in placed if member.serves], memory.clusters)
    healthy = {member.cluster: memory.healthy_since.get(member.cluster, now) for member in serving}
    losses = _track_lost_members(memory, placed, healthy, now)
    ttl = default_ttl if policy.ttl is None else policy.ttl
    if not serving:
        return _without_serving_members(service, placed, policy, replace(memory, losses=losses), ttl, now)
    serving = [member for member in serving if not member.drained] or serving
    due: list[float] = []
    steady = _steady(serving, policy, memory, healthy, losses, now, due)
    chosen = _choose(serving, policy, memory, healthy, now, due) if policy.strategy == FAILOVER else ""
    records = _records(service, placed, serving if chosen else steady, policy, chosen, ttl)
    return DnsState(records, healthy, losses, None, chosen, min(due, default=None))


def most_complete(serving: Sequence[MemberFacts], published: Collection[str]) -> list[MemberFacts]:
    """
    Leave out each member that has all the faults of another member, and more.

    So a fault that all members have changes nothing, and at least one member remains. A member whose faults are unknown
    keeps out only those that it has kept out so far.
    """

    def is_worse(member: MemberFacts, other: MemberFacts) -> bool:
        if other.faults is None:
            return member.cluster not in published
        own, others = ({fault.part for fault in each.faults or ()} for each in (member, other))
        return ENTRY in own if (ENTRY in own) != (ENTRY in others) else others < own

    return [member for member in serving if not (member.faults and any(is_worse(member, each) for each in serving))]


def _track_lost_members(
    memory: DnsState, placed: Sequence[MemberFacts], healthy: Mapping[str, float], now: float
) -> dict[str, tuple[float, ...]]:
    lost_times = {}
    for member in placed:
        name = member.cluster
        times = tuple(at for at in memory.losses.get(name, ()) if now - at < LOSS_WINDOW_SECONDS)
        if healthy and name in memory.healthy_since and name not in healthy:
            times = (*times, now)[-MAX_LOSSES:]
        if times:
            lost_times[name] = times
    return lost_times


def _steady(
    serving: Sequence[MemberFacts],
    policy: DnsPolicy,
    memory: DnsState,
    healthy: Mapping[str, float],
    losses: Mapping[str, tuple[float, ...]],
    now: float,
    due: list[float],
) -> list[MemberFacts]:
    """
    Exclude clusters that have just recovered, unless no other cluster serves.

    This dampens flapping: a record that changes every ten seconds is worse than one that omits a cluster for a while.
    """
    steady = []
    for member in serving:
        times = losses.get(member.cluster, ())
        wait = backoff_delay(len(times), FIRST_FAILBACK_SECONDS, policy.failback_seconds)
        back = healthy[member.cluster] + wait
        if member.cluster in memory.clusters or back <= now:
            steady.append(member)
        else:
            due.append(back)
    return steady or list(serving)


def _without_serving_members(
    service: FederatedService, placed: Sequence[MemberFacts], policy: DnsPolicy, memory: DnsState, ttl: int, now: float
) -> DnsState:
    """Keep the last addresses until there are new ones, because clients remember for long that a name is missing."""
    since = now if memory.unhealthy_since is None else memory.unhealthy_since
    until = math.inf if policy.stale_seconds is None else since + policy.stale_seconds
    if not memory.records or not placed or now >= until:
        return DnsState(losses=memory.losses, unhealthy_since=since if placed else None)
    last = [member for member in (_as_last_published(member, memory) for member in placed) if member is not None]
    if not last and now < since + RELEASED_ADDRESS_SECONDS:
        last = [MemberFacts(name, "", (), READY, *memory.published_for(name)) for name in sorted(memory.clusters)]
        until = min(until, since + RELEASED_ADDRESS_SECONDS)
    last = last or [member for member in placed if member.phase == READY and member.is_exposed]
    chosen = _fallback_members(last, policy, "")[0].cluster if last and policy.strategy == FAILOVER else ""
    records = _records(service, placed, last, policy, chosen, ttl) if last else ()
    kept = tuple(record._replace(stale=True) for record in records)
    return DnsState(kept, {}, memory.losses, since, chosen, until if kept and until < math.inf else None)


def _as_last_published(member: MemberFacts, memory: DnsState) -> MemberFacts | None:
    """Return a published member with its addresses, unless it reports that it has none any more."""
    if member.cluster not in memory.clusters:
        return None
    if member.is_exposed:
        return member
    if member.phase == READY and member.ready is not None:
        return None
    addresses, hostnames = memory.published_for(member.cluster)
    return replace(member, addresses=addresses, hostnames=hostnames)


def _choose(
    serving: Sequence[MemberFacts],
    policy: DnsPolicy,
    memory: DnsState,
    healthy: Mapping[str, float],
    now: float,
    due: list[float],
) -> str:
    """Return the first cluster in failover order. A recovered cluster must stay healthy for a while to take over."""
    names = [member.cluster for member in _fallback_members(serving, policy, "")]
    if memory.chosen not in names:
        return names[0]
    better = names[: names.index(memory.chosen)]
    back = {name: healthy[name] + policy.failback_seconds for name in better}
    due += [at for at in back.values() if at > now]
    return next((name for name in better if back[name] <= now), memory.chosen)


def _records(
    service: FederatedService,
    placed: Sequence[MemberFacts],
    serving: Sequence[MemberFacts],
    policy: DnsPolicy,
    chosen: str,
    ttl: int,
) -> tuple[RecordSet, ...]:
    last = _global_targets(serving, policy, chosen)
    standby = _fallback_members(serving, policy, chosen) if chosen else ()
    names = service.hosts or (service.global_name, *_hosts(policy, service.domain))
    per_name = [
        _records_for(name, last, policy, ttl, standby=standby, is_apex=name == service.domain) for name in names
    ]
    if service.hosts or not policy.has_local_names:
        return tuple(record for records in per_name for record in records)
    for region in sorted({member.region for member in placed if member.region}):
        near = _members_in_region(region, serving, policy)
        per_name.append(_records_for(service.region_name(region), near, policy, ttl, otherwise=service.global_name))
        zones = {zone for member in placed if member.region == region for zone in member.zones}
        for zone in sorted(zones):
            in_zone = [member for member in near if zone in member.zones] if policy.strategy == LOCALITY else []
            name = service.zone_name(zone, region)
            per_name.append(_records_for(name, in_zone, policy, ttl, otherwise=service.region_name(region)))
    return tuple(record for records in per_name for record in records)


def _global_targets(serving: Sequence[MemberFacts], policy: DnsPolicy, chosen: str) -> list[MemberFacts]:
    if policy.strategy == FAILOVER:
        return [member for member in serving if member.cluster == chosen]
    if policy.strategy == WEIGHTED:
        # Weight 0 drains a member, unless no other member serves.
        return [member for member in serving if policy.weights.get(member.cluster, 1)] or list(serving)
    return list(serving)


def _fallback_members(serving: Sequence[MemberFacts], policy: DnsPolicy, chosen: str) -> list[MemberFacts]:
    rank = {cluster: index for index, cluster in enumerate(policy.order)}
    others = [member for member in serving if member.cluster != chosen]
    return sorted(others, key=lambda member: (rank.get(member.cluster, len(rank)), member.cluster))


def _members_in_region(region: str, serving: Sequence[MemberFacts], policy: DnsPolicy) -> list[MemberFacts]:
    if policy.strategy == LOCALITY:
        return [member for member in serving if member.region == region]
    if policy.strategy == GEO:
        return [
            member
            for member in serving
            if member.cluster in policy.geo and region in policy.geo[member.cluster].regions
        ]
    return []


def _hosts(policy: DnsPolicy, domain: str) -> list[str]:
    """Return a policy's hosts as unique, fully qualified names. In `example.com`, `www` equals `www.example.com`."""
    names = (host.rstrip(".").lower() for host in policy.hosts)
    return list(dict.fromkeys(n if n == domain or n.endswith(f".{domain}") else f"{n}.{domain}" for n in names if n))


def _records_for(
    name: str,
    members: Sequence[MemberFacts],
    policy: DnsPolicy,
    ttl: int,
    *,
    otherwise: str = "",
    standby: Sequence[MemberFacts] = (),
    is_apex: bool = False,
) -> list[RecordSet]:
    name = name.lower()
    # The apex cannot be a CNAME, so it gets the resolved addresses of load balancers.
    hostnames = [] if is_apex else [(hostname, member) for member in members for hostname in member.hostnames]
    targets, waiting = _targets_by_type(members, policy), _targets_by_type(standby, policy)
    alone = len(hostnames) == 1 and not any(member.addresses for member in members)
    if targets and not alone:
        return [
            RecordSet(name, rtype, ttl, targets[rtype], standby=waiting.get(rtype, ()), check=policy.check)
            for rtype in sorted(targets)
        ]
    if hostnames:
        # A name can have only one CNAME. Use the first hostname until the hostnames are resolved.
        hostname, member = hostnames[0]
        return [RecordSet(name, "CNAME", ttl, (Target(hostname.rstrip(".").lower(), member.cluster),))]
    return [RecordSet(name, "CNAME", ttl, (Target(otherwise.lower()),))] if otherwise else []


def _targets_by_type(members: Sequence[MemberFacts], policy: DnsPolicy) -> dict[str, tuple[Target, ...]]:
    by_type: dict[str, list[Target]] = {}
    for member in members:
        for address in dict.fromkeys(member.all_addresses):
            rtype = "A" if ip_address(address).version == 4 else "AAAA"
            by_type.setdefault(rtype, []).append(_target(address, member, policy))
    return {rtype: tuple(targets) for rtype, targets in by_type.items()}


def _target(address: str, member: MemberFacts, policy: DnsPolicy) -> Target:
    weight = policy.weights.get(member.cluster, 1) or 1 if policy.strategy == WEIGHTED else None
    geo = policy.geo.get(member.cluster) if policy.strategy == GEO else None
    return Target(address, member.cluster, weight, geo.networks if geo else (), geo.places if geo else ())
