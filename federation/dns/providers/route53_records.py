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

from federation.dns.recordsets import Group, HealthCheck, RecordSet, Target

Set = dict[str, Any]
"""A ResourceRecordSet of the API."""
CheckIds = Mapping[str, str]
"""Health check IDs by cluster, for one name."""

MANAGED = ("A", "AAAA", "CNAME")
MAX_WEIGHT = 255
ELSEWHERE = "elsewhere"
_MAX_IDENTIFIER = 128
_ESCAPE = re.compile(r"\\([0-7]{3})")


_UNCHECKABLE_NETWORKS = [
    ipaddress.ip_network(one)
    for one in (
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
    return sorted({one.value for record in requested for one in record.targets if not is_checkable(one.value)})


def expressible(group: Group) -> Group:
    """Reduce a group to what Route 53 can represent: no networks, and clusters only where each has its own set."""
    return {rtype: _expressible(record) for rtype, record in group.items()}


def _expressible(record: RecordSet) -> RecordSet:
    plain = record._replace(stale=False)
    if not any(is_checkable(one.value) for one in (*record.targets, *record.standby)):
        plain = plain._replace(check=None)
    match _kind(record):
        case "weighted":
            targets = [
                one._replace(weight=min(one.weight or 0, MAX_WEIGHT), networks=(), places=()) for one in record.targets
            ]
            return plain._replace(targets=tuple(targets), standby=())
        case "failover":
            second = record.standby[0].cluster
            standby = [Target(one.value, one.cluster) for one in record.standby if one.cluster == second]
            first = record.targets[0].cluster
            targets = [Target(one.value, one.cluster) for one in record.targets if one.cluster == first]
            return plain._replace(targets=tuple(targets), standby=tuple(standby))
        case "geo":
            targets = [Target(one.value, places=tuple(sorted(one.places))) for one in record.targets]
            return plain._replace(targets=tuple(targets), standby=(), check=None)
        case _:
            values = dict.fromkeys(one.value for one in record.targets)
            return plain._replace(targets=tuple(map(Target, values)), standby=(), check=None)


def _kind(record: RecordSet) -> str:
    if record.type == "CNAME":
        return "simple"
    if record.standby and record.check is not None and any(is_checkable(one.value) for one in record.targets):
        return "failover"
    if any(one.weight is not None for one in record.targets):
        return "weighted"
    return "geo" if any(one.places for one in record.targets) else "simple"


def clusters_to_check(group: Group) -> dict[str, tuple[str, HealthCheck]]:
    """Return the address and health check for each cluster of an expressible group. One check covers a cluster."""
    found: dict[str, tuple[str, HealthCheck]] = {}
    for record in group.values():
        for target in (*record.targets, *record.standby) if record.check is not None else ():
            if record.check is not None and is_checkable(target.value):
                found.setdefault(target.cluster, (target.value, record.check))
    return found


def sets_of(group: Group, checks: CheckIds) -> list[Set]:
    """Convert an expressible group to record sets."""
    return [one for rtype in sorted(group) for one in _sets(group[rtype], checks)]


def _sets(record: RecordSet, checks: CheckIds) -> list[Set]:
    match _kind(record):
        case "weighted":
            found = []
            for cluster, targets in _targets_by_cluster(record.targets).items():
                more: Set = {"SetIdentifier": cluster, "Weight": targets[0].weight}
                found.append(_set(record, targets, more, checks.get(cluster) if record.check else None))
            return found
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
    anywhere = [one for one in record.targets if not one.places] or list(record.targets)
    found = [_set(record, anywhere, {"SetIdentifier": ELSEWHERE, "GeoLocation": {"CountryCode": "*"}}, None)]
    for place, targets in sorted(by_network.items()):
        kind, _, code = place.partition("/")
        location = {"ContinentCode": code} if kind == "continent" else {"CountryCode": code}
        found.append(_set(record, targets, {"SetIdentifier": place, "GeoLocation": location}, None))
    return found


def _set(record: RecordSet, targets: Sequence[Target], more: Set, check: str | None) -> Set:
    dot = "." if record.type == "CNAME" else ""
    values = [{"Value": f"{one.value}{dot}"} for one in targets]
    found = {"Name": f"{record.name}.", "Type": record.type, "TTL": record.ttl, "ResourceRecords": values, **more}
    if "SetIdentifier" in found:
        found["SetIdentifier"] = found["SetIdentifier"][:_MAX_IDENTIFIER]
    return {**found, "HealthCheckId": check} if check else found


def _targets_by_cluster(targets: Iterable[Target]) -> dict[str, list[Target]]:
    found: dict[str, list[Target]] = {}
    for target in targets:
        found.setdefault(target.cluster, []).append(target)
    return found


def group_of(sets: Iterable[Set], checks: Mapping[str, HealthCheck]) -> Group:
    """
    Convert one name's record sets to an expressible group. `checks` has the health checks by ID.

    A set in a form that the federation does not write, such as an alias, is represented by a descriptive value.
    """
    by_type: dict[str, list[Set]] = {}
    for one in sets:
        if one["Type"] in MANAGED:
            by_type.setdefault(one["Type"], []).append(one)
    return {rtype: _record(rtype, found, checks) for rtype, found in by_type.items()}


def _record(rtype: str, sets: Sequence[Set], checks: Mapping[str, HealthCheck]) -> RecordSet:
    name, ttl = name_of(sets[0]), int(sets[0].get("TTL", 0))
    targets: list[Target] = []
    standby: list[Target] = []
    places: dict[str, list[str]] = {}
    found = [checks.get(one["HealthCheckId"]) for one in sets if one.get("HealthCheckId")]
    check = found[0] if found and None not in found else None  # a deleted check must be recreated
    for one in sets:
        values = [each["Value"].rstrip(".") for each in one.get("ResourceRecords") or ()]
        if "AliasTarget" in one:
            values = [f"alias of {one['AliasTarget'].get('DNSName', '')}"]
        identifier = one.get("SetIdentifier", "")
        if "GeoLocation" in one:
            location = one["GeoLocation"]
            for value in values:
                known = places.setdefault(value, [])
                if "ContinentCode" in location:
                    known.append(f"continent/{location['ContinentCode']}")
                elif location.get("CountryCode") != "*":
                    known.append(f"country/{location['CountryCode']}")
        elif one.get("Failover") == "SECONDARY":
            standby += [Target(value, identifier) for value in values]
        else:
            targets += [Target(value, identifier, one.get("Weight")) for value in values]
    targets += [Target(value, places=tuple(sorted(found))) for value, found in places.items()]
    return RecordSet(name, rtype, ttl, tuple(targets), standby=tuple(standby), check=check)


def name_of(record_set: Set) -> str:
    """Return the name without the trailing dot, decoding Route 53's octal escapes."""
    text = str(record_set["Name"]).rstrip(".")
    return _ESCAPE.sub(lambda match: chr(int(match[1], 8)), text).lower()


def texts(record_set: Set) -> list[str]:
    """Return the values of a TXT set."""
    return [each["Value"].strip('"') for each in record_set.get("ResourceRecords") or ()]
