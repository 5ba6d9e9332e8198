"""Decide which AWS subnets can be reached from the Internet. Pure."""

from collections.abc import Iterable, Mapping, Sequence
from typing import Any


def public_subnets(subnets: Iterable[str], tables: Sequence[Mapping[str, Any]]) -> set[str]:
    """
    Return the subnets whose route table leads to an Internet gateway.

    `tables` are the route tables of their VPC. A subnet without its own table uses the main one.
    """
    table_of = {
        "" if link.get("Main") else link.get("SubnetId"): table
        for table in tables
        for link in table.get("Associations", ())
    }
    return {
        subnet
        for subnet in subnets
        for route in (table_of.get(subnet) or table_of.get("", {})).get("Routes", ())
        if route.get("GatewayId", "").startswith("igw-")
    }
