"""Inspect existing subnets: their location and free addresses. Read-only."""

import ipaddress
from collections.abc import Collection, Mapping, Sequence

from inventory.sources.cloud import FIRST_HOST, ExistingNetwork
from provisioner.errors import InventoryError
from provisioner.machines.aws.session import Session, translate_errors

REQUIRED_FREE_ADDRESSES = 32
"""Consecutive free addresses that a cluster needs, so that it can grow."""


def read_given(session: Session, subnets: Sequence[str]) -> ExistingNetwork:
    """Read the given subnets. Raises InventoryError, CloudError."""
    with translate_errors("describe the subnets"):
        known = session.ec2.describe_subnets(SubnetIds=list(subnets))["Subnets"]
        vpcs = sorted({one["VpcId"] for one in known})
        zones = [one["AvailabilityZone"] for one in known]
        if len(vpcs) != 1 or len(set(zones)) != len(zones):
            raise InventoryError(
                "these subnets cannot be used for a cluster",
                why=f"they are in {', '.join(vpcs)} and in the zones {', '.join(zones)}",
                next_step="Specify subnets of one VPC, one per zone.",
            )
        network = session.ec2.describe_vpcs(VpcIds=vpcs)["Vpcs"][0]["CidrBlock"]
        requested = [{"Name": "subnet-id", "Values": list(subnets)}]
        pages = session.ec2.get_paginator("describe_network_interfaces").paginate(Filters=requested)
        taken = {
            one["PrivateIpAddress"]
            for page in pages
            for interface in page["NetworkInterfaces"]
            for one in interface["PrivateIpAddresses"]
        }
    networks = {one["AvailabilityZone"]: one["CidrBlock"] for one in known}
    return ExistingNetwork(
        vpc=vpcs[0],
        network=network,
        subnets={one["AvailabilityZone"]: one["SubnetId"] for one in known},
        networks=networks,
        first_host=first_free_offset(networks, taken),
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
