"""MetalLB's annotations under both prefixes, and mistakes in them or in a pool."""

import datetime
from ipaddress import ip_network

import pytest

from cluster.api import resources
from cluster.controller_manager.endpoints.previous_addresses import MEMORY, previous_addresses, previous_condition
from tests.fakes import virtual_time
from tests.fakes.controller_world import managed, settle
from tests.fakes.memory_api import MemoryApi, MemoryClient
from tests.unit.controller_manager.endpoints.address_pools import assigned, pool, service

FAILED = "SyncLoadBalancerFailed"


def warnings(api: MemoryApi) -> list[str]:
    return sorted({event["reason"] for event in api.list(resources.EVENTS) if event["type"] == "Warning"})


@pytest.mark.parametrize("prefix", ["metallb.io", "metallb.universe.tf"])
@pytest.mark.parametrize(
    ("annotations", "spec", "new", "existing", "reasons"),
    [
        ({"address-pool": "part-1"}, {}, 100, 100, []),
        ({"address-pool": "lab"}, {}, None, 2, [FAILED]),
        ({"loadBalancerIPs": " 192.0.2.7 "}, {}, 7, 7, []),
        ({"loadBalancerIPs": "192.0.2.100", "address-pool": "part-1"}, {}, 100, 100, []),
        ({"loadBalancerIPs": "192.0.2.7", "address-pool": "part-1"}, {}, None, None, [FAILED]),
        ({"loadBalancerIPs": "192.0.2.1"}, {}, None, None, [FAILED]),
        ({"loadBalancerIPs": "192.0.2,7"}, {}, None, 2, [FAILED]),
        ({"loadBalancerIPs": "192.0.2.7,192.0.2.8"}, {}, None, 2, [FAILED]),
        ({"loadBalancerIPs": "fd00::7"}, {}, None, 2, [FAILED]),
        ({"loadBalancerIPs": "192.0.2.7,fd00::7"}, {"ipFamilies": ["IPv4", "IPv6"]}, None, None, [FAILED]),
        ({"loadBalancerIPs": "192.0.2.7"}, {"loadBalancerIP": "192.0.2.8"}, 7, 7, ["NotHonoured"]),
        ({"allow-shared-ip": "dns"}, {"loadBalancerIP": "192.0.2.1"}, 1, 1, []),
        ({"allow-shared-ip": "other"}, {"loadBalancerIP": "192.0.2.1"}, None, None, [FAILED]),
        ({"ip-allocated-from-pool": "lab"}, {}, 2, 2, []),
        ({"loadBalancerIP": "192.0.2.7"}, {}, 2, 2, ["NotHonoured"]),
    ],
)
def test_annotation_works_or_is_reported(prefix, annotations, spec, new, existing, reasons) -> None:
    """`new` and `existing` end the address of a Service that is created with the settings, or gets them later."""

    async def play(exists: bool) -> tuple[str | None, list[str]]:
        api = MemoryApi()
        async with managed(api, "service-lb-controller"):
            await api.create(resources.CONFIG_MAPS, pool("192.0.2.1-192.0.2.9", "192.0.2.100"))
            await api.create(resources.SERVICES, service("dns", 53, {"metallb.io/allow-shared-ip": "dns"}))
            await settle(api)
            prefixed = {f"{prefix}/{name}": value for name, value in annotations.items()}
            annotated = service("web", 80, prefixed, **{"ipFamilies": ["IPv4"], **spec})
            await api.create(resources.SERVICES, service("web") if exists else annotated)
            await settle(api)
            await MemoryClient(api).patch(resources.SERVICES, "web", annotated, namespace="default")
            await settle(api)
            return assigned(api).get("web"), warnings(api)

    for exists, last in ((False, new), (True, existing)):
        assert virtual_time.run(play(exists)) == (last and f"192.0.2.{last}", reasons)


@pytest.mark.parametrize(
    ("mistake", "keeps"),
    [
        ("", True),
        ("192.0.2.1-192.0.2,4", True),
        ("192.0.3.1-192.0.3.4", False),
        ("192.0.2.3-192.0.2.6", False),
        ("192.0.2.1", False),
        (None, False),
    ],
)
def test_every_service_has_its_own_address_after_a_pool_is_corrected(mistake: str | None, keeps: bool) -> None:
    async def play() -> None:
        api = MemoryApi()
        client, correct = MemoryClient(api), "192.0.2.1-192.0.2.4"

        async def set_pool(text: str | None) -> None:
            await client.patch(resources.CONFIG_MAPS, "office", {"data": {"part-0": text}}, namespace="kube-system")
            await settle(api)

        async with managed(api, "service-lb-controller"):
            await api.create(resources.CONFIG_MAPS, pool(correct, "198.51.100.1"))
            for name in "dcba":
                await api.create(resources.SERVICES, service(name))
                await settle(api)
            before = assigned(api)
            await set_pool(mistake)
            assert (assigned(api) == before, "InvalidAddressPool" in warnings(api)) == (keeps, keeps)
            await api.create(resources.SERVICES, service("a-new"))
            await api.create(resources.SERVICES, service("a-rival", loadBalancerIP=before["c"]))
            await settle(api)
            await set_pool(correct)
            assert assigned(api) == {**before, "a-new": "198.51.100.1"}

    virtual_time.run(play())


def test_previous_address_is_forgotten_after_a_day_or_once_it_is_back() -> None:
    now = datetime.datetime(2026, 1, 1, tzinfo=datetime.UTC)
    moved = {"status": {"conditions": [previous_condition({}, ["192.0.2.1"], (), now)]}}
    assert previous_addresses(moved, now + MEMORY) == ["192.0.2.1"]
    assert previous_addresses(moved, now + 2 * MEMORY) == []
    assert previous_condition(moved, ["192.0.3.1"], [ip_network("192.0.2.1")], now) is None
