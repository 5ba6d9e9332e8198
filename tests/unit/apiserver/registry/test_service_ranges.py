"""Tests cluster IP allocation from the server's service CIDR and from additional ServiceCIDRs."""

from typing import Any

import pytest

from cluster.api.resources import Resource
from cluster.apiserver.registry.allocation import Allocator, NotAllocated, RangeIsFull
from cluster.machinery.objects import Object
from cluster.machinery.status_errors import AlreadyExists


def service_cidr(cidr: str, ready: str = "True", **metadata: str) -> Object:
    conditions = [{"type": "Ready", "status": ready}]
    return {"metadata": {"name": "more", **metadata}, "spec": {"cidrs": [cidr]}, "status": {"conditions": conditions}}


def allocator(*service_cidrs: Object) -> Allocator:
    allocated: set[str] = set()

    async def create(_: Resource, obj: Object) -> Object:
        name = obj["metadata"]["name"]
        if name in allocated:
            raise AlreadyExists(name)
        allocated.add(name)
        return obj

    async def delete(*_: Any) -> bool:
        return True

    nothing: Any = None
    return Allocator(nothing, create, delete, "10.96.0.0/30", (30000, 32767), lambda: service_cidrs)


async def take(addresses: Allocator, requested: str = "") -> str:
    return await addresses.allocate_address(requested, "default", "web", [], dry_run=False)


async def test_additional_range_serves_requested_ips_and_overflow() -> None:
    addresses = allocator(service_cidr("203.0.113.0/30"), service_cidr("2001:db8::/64"))

    assert await take(addresses, "203.0.113.1") == "203.0.113.1"
    assert {await take(addresses) for _ in range(3)} == {"10.96.0.1", "10.96.0.2", "203.0.113.2"}
    with pytest.raises(RangeIsFull):
        await take(addresses)


@pytest.mark.parametrize(
    "service_cidrs",
    [
        [],
        [service_cidr("203.0.113.0/30", ready="False")],
        [service_cidr("203.0.113.0/30", deletionTimestamp="2026-01-01T00:00:00Z")],
    ],
)
async def test_unready_or_terminating_range_is_not_used(service_cidrs: list[Object]) -> None:
    with pytest.raises(NotAllocated, match="does not match the current range"):
        await take(allocator(*service_cidrs), "203.0.113.1")
