"""Tests the IP families and cluster IPs of Services in a dual-stack cluster."""

from typing import Any

import pytest

from cluster.api import resources
from cluster.api.resources import Resource
from cluster.apiserver.registry.allocation import Allocator
from cluster.apiserver.registry.services import ServiceStrategy
from cluster.machinery.objects import Object
from cluster.machinery.status_errors import ApiError

BOTH = ["IPv4", "IPv6"]


class Cluster:
    def __init__(self, ranges: str = "10.96.0.0/16,fd00:10:96::/112") -> None:
        self.given: set[str] = set()
        nothing: Any = None
        allocator = Allocator(nothing, self._create, self._delete, ranges, (30000, 32767))
        self._strategy = ServiceStrategy(resources.SERVICES, allocator)

    async def _create(self, _: Resource, obj: Object) -> Object:
        self.given.add(obj["metadata"]["name"])
        return obj

    async def _delete(self, _: Resource, __: str, name: str) -> bool:
        self.given.discard(name)
        return True

    async def make(self, **spec: Any) -> Object:
        service: Object = {"metadata": {"name": "web", "namespace": "default"}, "spec": spec}
        await self._strategy.begin_create(service, dry_run=False)
        return service

    async def change(self, old: Object, **spec: Any) -> Object:
        new: Object = {"metadata": old["metadata"], "spec": {**old["spec"], **spec}}
        await self._strategy.begin_update(new, old, dry_run=False)
        await self._strategy.after_update(new, old)
        return new


def families(service: Object) -> list[str]:
    """Return the IP families of the Service's cluster IPs."""
    return ["IPv6" if ":" in address else "IPv4" for address in service["spec"]["clusterIPs"]]


@pytest.mark.parametrize(
    ("spec", "wanted"),
    [
        ({}, ["IPv4"]),
        ({"ipFamilies": ["IPv6"]}, ["IPv6"]),
        ({"ipFamilyPolicy": "PreferDualStack"}, BOTH),
        ({"ipFamilyPolicy": "RequireDualStack", "ipFamilies": ["IPv6"]}, ["IPv6", "IPv4"]),
        ({"clusterIP": "fd00:10:96::9"}, ["IPv6"]),
        ({"clusterIPs": ["10.96.0.9"], "clusterIP": "10.96.0.9", "ipFamilyPolicy": "PreferDualStack"}, BOTH),
    ],
)
async def test_service_gets_the_requested_ip_families(spec: Object, wanted: list[str]) -> None:
    service = await Cluster().make(**spec)

    assert service["spec"]["ipFamilies"] == families(service) == wanted
    assert service["spec"]["clusterIP"] == service["spec"]["clusterIPs"][0]


async def test_headless_service_without_selector_is_dual_stack() -> None:
    service = await Cluster().make(clusterIP="None")

    assert (service["spec"]["ipFamilyPolicy"], service["spec"]["ipFamilies"]) == ("RequireDualStack", BOTH)


async def test_policy_change_adds_and_removes_the_second_ip_family() -> None:
    cluster = Cluster()
    before = await cluster.make()

    both = await cluster.change(before, ipFamilyPolicy="RequireDualStack")
    assert families(both) == both["spec"]["ipFamilies"] == BOTH
    assert both["spec"]["clusterIP"] == before["spec"]["clusterIP"]
    assert cluster.given == set(both["spec"]["clusterIPs"])

    after = await cluster.change(both, ipFamilyPolicy="SingleStack")
    assert after["spec"]["clusterIPs"] == before["spec"]["clusterIPs"]
    assert cluster.given == set(before["spec"]["clusterIPs"])


async def test_a_service_keeps_its_addresses_when_something_else_changes() -> None:
    cluster = Cluster()
    before = await cluster.make(ipFamilyPolicy="PreferDualStack")

    assert (await cluster.change(before, sessionAffinity="ClientIP"))["spec"]["clusterIPs"] == before["spec"][
        "clusterIPs"
    ]


async def test_single_stack_cluster_rejects_require_dual_stack_and_accepts_prefer_dual_stack() -> None:
    cluster = Cluster("10.96.0.0/16")

    assert families(await cluster.make(ipFamilyPolicy="PreferDualStack")) == ["IPv4"]
    with pytest.raises(ApiError, match="this cluster is not configured for dual-stack services"):
        await cluster.make(ipFamilyPolicy="RequireDualStack")
