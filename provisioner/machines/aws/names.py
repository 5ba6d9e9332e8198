"""The API's DNS record in Route53. It points to the load balancer, so it never changes."""

from collections.abc import Mapping
from typing import Any

from provisioner.machines.aws.session import Session
from provisioner.machines.cloud.driver import CloudError, ExistingResource

_TTL = 60  # TTL of the record


def observe_name(session: Session, name: str, existing: Mapping[str, ExistingResource]) -> dict[str, ExistingResource]:
    """Return the record if it points to this cluster's load balancer. Any other record is not managed by Hanse."""
    if "load-balancer" not in existing:
        return {}
    zone = _zone_of(session, name)
    if _record(session, zone, name) == _desired_record(name, existing):
        return {"name": ExistingResource(zone)}
    return {}


def make_name(session: Session, name: str, existing: Mapping[str, ExistingResource]) -> ExistingResource:
    zone = _zone_of(session, name)
    _change(session, zone, "CREATE", _desired_record(name, existing))
    return ExistingResource(zone)


def remove_name(session: Session, name: str, existing: Mapping[str, ExistingResource]) -> None:
    _change(session, existing["name"].id, "DELETE", _desired_record(name, existing))


def _desired_record(name: str, existing: Mapping[str, ExistingResource]) -> dict[str, Any]:
    target = {"Value": existing["load-balancer"].address}
    return {"Name": f"{name}.", "Type": "CNAME", "TTL": _TTL, "ResourceRecords": [target]}


def _change(session: Session, zone: str, action: str, record: Mapping[str, Any]) -> None:
    changes = [{"Action": action, "ResourceRecordSet": record}]
    session.route53.change_resource_record_sets(HostedZoneId=zone, ChangeBatch={"Changes": changes})


def _record(session: Session, zone: str, name: str) -> Mapping[str, Any] | None:
    found = session.route53.list_resource_record_sets(
        HostedZoneId=zone, StartRecordName=f"{name}.", StartRecordType="CNAME", MaxItems="1"
    )["ResourceRecordSets"]
    return found[0] if found and found[0]["Name"] == f"{name}." else None


def _zone_of(session: Session, name: str) -> str:
    """Return the most specific hosted zone that contains the name. Raises CloudError if there is none."""
    labels = name.split(".")
    for begin in range(1, len(labels)):
        zone = f"{'.'.join(labels[begin:])}."
        for one in session.route53.list_hosted_zones_by_name(DNSName=zone, MaxItems="1")["HostedZones"]:
            if one["Name"] == zone:
                return str(one["Id"])
    raise CloudError(
        f"{name} is not in any hosted zone of this account",
        why="Route53 hosts none of its parent domains",
        next_step="Create the hosted zone, or specify another name with --dns-name.",
    )
