"""Planned DNS records. Names are lower-case strings without a trailing dot. Pure."""

import contextlib
from collections.abc import Iterable
from ipaddress import ip_address
from typing import Any, NamedTuple

from cluster.machinery.objects import Object

CHALLENGE_PREFIX = "_acme-challenge."


class Target(NamedTuple):
    """One value of a record, and the cluster it belongs to."""

    value: str
    cluster: str = ""
    weight: int | None = None
    """The weight of its cluster, however many values that has. None returns all values."""
    networks: tuple[str, ...] = ()
    """CIDRs of the clients that prefer this value."""
    places: tuple[str, ...] = ()
    """Locations of those clients, such as `country/DE` or `continent/EU`, for providers with geolocation."""


class HealthCheck(NamedTuple):
    """A health check for providers that can probe clusters themselves."""

    protocol: str
    """HTTP, HTTPS or TCP."""
    port: int
    path: str = ""
    interval: int = 30
    """Seconds: 10 or 30."""
    failures: int = 3


class RecordSet(NamedTuple):
    name: str
    type: str
    """One of `managed_types(name)`."""
    ttl: int
    """Seconds."""
    targets: tuple[Target, ...]
    stale: bool = False
    """Every cluster appears unhealthy, so these are the last known targets."""
    standby: tuple[Target, ...] = ()
    """The failover candidates, best first. Used only by providers that fail over by themselves."""
    check: HealthCheck | None = None


Group = dict[str, RecordSet]
"""The records of one name, by type."""


def checked_host(name: str) -> str:
    """Return the Host header for health checks of a name, which may be a wildcard."""
    return name.replace("*", "health-check", 1)


def managed_types(name: str) -> tuple[str, ...]:
    """Return the record types that the federation reads and writes at a name. It leaves all others alone."""
    return ("A", "AAAA", "CNAME", *(("TXT",) if name.startswith(CHALLENGE_PREFIX) else ()))


def zone_text(rtype: str, value: str) -> str:
    """Return a value as in a zone file. The federation's TXT values need no escapes."""
    if rtype == "TXT":
        return " ".join(f'"{value[start : start + 255]}"' for start in range(0, len(value), 255))
    return f"{value}." if rtype in ("CNAME", "NS") else value


def canonical_value(rtype: str, text: str) -> str:
    """Undo `zone_text`, and the changes that providers make to case, quotes and the spelling of addresses."""
    if rtype == "TXT":
        return text.strip('"').replace('" "', "")
    if rtype == "AAAA":
        with contextlib.suppress(ValueError):  # an alias record of another owner
            return str(ip_address(text))
    return text.rstrip(".").lower()


def values_only(group: Group, min_ttl: int = 0) -> Group:
    """Return a group as plain DNS can represent it: without clusters, weights, locations and checks."""
    return {
        rtype: RecordSet(
            record.name,
            rtype,
            max(record.ttl, min_ttl),
            tuple(dict.fromkeys(Target(canonical_value(rtype, target.value)) for target in record.targets)),
        )
        for rtype, record in group.items()
    }


def by_name(records: Iterable[RecordSet]) -> dict[str, Group]:
    groups: dict[str, Group] = {}
    for record in records:
        groups.setdefault(record.name, {})[record.type] = record
    return groups


def flattened(records: Iterable[RecordSet]) -> tuple[RecordSet, ...]:
    """Replace each CNAME that points to an earlier one of these names with that name's records."""
    groups: dict[str, Group] = {}
    for name, group in by_name(records).items():
        target = groups.get(group["CNAME"].targets[0].value, group) if "CNAME" in group else group
        groups[name] = {rtype: record._replace(name=name) for rtype, record in target.items()}
    return tuple(record for group in groups.values() for record in group.values())


def from_spec(spec: Object) -> tuple[RecordSet, ...]:
    """Parse the records in a DNSRecordSet's spec."""
    return tuple(
        RecordSet(
            record["name"].rstrip(".").lower(),
            record["type"],
            record["ttl"],
            tuple(_target(target) for target in record.get("targets") or ()),
            bool(record.get("stale")),
            tuple(_target(target) for target in record.get("standby") or ()),
            HealthCheck(**record["check"]) if record.get("check") else None,
        )
        for record in spec.get("records") or ()
    )


def longest_ttl(record_sets: Iterable[Object]) -> int:
    """Return the seconds for which resolvers can still use an address that these DNSRecordSets no longer have."""
    return max((record["ttl"] for each in record_sets for record in each["spec"].get("records") or ()), default=0)


def _target(raw: Object) -> Target:
    networks, places = (tuple(raw.get(key) or ()) for key in ("networks", "places"))
    return Target(raw["value"], raw.get("cluster") or "", raw.get("weight"), networks, places)


def to_spec(records: Iterable[RecordSet]) -> Object:
    """Build a DNSRecordSet's spec, omitting empty fields."""
    return {"records": [_record_object(record) for record in records]}


def _record_object(record: RecordSet) -> Object:
    written: dict[str, Any] = {"name": record.name, "type": record.type, "ttl": record.ttl}
    written["targets"] = [_target_object(target) for target in record.targets]
    if record.stale:
        written["stale"] = True
    if record.standby:
        written["standby"] = [_target_object(target) for target in record.standby]
    if record.check is not None:
        written["check"] = record.check._asdict()
    return written


def _target_object(target: Target) -> Object:
    raw: dict[str, Any] = {"value": target.value}
    if target.cluster:
        raw["cluster"] = target.cluster
    if target.weight is not None:
        raw["weight"] = target.weight
    if target.networks:
        raw["networks"] = list(target.networks)
    if target.places:
        raw["places"] = list(target.places)
    return raw
