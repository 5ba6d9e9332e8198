"""
Internet access for instances without public addresses: one NAT gateway in a small public subnet.

Each resource is created with one call.
"""

import time
from collections.abc import Mapping
from typing import Any

from provisioner.machines.aws.session import Session, every, ignoring
from provisioner.machines.cloud.driver import CloudError, CloudResource, ExistingResource
from provisioner.machines.cloud.retries import Backoff

KINDS = ("nat-subnet", "nat-table", "nat-table-way", "nat-table-of", "nat-address", "nat")
ORDINARY_KINDS = {"nat-subnet": "subnet", "nat-table-way": "way-out", "nat-address": "address"}
"""The kinds whose AWS resources are those of another kind."""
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
    created = ec2.create_nat_gateway(
        ClientToken=token,
        SubnetId=existing["nat-subnet"].id,
        AllocationId=existing["nat-address"].id,
        TagSpecifications=tags,
    )
    return ExistingResource(created["NatGateway"]["NatGatewayId"])


def delete_gateway(session: Session, nat: str) -> None:
    session.ec2.delete_nat_gateway(NatGatewayId=nat)
    wait_for_state(session, nat, "deleted")  # the gateway holds its address until it is deleted


def wait_for_state(session: Session, nat: str, wanted: str) -> None:
    """Routes can point to a gateway only when it is `available`. Raises CloudError."""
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
