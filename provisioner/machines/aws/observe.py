"""Find the AWS resources that have a cluster's tag. Read-only."""

from collections.abc import Mapping, Sequence
from typing import Any

from provisioner.machines.aws.group_rules import reported_rules
from provisioner.machines.aws.nat import observe_nat
from provisioner.machines.aws.session import Session, code_of, every, translate_errors
from provisioner.machines.cloud.driver import TERMINATING_STATES, ExistingResource

CLUSTER_TAG, THING_TAG = "hanse/cluster-id", "hanse/thing"
API_PORT = 6443
_TAGGED = {
    "describe_vpcs": ("Vpcs", "VpcId"),
    "describe_internet_gateways": ("InternetGateways", "InternetGatewayId"),
    "describe_subnets": ("Subnets", "SubnetId"),
    "describe_security_groups": ("SecurityGroups", "GroupId"),
    "describe_key_pairs": ("KeyPairs", "KeyName"),
}
"""API call -> the response key that lists the resources, and the key of their ID."""
_STATES = {"shutting-down": "leaving", "terminated": "gone", "stopping": "stopped"}


def observe(session: Session, cluster_id: str) -> dict[str, ExistingResource]:
    """Return the existing resources by name. Raises CloudError."""
    with translate_errors("list the cluster's resources"):
        found: dict[str, ExistingResource] = {}
        for call, (where, key) in _TAGGED.items():
            listed = every(session.ec2, call, where, Filters=_filters(cluster_id))
            names = {one[key]: _name(one) for one in listed}
            for one in listed:
                found[_name(one)] = ExistingResource(one[key])
                found |= _attachments(one, names)
        found |= _default_route(session, found)
        if "nat-subnet" in found:
            found |= observe_nat(session, _filters(cluster_id))
        found |= _addresses(session, cluster_id)
        found |= _machines(session, cluster_id)
        return found | _load_balancer(session, cluster_id)


def own_name(cluster_id: str) -> str:
    """Return a unique name of at most 32 characters, for resources that can be found only by name."""
    return f"hanse-{cluster_id.replace('-', '')[:20]}"


def _filters(cluster_id: str) -> list[dict[str, Any]]:
    return [{"Name": f"tag:{CLUSTER_TAG}", "Values": [cluster_id]}]


def _name(one: Mapping[str, Any]) -> str:
    return next((str(tag["Value"]) for tag in one.get("Tags", ()) if tag["Key"] == THING_TAG), "")


def _attachments(one: Mapping[str, Any], names: Mapping[str, str]) -> dict[str, ExistingResource]:
    """Return the untagged attachments and rules that belong to a tagged resource."""
    if one.get("Attachments"):
        return {"gateway-attached": ExistingResource(one["Attachments"][0]["VpcId"])}
    if one.get("GroupId") and one.get("IpPermissions"):
        has = reported_rules(one["IpPermissions"], names)
        return {f"rules/{_name(one).partition('/')[2]}": ExistingResource(one["GroupId"], has=has)}
    return {}


def _default_route(session: Session, found: Mapping[str, ExistingResource]) -> dict[str, ExistingResource]:
    """Return the default route of the VPC's main route table, if it exists."""
    if "vpc" not in found:
        return {}
    table = main_table(session, found["vpc"].id)
    ways = [route for route in table.get("Routes", ()) if route.get("DestinationCidrBlock") == "0.0.0.0/0"]
    states = frozenset(route["State"] for route in ways)
    return {"way-out": ExistingResource(table["RouteTableId"], has=states)} if ways else {}


def main_table(session: Session, vpc: str) -> Mapping[str, Any]:
    """Return the VPC's main route table, or an empty mapping if it does not exist yet."""
    wanted = [{"Name": "vpc-id", "Values": [vpc]}, {"Name": "association.main", "Values": ["true"]}]
    tables: Sequence[Mapping[str, Any]] = every(session.ec2, "describe_route_tables", "RouteTables", Filters=wanted)
    return tables[0] if tables else {}


def _addresses(session: Session, cluster_id: str) -> dict[str, ExistingResource]:
    found = {}
    for one in session.ec2.describe_addresses(Filters=_filters(cluster_id))["Addresses"]:
        found[_name(one)] = ExistingResource(one["AllocationId"], address=one["PublicIp"])
        if one.get("AssociationId") and one.get("InstanceId"):
            found[f"address-of/{_name(one).partition('/')[2]}"] = ExistingResource(
                one["AssociationId"], address=one["PublicIp"]
            )
    return found


def _machines(session: Session, cluster_id: str) -> dict[str, ExistingResource]:
    """Return one instance per name: the live one if there is one, otherwise the newest."""
    pages = session.ec2.get_paginator("describe_instances").paginate(Filters=_filters(cluster_id))
    listed = [one for page in pages for reservation in page["Reservations"] for one in reservation["Instances"]]
    listed.sort(key=lambda one: (_state(one) != "gone", _state(one) not in TERMINATING_STATES, one["LaunchTime"]))
    return {
        _name(one): ExistingResource(
            one["InstanceId"],
            _state(one),
            one.get("PublicIpAddress") or "",
            f"aws:///{one['Placement']['AvailabilityZone']}/{one['InstanceId']}",
            token=one.get("ClientToken") or "",
        )
        for one in listed
    }


def _state(instance: Mapping[str, Any]) -> str:
    message: str = instance["State"]["Name"]
    return _STATES.get(message, message)


def _load_balancer(session: Session, cluster_id: str) -> dict[str, ExistingResource]:
    """Look up the load balancer and target group by name, because these calls have no filters."""
    name, found = own_name(cluster_id), {}
    if balancer := _describe_by_name(
        session.elb.describe_load_balancers, "LoadBalancers", "LoadBalancerNotFound", name
    ):
        found["load-balancer"] = ExistingResource(balancer["LoadBalancerArn"], address=balancer["DNSName"])
        listeners = every(session.elb, "describe_listeners", "Listeners", LoadBalancerArn=balancer["LoadBalancerArn"])
        if listener := next((one for one in listeners if one["Port"] == API_PORT), None):
            found["listener"] = ExistingResource(listener["ListenerArn"])
    if targets := _describe_by_name(session.elb.describe_target_groups, "TargetGroups", "TargetGroupNotFound", name):
        found["targets"] = ExistingResource(targets["TargetGroupArn"])
        health = session.elb.describe_target_health(TargetGroupArn=targets["TargetGroupArn"])
        for one in health["TargetHealthDescriptions"]:
            if one["TargetHealth"]["State"] != "draining":
                found[f"registered/{one['Target']['Id']}"] = ExistingResource(targets["TargetGroupArn"])
                found["registered"] = ExistingResource(targets["TargetGroupArn"])
    return found


def _describe_by_name(call: Any, where: str, missing: str, name: str) -> Mapping[str, Any] | None:
    from botocore.exceptions import ClientError

    try:
        found: Sequence[Mapping[str, Any]] = call(Names=[name])[where]
    except ClientError as error:
        if code_of(error) in (missing, f"{missing}Exception"):
            return None
        raise
    return found[0] if found else None
