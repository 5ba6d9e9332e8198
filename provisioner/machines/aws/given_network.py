"""Inspect existing subnets: their location and free addresses. Read-only."""

import ipaddress
from collections.abc import Collection, Mapping, Sequence
from typing import Any

from cluster.net.aws_subnets import public_subnets
from inventory.sources.cloud import FIRST_HOST, ExistingNetwork
from provisioner.errors import InventoryError
from provisioner.machines.aws.session import Session, every, translate_errors

REQUIRED_FREE_ADDRESSES = 32
"""Consecutive free addresses that a cluster needs, so that it can grow."""


def read_given(session: Session, subnets: Sequence[str]) -> ExistingNetwork:
    """Read the given subnets. Raises InventoryError, CloudError."""
    with translate_errors("describe the subnets"):
        known = every(session.ec2, "describe_subnets", "Subnets", SubnetIds=list(subnets))
        vpcs = sorted({subnet["VpcId"] for subnet in known})
        zones = [subnet["AvailabilityZone"] for subnet in known]
        if len(vpcs) != 1 or len(set(zones)) != len(zones):
            raise InventoryError(
                "these subnets cannot be used for a cluster",
                why=f"they are in {', '.join(vpcs)} and in the zones {', '.join(zones)}",
                next_step="Specify subnets of one VPC, one per zone.",
            )
        network = session.ec2.describe_vpcs(VpcIds=vpcs)["Vpcs"][0]["CidrBlock"]
        taken = {address for interface in interfaces_in(session, subnets) for address in addresses_of(interface)}
    networks = {subnet["AvailabilityZone"]: subnet["CidrBlock"] for subnet in known}
    return ExistingNetwork(
        vpc=vpcs[0],
        network=network,
        subnets={subnet["AvailabilityZone"]: subnet["SubnetId"] for subnet in known},
        networks=networks,
        first_host=first_free_offset(networks, taken),
    )


def interfaces_in(session: Session, subnets: Sequence[str]) -> list[Any]:
    requested = [{"Name": "subnet-id", "Values": list(subnets)}]
    return every(session.ec2, "describe_network_interfaces", "NetworkInterfaces", Filters=requested)


def addresses_of(interface: Mapping[str, Any]) -> list[str]:
    return [address["PrivateIpAddress"] for address in interface["PrivateIpAddresses"]]


def require_public(session: Session, network: ExistingNetwork) -> None:
    """Raise InventoryError unless all subnets have a route to an Internet gateway."""
    with translate_errors("describe the route tables"):
        requested = [{"Name": "vpc-id", "Values": [network.vpc]}]
        tables = every(session.ec2, "describe_route_tables", "RouteTables", Filters=requested)
    if private := sorted({*network.subnets.values()} - public_subnets(network.subnets.values(), tables)):
        raise InventoryError(
            f"the masters cannot have public addresses in {', '.join(private)}",
            why="these subnets have no route to an Internet gateway",
            next_step="Specify public subnets, or add --ssh-via private if you have a VPN.",
        )


def first_free_offset(networks: Mapping[str, str], taken: Collection[str]) -> int:
    """
    Return the first host number from which enough consecutive addresses are free in every subnet. Pure.

    Raises InventoryError if there is none.
    """
    parts = [ipaddress.ip_network(text) for text in networks.values()]
    used = {
        int(address) - int(part.network_address)
        for part in parts
        for address in map(ipaddress.ip_address, taken)
        if address in part
    }
    last = min(part.num_addresses for part in parts) - 2
    for begin in range(FIRST_HOST, last - REQUIRED_FREE_ADDRESSES + 1):
        if used.isdisjoint(range(begin, begin + REQUIRED_FREE_ADDRESSES)):
            return begin
    raise InventoryError(
        "these subnets do not have enough free addresses",
        why=f"a cluster needs {REQUIRED_FREE_ADDRESSES} consecutive free addresses at the same offset in each subnet",
        next_step="Specify other subnets.",
    )
