"""
Remember the addresses that a Service lost because they left the pools. No I/O.

A mistyped pool can still be valid, and then Services move. When the pool is corrected, each must get its own address
back, because DNS records point to it.
"""

import datetime
from collections.abc import Collection
from ipaddress import ip_address

from cluster.controller_manager.pods import condition
from cluster.machinery.objects import Object
from cluster.machinery.timestamps import format_time, parse_time
from cluster.net.families import Network

PREVIOUS = "hanse.io/PreviousAddress"
"""The Service condition whose message lists those addresses."""
MEMORY = datetime.timedelta(hours=24)
"""After this time the move counts as intended, and the Service stays at its new address."""


def is_in_pools(address: str, pools: Collection[Network]) -> bool:
    parsed = ip_address(address)
    return any(parsed in pool for pool in pools)


def previous_addresses(service: Object, now: datetime.datetime) -> list[str]:
    previous = condition(service, PREVIOUS)
    if previous is None or now - parse_time(previous["lastTransitionTime"]) > MEMORY:
        return []
    return str(previous["message"]).split(",")


def previous_condition(
    service: Object, lost: Collection[str], pools: Collection[Network], now: datetime.datetime
) -> Object | None:
    """Return the condition that the Service should have. The first loss counts, until the pools have the addresses."""
    if previous := previous_addresses(service, now):
        return None if all(is_in_pools(address, pools) for address in previous) else condition(service, PREVIOUS)
    if not lost:
        return None
    return {
        "type": PREVIOUS,
        "status": "True",
        "reason": "RemovedFromPool",
        "message": ",".join(lost),
        "lastTransitionTime": format_time(now),
    }
