"""Security group rules in a form that can be compared. Pure."""

from collections.abc import Iterable, Mapping
from typing import Any

ALL_PROTOCOLS = "-1"


def wanted_rules(rules: Iterable[Mapping[str, Any]]) -> set[str]:
    """Return one text such as `tcp 22 22 192.0.2.0/24` or `udp 0 65535 group/workers` for each rule and source."""
    return {
        _text(rule["protocol"], rule.get("ports", (0, 0)), source)
        for rule in rules
        for source in (*rule.get("from_networks", ()), *(f"group/{name}" for name in rule.get("from_groups", ())))
    }


def reported_rules(permissions: Iterable[Mapping[str, Any]], names: Mapping[str, str]) -> frozenset[str]:
    """Return the same texts for a group's `IpPermissions`. `names` maps group IDs to resource names."""
    return frozenset(
        _text(rule["IpProtocol"], (rule.get("FromPort", 0), rule.get("ToPort", 0)), source)
        for rule in permissions
        for source in (
            *(ip_range["CidrIp"] for ip_range in rule.get("IpRanges", ())),
            *(names.get(pair["GroupId"], pair["GroupId"]) for pair in rule.get("UserIdGroupPairs", ())),
        )
    )


def permission_of(text: str, ids: Mapping[str, str]) -> dict[str, Any]:
    """Return the `IpPermission` for one text. `ids` maps resource names to group IDs."""
    protocol, first, last, source = text.split()
    ports = {} if protocol == ALL_PROTOCOLS else {"FromPort": int(first), "ToPort": int(last)}
    is_group = source.startswith("group/")
    origin = {"UserIdGroupPairs": [{"GroupId": ids[source]}]} if is_group else {"IpRanges": [{"CidrIp": source}]}
    return {"IpProtocol": protocol, **ports, **origin}


def _text(protocol: str, ports: tuple[int, int], source: str) -> str:
    return f"{protocol} 0 0 {source}" if protocol == ALL_PROTOCOLS else f"{protocol} {ports[0]} {ports[1]} {source}"
