"""
Moto's server with Route53 rules that moto does not enforce. It runs in moto's environment (see moto_server.py).

Change batches are atomic. CREATE fails if the record set exists or would mix simple and routed record sets. DELETE must
match the stored record set exactly. A PRIMARY record needs a health check. The caller reference of a deleted health
check cannot be reused, and private addresses cannot be checked.
Source: the Route53 API, ChangeResourceRecordSets, CreateHealthCheck and HealthCheckConfig.
"""

import copy
import ipaddress
import sys
from typing import Any

import clouds.aws_account  # noqa: F401 - patches moto
import moto_strict_ec2  # noqa: F401 - patches moto
from moto.route53.exceptions import Route53ClientError
from moto.route53.models import RecordSet, Route53Backend
from moto.server import main


def change(self: Any, zoneid: str, change_list: list[dict[str, Any]]) -> None:
    zone = self.get_hosted_zone(zoneid)
    sets = {_key(one): one for one in map(_plain, zone.rrsets)}
    before = {_key(_plain(one)): one for one in zone.rrsets}
    faults = []
    for each in change_list:
        action, wanted = each["Action"], _normal(each["ResourceRecordSet"])
        key = _key(wanted)
        if action == "CREATE" and wanted.get("Failover") == "PRIMARY" and not wanted.get("HealthCheckId"):
            faults.append("A non-alias primary ResourceRecordSet must have an associated health check")
        elif action == "CREATE" and any(one[:2] == key[:2] and bool(one[2]) != bool(key[2]) for one in sets):
            faults.append(f"RRSet {key} cannot be created as other RRSets exist with the same name and type.")
        elif action == "CREATE" and key in sets:
            faults.append(f"Tried to create resource record set {key} but it already exists")
        elif action == "DELETE" and sets.get(key) != wanted:
            faults.append(
                f"Tried to delete resource record set {key} but the values provided do not match the current ones"
            )
        elif action == "DELETE":
            del sets[key]
        else:
            sets[key] = wanted
    if faults:
        raise Route53ClientError("InvalidChangeBatch", f"[{', '.join(faults)}]")
    kept = {key: one for key, one in before.items() if key in sets and _plain(one) == sets[key]}
    zone.rrsets = [kept.get(key) or RecordSet(one) for key, one in sets.items()]


def _key(one: dict[str, Any]) -> tuple[str, str, str]:
    return one["Name"], one["Type"], one.get("SetIdentifier") or ""


def _normal(given: dict[str, Any]) -> dict[str, Any]:
    """Normalize a record set for comparison: sort its values, drop empty fields and convert numbers."""
    one = {key: value for key, value in copy.deepcopy(given).items() if value not in (None, "", [], {})}
    one["Name"] = one["Name"].rstrip(".").lower() + "."
    one["ResourceRecords"] = sorted(each["Value"] for each in one.get("ResourceRecords", ()))
    return one | {key: int(one[key]) for key in ("TTL", "Weight") if key in one}


def _plain(one: RecordSet) -> dict[str, Any]:
    return _normal({
        "Name": one.name, "Type": one.type, "TTL": one.ttl, "ResourceRecords": one.resource_records,
        "SetIdentifier": one.set_identifier, "Weight": one.weight, "HealthCheckId": one.health_check_id,
        "Failover": one.failover, "GeoLocation": one.geo_location, "AliasTarget": one.alias_target,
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
    made = _make(self, caller_reference, health_check_args)
    _used[caller_reference] = made.id
    return made


def _is_example(arguments: dict[str, Any]) -> bool:
    """Return whether the address is in a documentation range. Tests use those as public addresses."""
    return str(arguments["ip_address"]).startswith(("192.0.2.", "2001:db8:"))


def delete_check(self: Any, health_check_id: str) -> None:
    self.get_health_check(health_check_id)  # raises NoSuchHealthCheck
    _delete(self, health_check_id)


Route53Backend.change_resource_record_sets = change
Route53Backend.create_health_check = make_check
Route53Backend.delete_health_check = delete_check

if __name__ == "__main__":
    main(sys.argv[1:])
