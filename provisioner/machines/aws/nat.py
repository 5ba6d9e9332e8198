"""
Internet access for instances without public addresses: one NAT gateway in a small public subnet.

Each resource is created with one call.
"""

import time
from collections.abc import Callable, Mapping
from typing import Any

from provisioner.machines.aws.session import Session, every, ignoring
from provisioner.machines.cloud.driver import CloudError, CloudResource, ExistingResource
from provisioner.machines.cloud.retries import Backoff

KINDS = ("nat-subnet", "nat-table", "nat-table-way", "nat-table-of", "nat-address", "nat")
RESOURCES = {"nat-subnet": "subnet", "nat-table": "route-table", "nat-address": "elastic-ip", "nat": "natgateway"}
"""The AWS resource type of each kind, for tagging."""
GATEWAY_TIMEOUT = 600.0  # seconds for a gateway to be created or deleted
_ANYWHERE = "0.0.0.0/0"
Tags = list[dict[str, Any]]


def nat_resources(zone: str, network: str) -> list[CloudResource]:
    """Return the NAT resources. `network` is a CIDR that no other subnet uses."""
    return [CloudResource(kind, {"zone": zone, "network": network} if kind == "nat-subnet" else {}) for kind in KINDS]


def observe_nat(session: Session, filters: list[dict[str, Any]]) -> dict[str, ExistingResource]:
    """Return the NAT route table and gateway. The subnet and address are observed with the other resources."""
    existing: dict[str, ExistingResource] = {}
    for table in every(session.ec2, "describe_route_tables", "RouteTables", Filters=filters):
        existing["nat-table"] = ExistingResource(table["RouteTableId"])
        if any(route.get("DestinationCidrBlock") == _ANYWHERE for route in table["Routes"]):
            existing["nat-table-way"] = ExistingResource(table["RouteTableId"])
        for association in table.get("Associations", ()):
            existing["nat-table-of"] = ExistingResource(association["RouteTableAssociationId"])
    for nat in every(session.ec2, "describe_nat_gateways", "NatGateways", Filter=filters):
        if nat["State"] in ("pending", "available"):
            existing["nat"] = ExistingResource(nat["NatGatewayId"])
        else:  # its successor needs a new token
            existing.setdefault("nat", ExistingResource(nat["NatGatewayId"], "gone"))
    return existing


def make_nat(
    session: Session, resource: CloudResource, existing: Mapping[str, ExistingResource], token: str, tags: Tags
) -> ExistingResource:
    ec2, once = session.ec2, session.ec2_once
    if resource.kind == "nat-subnet":
        placed = {"AvailabilityZone": resource.settings["zone"], "CidrBlock": resource.settings["network"]}
        created = ec2.create_subnet(VpcId=existing["vpc"].id, TagSpecifications=tags, **placed)
        return ExistingResource(created["Subnet"]["SubnetId"])
    if resource.kind == "nat-table":
        created = once.create_route_table(VpcId=existing["vpc"].id, TagSpecifications=tags)
        return ExistingResource(created["RouteTable"]["RouteTableId"])
    if resource.kind == "nat-table-way":
        table = existing["nat-table"].id
        ec2.create_route(RouteTableId=table, DestinationCidrBlock=_ANYWHERE, GatewayId=existing["gateway"].id)
        return ExistingResource(table)
    if resource.kind == "nat-table-of":
        created = ec2.associate_route_table(RouteTableId=existing["nat-table"].id, SubnetId=existing["nat-subnet"].id)
        return ExistingResource(created["AssociationId"])
    if resource.kind == "nat-address":
        return ExistingResource(once.allocate_address(Domain="vpc", TagSpecifications=tags)["AllocationId"])
    created = ec2.create_nat_gateway(
        ClientToken=token,
        SubnetId=existing["nat-subnet"].id,
        AllocationId=existing["nat-address"].id,
        TagSpecifications=tags,
    )
    return ExistingResource(created["NatGateway"]["NatGatewayId"])


def wait_available(session: Session, nat: str) -> None:
    """Wait until routes can point to the gateway. Raises CloudError."""
    _wait(session, nat, "available")


def remove_nat(session: Session, kind: str, id_: str) -> None:
    ec2 = session.ec2
    calls: Mapping[str, Callable[[], object]] = {
        "nat-subnet": lambda: ec2.delete_subnet(SubnetId=id_),
        "nat-table": lambda: ec2.delete_route_table(RouteTableId=id_),
        "nat-table-way": lambda: ec2.delete_route(RouteTableId=id_, DestinationCidrBlock=_ANYWHERE),
        "nat-table-of": lambda: ec2.disassociate_route_table(AssociationId=id_),
        "nat-address": lambda: ec2.release_address(AllocationId=id_),
        "nat": lambda: ec2.delete_nat_gateway(NatGatewayId=id_),
    }
    calls[kind]()
    if kind == "nat":  # the gateway holds its address until it is deleted
        _wait(session, id_, "deleted")


def _wait(session: Session, nat: str, wanted: str) -> None:
    pauses = Backoff(GATEWAY_TIMEOUT, 2.0).pauses()
    while True:
        known = []
        with ignoring("NatGatewayNotFound"):  # not yet, or no longer
            known = session.ec2.describe_nat_gateways(NatGatewayIds=[nat])["NatGateways"]
        state = known[0]["State"] if known else "deleted"
        if state == wanted or (state, wanted) == ("failed", "deleted"):
            return
        if state == "failed" or (pause := next(pauses, None)) is None:
            why = known[0].get("FailureMessage") if known else ""
            raise CloudError(
                f"the NAT gateway {nat} is {state}, not {wanted}",
                why=why or "AWS gave no reason",
                next_step="Check the gateway in the AWS console, then run again.",
            )
        time.sleep(pause)
