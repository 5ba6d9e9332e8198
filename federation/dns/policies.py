"""Selects and parses the DNSPolicy for a Service. Pure."""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field

from cluster.machinery.objects import Object
from federation.dns.addresses import AUTO
from federation.dns.probes.targets import Probe
from federation.dns.recordsets import HealthCheck

LOCALITY, ROUND_ROBIN, WEIGHTED, FAILOVER, GEO = "Locality", "RoundRobin", "Weighted", "Failover", "Geo"


@dataclass(frozen=True, slots=True)
class Geo:
    networks: tuple[str, ...] = ()
    regions: tuple[str, ...] = ()
    places: tuple[str, ...] = ()
    """`country/DE`, `continent/EU`."""


@dataclass(frozen=True, slots=True)
class DnsPolicy:
    strategy: str = LOCALITY
    hosts: tuple[str, ...] = ()
    has_local_names: bool = True
    """Whether a Service has a name for each region and zone."""
    ttl: int | None = None
    """Seconds. None uses the publisher's default."""
    weights: Mapping[str, int] = field(default_factory=dict)
    order: tuple[str, ...] = ()
    failback_seconds: int = 60
    geo: Mapping[str, Geo] = field(default_factory=dict)
    stale_seconds: int | None = None
    """None keeps the last addresses until there are new ones."""
    addresses: str = AUTO
    """The address source; see federation.dns.addresses."""
    probe: Probe | None = None
    """The health check as the federation's hosts run it."""
    check: HealthCheck | None = None
    """The health check as Route 53 runs it."""


DEFAULT = DnsPolicy()


def read_policy(spec: Object) -> DnsPolicy:
    """Parse the schema-validated spec of a DNSPolicy or ClusterDNSPolicy."""
    return DnsPolicy(
        strategy=spec.get("strategy") or LOCALITY,
        hosts=tuple(spec.get("hosts") or ()),
        has_local_names=spec.get("localNames", True),
        ttl=spec.get("ttl"),
        weights={entry["cluster"]: entry["weight"] for entry in spec.get("weights") or () if "weight" in entry},
        order=tuple(spec.get("order") or ()),
        failback_seconds=spec.get("failbackSeconds", 60),
        geo={
            entry["cluster"]: Geo(
                tuple(entry.get("networks") or ()), tuple(entry.get("regions") or ()), _geo_locations(entry)
            )
            for entry in spec.get("geo") or ()
        },
        stale_seconds=spec.get("staleSeconds"),
        addresses=spec.get("addresses") or AUTO,
        probe=_probe(spec["healthCheck"]) if "healthCheck" in spec else None,
        check=_health_check(spec.get("healthCheck")),
    )


def _geo_locations(geo: Object) -> tuple[str, ...]:
    return (
        *(f"country/{country}" for country in geo.get("countries") or ()),
        *(f"continent/{continent}" for continent in geo.get("continents") or ()),
    )


def _probe(spec: Object) -> Probe:
    protocol = spec.get("protocol") or "TCP"
    fields = {"port": "port", "interval": "intervalSeconds", "timeout": "timeoutSeconds", "failures": "failures"}
    given = {name: spec[key] for name, key in fields.items() if key in spec}
    return Probe(protocol, path="" if protocol == "TCP" else spec.get("path") or "/")._replace(**given)


def _health_check(spec: Object | None) -> HealthCheck | None:
    if not spec or "port" not in spec:
        return None
    probe, interval = _probe(spec), 10 if spec.get("intervalSeconds", 30) < 30 else 30
    return HealthCheck(probe.protocol, probe.port, probe.path, interval, probe.failures)


def policy_for(service: Object, namespaced: Iterable[Object], cluster_wide: Iterable[Object]) -> DnsPolicy:
    """Return the first policy by name that selects the Service: namespaced, else cluster-wide, else the default."""
    metadata = service["metadata"]
    local = [obj for obj in namespaced if obj["metadata"].get("namespace") == metadata["namespace"]]
    for candidates in (local, list(cluster_wide)):
        for candidate in sorted(candidates, key=lambda policy: str(policy["metadata"]["name"])):
            if selects(candidate["spec"], metadata["name"], metadata.get("labels") or {}):
                return read_policy(candidate["spec"])
    return DEFAULT


def selects(spec: Object, name: str, labels: Mapping[str, str]) -> bool:
    """Return whether a policy selects the Service by name or labels. A policy with neither selects all."""
    names, selector = spec.get("serviceNames") or (), spec.get("services") or {}
    if names:
        return name in names
    if any(labels.get(key) != value for key, value in (selector.get("matchLabels") or {}).items()):
        return False
    return all(_matches(expression, labels) for expression in selector.get("matchExpressions") or ())


def _matches(expression: Object, labels: Mapping[str, str]) -> bool:
    value, values = labels.get(expression["key"]), expression.get("values") or ()
    match expression["operator"]:
        case "In":
            return value in values
        case "NotIn":
            return value not in values
        case "Exists":
            return value is not None
        case _:
            return value is None
