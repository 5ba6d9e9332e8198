"""Estimate a cluster's monthly cost from a table of list prices. Pure, except for reading the table."""

import json
from collections.abc import Sequence
from functools import cache
from pathlib import Path
from typing import Any

from provisioner.machines.cloud.driver import CloudResource


@cache
def _prices() -> dict[str, Any]:
    prices: dict[str, Any] = json.loads(Path(__file__).with_name("prices.json").read_text())
    return prices


def volume_cost(gib: int) -> str:
    """Return the monthly cost of a disk of this size."""
    prices = _prices()
    return f"{gib * prices['disk_a_gib_month']:.2f} {prices['currency']} per month"


def monthly_cost(cloud_resources: Sequence[CloudResource]) -> str:
    """Describe the total monthly cost and what it excludes, or return "" if nothing has a cost."""
    prices = _prices()
    hours, unknown = prices["hours_a_month"], set()
    machines = addresses = balancers = gateways = disks = 0.0
    for resource in cloud_resources:
        if resource.kind == "machine":
            kind = resource.settings["type"]
            unknown |= {kind} - prices["machine_an_hour"].keys()
            machines += prices["machine_an_hour"].get(kind, 0) * hours
            disks += (resource.settings["gib"] + resource.settings.get("etcd_gib", 0)) * prices["disk_a_gib_month"]
            addresses += prices["public_address_an_hour"] * hours * resource.settings.get("has_public_address", True)
        elif resource.kind == "nat":
            gateways += prices["nat_an_hour"] * hours
        elif resource.kind == "nat-address":
            addresses += prices["public_address_an_hour"] * hours
        elif resource.kind == "load-balancer":
            balancers += prices["load_balancer_an_hour"] * hours
            addresses += prices["public_address_an_hour"] * hours * len(resource.settings["zones"])
    total = machines + addresses + balancers + gateways + disks
    if not total:
        return ""
    parts = {"machines": machines, "public addresses": addresses, "load balancer": balancers}
    parts |= {"NAT gateway": gateways, "disks": disks}
    listed = ", ".join(f"{item} {sum_:.0f}" for item, sum_ in parts.items() if sum_)
    without = f"; the price of {', '.join(sorted(unknown))} is unknown and not included" if unknown else ""
    basis = f"list prices of {prices['region']}, {prices['as_of']}, excluding traffic{without}"
    return f"about {total:.0f} {prices['currency']} per month ({listed}; {basis})"
