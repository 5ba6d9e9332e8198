"""
Converts between planned records and Route 53 record sets. Pure.

- Weighted: one set per cluster with its weight, and a health check if the policy has one.
- Failover: PRIMARY is the chosen cluster and SECONDARY the next. Route 53 fails over by its health check. Without a
  check a simple set is used, because the API requires one for PRIMARY and the federation fails over anyway.
- Geo: one set per location, plus a default set.
- Otherwise: one set with all values.

Route 53 health checkers run on the internet and do not accept private addresses.
Source: the Route 53 API, ChangeResourceRecordSets and HealthCheckConfig.
"""

import ipaddress
import re
from collections.abc import Iterable, Mapping, Sequence
from typing import Any

from federation.dns.recordsets import Group, HealthCheck, RecordSet, Target, canonical_value, managed_types, zone_text

Set = dict[str, Any]
"""A ResourceRecordSet of the API."""
CheckIds = Mapping[str, str]
"""Health check IDs by cluster, for one name."""

MAX_WEIGHT = 255
ELSEWHERE = "elsewhere"
_MAX_IDENTIFIER = 128
_ESCAPE = re.compile(r"\\([0-7]{3})")


_UNCHECKABLE_NETWORKS = [
    ipaddress.ip_network(cidr)
    for cidr in (
        "0.0.0.0/8",
        "10.0.0.0/8",
        "100.64.0.0/10",
        "127.0.0.0/8",
        "169.254.0.0/16",
        "172.16.0.0/12",
        "192.168.0.0/16",
        "224.0.0.0/3",
        "::/127",
        "fc00::/7",
        "fe80::/10",
        "ff00::/8",
    )
]
"""Ranges that checkers cannot reach: private, shared, local and multicast. Source: RFC 5735, 6598 and 5156."""


def is_checkable(value: str) -> bool:
    try:
        address = ipaddress.ip_address(value)
    except ValueError:
        return False
    return not any(address.version == network.version and address in network for network in _UNCHECKABLE_NETWORKS)


def uncheckable_addresses(group: Group) -> list[str]:
    """Return the addresses that a policy wants health-checked but Route 53 cannot check."""
    requested = [record for record in group.values() if record.check is not None and record.type != "CNAME"]
    return sorted({target.value for record in requested for target in record.targets if not is_checkable(target.value)})


def expressible(group: Group) -> Group:
    """Reduce a group to what Route 53 can represent: no networks, and clusters only where each has its own set."""
    return {rtype: _expressible(record) for rtype, record in group.items()}


def _expressible(record: RecordSet) -> RecordSet:
    plain = record._replace(stale=False)
    if not any(is_checkable(target.value) for target in (*record.targets, *record.standby)):
        plain = plain._replace(check=None)
    match _kind(record):
        case "weighted":
            targets = [
                target._replace(weight=min(target.weight or 0, MAX_WEIGHT), networks=(), places=())
                for target in record.targets
            ]
            return plain._replace(targets=tuple(targets), standby=())
        case "failover":
            second = record.standby[0].cluster
            standby = [Target(target.value, target.cluster) for target in record.standby if target.cluster == second]
            first = record.targets[0].cluster
            targets = [Target(target.value, target.cluster) for target in record.targets if target.cluster == first]
            return plain._replace(targets=tuple(targets), standby=tuple(standby))
        case "geo":
            targets = [Target(target.value, places=tuple(sorted(target.places))) for target in record.targets]
            return plain._replace(targets=tuple(targets), standby=(), check=None)
        case _:
            values = dict.fromkeys(target.value for target in record.targets)
            return plain._replace(targets=tuple(map(Target, values)), standby=(), check=None)


def _kind(record: RecordSet) -> str:
    if record.type == "CNAME":
        return "simple"
    if record.standby and record.check is not None and any(is_checkable(target.value) for target in record.targets):
        return "failover"
    if any(target.weight is not None for target in record.targets):
        return "weighted"
    return "geo" if any(target.places for target in record.targets) else "simple"


def clusters_to_check(group: Group) -> dict[str, tuple[str, HealthCheck]]:
    """Return the address and health check for each cluster of an expressible group. One check covers a cluster."""
    by_cluster: dict[str, tuple[str, HealthCheck]] = {}
    for record in group.values():
        for target in (*record.targets, *record.standby) if record.check is not None else ():
            if record.check is not None and is_checkable(target.value):
                by_cluster.setdefault(target.cluster, (target.value, record.check))
    return by_cluster


def sets_of(group: Group, checks: CheckIds) -> list[Set]:
    """Convert an expressible group to record sets."""
    return [record_set for rtype in sorted(group) for record_set in _sets(group[rtype], checks)]


def _sets(record: RecordSet, checks: CheckIds) -> list[Set]:
    match _kind(record):
        case "weighted":
            record_sets = []
            for cluster, targets in _targets_by_cluster(record.targets).items():
                more: Set = {"SetIdentifier": cluster, "Weight": targets[0].weight}
                record_sets.append(_set(record, targets, more, checks.get(cluster) if record.check else None))
            return record_sets
        case "failover":
            sides = (("PRIMARY", record.targets), ("SECONDARY", record.standby))
            return [
                _set(
                    record,
                    targets,
                    {"SetIdentifier": targets[0].cluster, "Failover": side},
                    checks.get(targets[0].cluster) if record.check else None,
                )
                for side, targets in sides
            ]
        case "geo":
            return _geo_sets(record)
        case _:
            return [_set(record, record.targets, {}, None)]


def _geo_sets(record: RecordSet) -> list[Set]:
    by_network: dict[str, list[Target]] = {}
    for target in record.targets:
        for place in target.places:
            by_network.setdefault(place, []).append(target)
    anywhere = [candidate for candidate in record.targets if not candidate.places] or list(record.targets)
    record_sets = [_set(record, anywhere, {"SetIdentifier": ELSEWHERE, "GeoLocation": {"CountryCode": "*"}}, None)]
    for place, targets in sorted(by_network.items()):
        kind, _, code = place.partition("/")
        location = {"ContinentCode": code} if kind == "continent" else {"CountryCode": code}
        record_sets.append(_set(record, targets, {"SetIdentifier": place, "GeoLocation": location}, None))
    return record_sets


def _set(record: RecordSet, targets: Sequence[Target], more: Set, check: str | None) -> Set:
    values = [{"Value": zone_text(record.type, target.value)} for target in targets]
    record_set = {"Name": f"{record.name}.", "Type": record.type, "TTL": record.ttl, "ResourceRecords": values, **more}
    if "SetIdentifier" in record_set:
        record_set["SetIdentifier"] = record_set["SetIdentifier"][:_MAX_IDENTIFIER]
    return {**record_set, "HealthCheckId": check} if check else record_set


def _targets_by_cluster(targets: Iterable[Target]) -> dict[str, list[Target]]:
    by_cluster: dict[str, list[Target]] = {}
    for target in targets:
        by_cluster.setdefault(target.cluster, []).append(target)
    return by_cluster


def group_of(sets: Iterable[Set], checks: Mapping[str, HealthCheck]) -> Group:
    """
    Convert one name's record sets to an expressible group. `checks` has the health checks by ID.

    A set in a form that the federation does not write, such as an alias, is represented by a descriptive value.
    """
    by_type: dict[str, list[Set]] = {}
    for record_set in sets:
        if record_set["Type"] in managed_types(name_of(record_set)):
            by_type.setdefault(record_set["Type"], []).append(record_set)
    return {rtype: _record(rtype, record_sets, checks) for rtype, record_sets in by_type.items()}


def _record(rtype: str, sets: Sequence[Set], checks: Mapping[str, HealthCheck]) -> RecordSet:
    name, ttl = name_of(sets[0]), int(sets[0].get("TTL", 0))
    targets: list[Target] = []
    standby: list[Target] = []
    places: dict[str, list[str]] = {}
    health_checks = [checks.get(entry["HealthCheckId"]) for entry in sets if entry.get("HealthCheckId")]
    check = (
        health_checks[0] if health_checks and None not in health_checks else None
    )  # a deleted check must be recreated
    for record_set in sets:
        values = [canonical_value(rtype, record["Value"]) for record in record_set.get("ResourceRecords") or ()]
        if "AliasTarget" in record_set:
            values = [f"alias of {record_set['AliasTarget'].get('DNSName', '')}"]
        identifier = record_set.get("SetIdentifier", "")
        if "GeoLocation" in record_set:
            location = record_set["GeoLocation"]
            for value in values:
                known = places.setdefault(value, [])
                if "ContinentCode" in location:
                    known.append(f"continent/{location['ContinentCode']}")
                elif location.get("CountryCode") != "*":
                    known.append(f"country/{location['CountryCode']}")
        elif record_set.get("Failover") == "SECONDARY":
            standby += [Target(value, identifier) for value in values]
        else:
            targets += [Target(value, identifier, record_set.get("Weight")) for value in values]
    targets += [Target(value, places=tuple(sorted(locations))) for value, locations in places.items()]
    return RecordSet(name, rtype, ttl, tuple(targets), standby=tuple(standby), check=check)


def name_of(record_set: Set) -> str:
    """Return the name without the trailing dot, decoding Route 53's octal escapes."""
    text = str(record_set["Name"]).rstrip(".")
    return _ESCAPE.sub(lambda match: chr(int(match[1], 8)), text).lower()


def texts(record_set: Set) -> list[str]:
    """Return the values of a record set."""
    return [canonical_value(record_set["Type"], record["Value"]) for record in record_set.get("ResourceRecords") or ()]
