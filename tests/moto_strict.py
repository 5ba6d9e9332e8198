"""
Route53 rules that moto does not enforce. Runs in moto's environment, and patches it on import.

Change batches are atomic. CREATE fails if the record set exists or would mix simple and routed record sets. DELETE must
match the stored record set exactly. A PRIMARY record needs a health check. The caller reference of a deleted health
check cannot be reused, and private addresses cannot be checked.
Source: the Route53 API, ChangeResourceRecordSets, CreateHealthCheck and HealthCheckConfig.
"""

import copy
import ipaddress
from typing import Any

import clouds.aws_account  # noqa: F401 - patches moto
import moto_strict_ec2  # noqa: F401 - patches moto
from moto.route53.exceptions import Route53ClientError
from moto.route53.models import RecordSet, Route53Backend


def change(self: Any, zoneid: str, change_list: list[dict[str, Any]]) -> None:
    zone = self.get_hosted_zone(zoneid)
    sets = {_key(plain): plain for plain in map(_plain, zone.rrsets)}
    before = {_key(_plain(rrset)): rrset for rrset in zone.rrsets}
    faults = []
    for entry in change_list:
        action, record_set = entry["Action"], _normal(entry["ResourceRecordSet"])
        key = _key(record_set)
        if action == "CREATE" and record_set.get("Failover") == "PRIMARY" and not record_set.get("HealthCheckId"):
            faults.append("A non-alias primary ResourceRecordSet must have an associated health check")
        elif action == "CREATE" and any(
            other_key[:2] == key[:2] and bool(other_key[2]) != bool(key[2]) for other_key in sets
        ):
            faults.append(f"RRSet {key} cannot be created as other RRSets exist with the same name and type.")
        elif action == "CREATE" and key in sets:
            faults.append(f"Tried to create resource record set {key} but it already exists")
        elif action == "DELETE" and sets.get(key) != record_set:
            faults.append(
                f"Tried to delete resource record set {key} but the values provided do not match the current ones"
            )
        elif action == "DELETE":
            del sets[key]
        else:
            sets[key] = record_set
    if faults:
        raise Route53ClientError("InvalidChangeBatch", f"[{', '.join(faults)}]")
    kept = {key: existing for key, existing in before.items() if key in sets and _plain(existing) == sets[key]}
    zone.rrsets = [kept.get(key) or RecordSet(fields) for key, fields in sets.items()]


def _key(record_set: dict[str, Any]) -> tuple[str, str, str]:
    return record_set["Name"], record_set["Type"], record_set.get("SetIdentifier") or ""


def _normal(record_set: dict[str, Any]) -> dict[str, Any]:
    """Normalize a record set for comparison: sort its values, drop empty fields and convert numbers."""
    normalized = {key: value for key, value in copy.deepcopy(record_set).items() if value not in (None, "", [], {})}
    normalized["Name"] = normalized["Name"].rstrip(".").lower() + "."
    normalized["ResourceRecords"] = sorted(record["Value"] for record in normalized.get("ResourceRecords", ()))
    return normalized | {key: int(normalized[key]) for key in ("TTL", "Weight") if key in normalized}


def _plain(record_set: RecordSet) -> dict[str, Any]:
    return _normal({
        "Name": record_set.name, "Type": record_set.type, "TTL": record_set.ttl,
        "ResourceRecords": record_set.resource_records, "SetIdentifier": record_set.set_identifier,
        "Weight": record_set.weight, "HealthCheckId": record_set.health_check_id,
        "Failover": record_set.failover, "GeoLocation": record_set.geo_location, "AliasTarget": record_set.alias_target,
    })  # fmt: skip


_make, _delete = Route53Backend.create_health_check, Route53Backend.delete_health_check
_used: dict[str, str] = {}
"""Health check IDs by caller reference, including deleted checks."""


def make_check(self: Any, caller_reference: str, health_check_args: dict[str, Any]) -> Any:
    if ipaddress.ip_address(health_check_args["ip_address"]).is_private and not _is_example(health_check_args):
        raise Route53ClientError("InvalidInput", "Invalid parameter: IPAddress is in a private range")
    if known := _used.get(caller_reference):
        if known in self.health_checks:
            return self.health_checks[known]
        raise Route53ClientError("HealthCheckAlreadyExists", f"{caller_reference} was used by a deleted health check")
    check = _make(self, caller_reference, health_check_args)
    _used[caller_reference] = check.id
    return check


def _is_example(arguments: dict[str, Any]) -> bool:
    """Return whether the address is in a documentation range. Tests use those as public addresses."""
    return str(arguments["ip_address"]).startswith(("192.0.2.", "2001:db8:"))


def delete_check(self: Any, health_check_id: str) -> None:
    self.get_health_check(health_check_id)  # raises NoSuchHealthCheck
    _delete(self, health_check_id)


Route53Backend.change_resource_record_sets = change
Route53Backend.create_health_check = make_check
Route53Backend.delete_health_check = delete_check
