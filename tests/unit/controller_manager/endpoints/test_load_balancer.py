from typing import Any

import pytest

from cluster.api import resources
from cluster.controller_manager.endpoints.address_pools import NoAddress, choose_address, read_pool
from cluster.machinery.objects import Object
from cluster.net.families import IPV4, IPV6
from tests.fakes import virtual_time
from tests.fakes.controller_world import managed, settle
from tests.fakes.memory_api import MemoryApi, MemoryClient
from tests.unit.controller_manager.endpoints.address_pools import assigned, pool, service

SHARED = {"metallb.io/allow-shared-ip": "web"}


def test_pool_accepts_addresses_cidrs_and_ranges() -> None:
    networks = read_pool(pool("192.0.2.7, 192.0.2.8/31\n", "192.0.2.20-192.0.2.22"))
    assert [str(a) for network in networks for a in network] == [
        f"192.0.2.{last}" for last in (7, 8, 9, 20, 21, 22)
    ]  # fmt: skip
    with pytest.raises(ValueError, match="office"):
        read_pool(pool("office"))


@pytest.mark.parametrize(
    ("wants", "taken", "chosen"),
    [
        (service("a"), {}, "192.0.2.2"),  # the first address belongs to a host
        (service("a"), {"192.0.2.2": [service("b")]}, "192.0.2.3"),
        (service("a", loadBalancerIP="192.0.2.3"), {}, "192.0.2.3"),
        (service("a", annotations={"metallb.io/loadBalancerIPs": "192.0.2.3"}), {}, "192.0.2.3"),
        (service("a", 443, SHARED), {"192.0.2.3": [service("b", 80, SHARED)]}, "192.0.2.3"),
        (service("a", 80, SHARED), {"192.0.2.3": [service("b", 80, SHARED)]}, "192.0.2.2"),
        (
            service("a", 443, SHARED, externalTrafficPolicy="Local", selector={"app": "a"}),
            {"192.0.2.3": [service("b", 80, SHARED, selector={"app": "b"})]},
            "192.0.2.2",
        ),
        (service("a", loadBalancerIP="198.51.100.1"), {}, "not in any address pool"),
        (service("a", loadBalancerIP="192.0.2.3"), {"192.0.2.3": [service("b")]}, "is taken"),
        (service("a"), {"192.0.2.2": [service("b")], "192.0.2.3": [service("c")]}, "all addresses are taken"),
    ],
)
def test_service_gets_the_requested_address_or_a_free_one(
    wants: Object, taken: dict[str, list[Object]], chosen: str
) -> None:
    try:
        outcome = choose_address(wants, read_pool(pool("192.0.2.1-192.0.2.3")), taken, {"192.0.2.1"})
    except NoAddress as rejection:
        outcome = str(rejection)
    assert chosen in outcome


def test_service_gets_an_address_of_the_requested_family() -> None:
    pools = read_pool(pool("192.0.2.1, fd00::50-fd00::51"))
    named = service("a", annotations={"metallb.io/loadBalancerIPs": "192.0.2.1,fd00::51"})

    assert choose_address(service("a"), pools, {}, (), IPV6) == "fd00::50"
    assert [choose_address(named, pools, {}, (), family) for family in (IPV4, IPV6)] == ["192.0.2.1", "fd00::51"]
    with pytest.raises(ValueError, match="in different IP families"):
        read_pool(pool("192.0.2.1-fd00::50"))


@pytest.mark.parametrize(("text", "first"), [("fd00::50-fd00::5f", "fd00::50"), ("fd00::/64", "fd00::1")])
def test_subnet_router_anycast_address_is_skipped(text: str, first: str) -> None:
    assert choose_address(service("a"), read_pool(pool(text)), {}, (), IPV6) == first


def test_addresses_are_assigned_until_exhausted_and_released() -> None:
    async def play() -> list[Any]:
        api, states = MemoryApi(), []

        def state() -> dict[str, Any]:
            reported = {}
            for obj in api.list(resources.SERVICES):
                status = obj.get("status") or {}
                (condition,) = status.get("conditions") or [{"status": None}]
                ingress = (status.get("loadBalancer") or {}).get("ingress") or [{}]
                reported[obj["metadata"]["name"]] = (condition["status"], ingress[0].get("ip"))
            return reported

        async with managed(api, "service-lb-controller"):
            await api.create(resources.SERVICES, service("one"))
            await settle(api)
            states.append(state())  # no pool: the controller does nothing
            await api.create(resources.CONFIG_MAPS, pool("192.0.2.7"))
            await settle(api)
            await api.create(resources.SERVICES, service("two"))
            await settle(api)
            states.append(state())
            await api.delete(resources.SERVICES, "default", "one")
            await settle(api)
            states.append(state())
            return states

    assert virtual_time.run(play()) == [
        {"one": (None, None)},
        {"one": ("True", "192.0.2.7"), "two": ("False", None)},
        {"two": ("True", "192.0.2.7")},
    ]


def test_exhausted_second_family_does_not_block_the_first() -> None:
    async def play() -> list[Any]:
        api = MemoryApi()
        async with managed(api, "service-lb-controller"):
            await api.create(resources.CONFIG_MAPS, pool("192.0.2.1-192.0.2.9, fd00::50"))
            for name, policy in (("a", "PreferDualStack"), ("b", "PreferDualStack"), ("c", "RequireDualStack")):
                both = {"ipFamilyPolicy": policy, "ipFamilies": ["IPv4", "IPv6"]}
                await api.create(resources.SERVICES, service(name, **both))
                await settle(api)
            before = [addresses(obj) for obj in api.list(resources.SERVICES)]
            await api.delete(resources.SERVICES, "default", "a")
            await settle(api)
            return [before, [addresses(obj) for obj in api.list(resources.SERVICES)]]

    def addresses(obj: Object) -> list[str]:
        return [entry["ip"] for entry in obj["status"]["loadBalancer"].get("ingress") or ()]

    assert virtual_time.run(play()) == [
        [["192.0.2.1", "fd00::50"], ["192.0.2.2"], []],
        [["192.0.2.2", "fd00::50"], []],
    ]


def test_range_may_have_spaces_around_its_dash() -> None:
    assert read_pool(pool("192.0.2.2 - 192.0.2.3")) == read_pool(pool("192.0.2.2/31"))


def test_invalid_pool_moves_no_address_and_a_freed_address_is_reused() -> None:
    async def play() -> list[dict[str, str]]:
        api, states = MemoryApi(), []
        client = MemoryClient(api)
        async with managed(api, "service-lb-controller"):
            await api.create(resources.CONFIG_MAPS, pool("192.0.2.1-192.0.2.2"))
            for name in ("b", "a", "waiting"):
                await api.create(resources.SERVICES, service(name))
                await settle(api)
            for text in ("192.0.2.1-192.0.2,2", "192.0.2.1-192.0.2.2"):
                await client.patch(resources.CONFIG_MAPS, "office", {"data": {"part-0": text}}, namespace="kube-system")
                await settle(api)
                states.append(assigned(api))
            await client.patch(resources.SERVICES, "b", {"spec": {"type": "NodePort"}}, namespace="default")
            await settle(api)
            return [*states, assigned(api)]

    before = {"b": "192.0.2.1", "a": "192.0.2.2"}
    assert virtual_time.run(play()) == [before, before, {"waiting": "192.0.2.1", "a": "192.0.2.2"}]


@pytest.mark.parametrize("prefix", ["metallb.io", "metallb.universe.tf"])
def test_annotations_select_a_pool_or_an_address(prefix: str) -> None:
    async def play() -> dict[str, str]:
        api = MemoryApi()
        async with managed(api, "service-lb-controller"):
            await api.create(resources.CONFIG_MAPS, pool("192.0.2.1-192.0.2.9", "192.0.2.100"))
            for name, key, value in (
                ("by-key", "address-pool", "part-1"),
                ("by-name", "address-pool", "office"),
                ("unknown", "address-pool", "lab"),
                ("fixed", "loadBalancerIPs", "192.0.2.7"),
            ):
                await api.create(resources.SERVICES, service(name, annotations={f"{prefix}/{key}": value}))
                await settle(api)
            return assigned(api)

    assert virtual_time.run(play()) == {"by-key": "192.0.2.100", "by-name": "192.0.2.1", "fixed": "192.0.2.7"}
