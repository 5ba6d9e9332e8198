"""Planned DNS records. Names are lower-case strings without a trailing dot. Pure."""

from collections.abc import Iterable
from typing import Any, NamedTuple

from cluster.machinery.objects import Object


class Target(NamedTuple):
    """One value of a record, and the cluster it belongs to."""

    value: str
    cluster: str = ""
    weight: int | None = None
    """Relative probability that this value is returned. None returns all values."""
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
    """A, AAAA or CNAME."""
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


def by_name(records: Iterable[RecordSet]) -> dict[str, Group]:
    groups: dict[str, Group] = {}
    for record in records:
        groups.setdefault(record.name, {})[record.type] = record
    return groups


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
