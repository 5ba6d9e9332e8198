"""One Service or NetworkPolicy can neither make the rules grow without bound nor write text into them."""

from ipaddress import IPv4Address, IPv4Network, collapse_addresses
from typing import Any

import pytest
from hypothesis import given, strategies as st

from cluster.kube_proxy.network_policy.limits import excess_of
from cluster.kube_proxy.network_policy.policies import Direction, read_policy
from cluster.kube_proxy.proxy import ServiceProxy
from cluster.kube_proxy.rules import ProxySettings, compile_host_ports, compile_service
from cluster.kube_proxy.services import NodeContext, Origin, ProxiedService, read_service
from cluster.kube_proxy.table import Rules, Table
from cluster.machinery.objects import Key, Object
from cluster.net.families import IPV6
from tests.cpu_time import grows_linearly

NODE, KEY = NodeContext("n"), Key("team", "web")


def addresses(count: int) -> list[str]:
    return [str(IPv4Address("198.18.0.1") + number) for number in range(count)]


def service(ports: int, **spec: Any) -> Object:
    listed = [{"name": f"p{number}", "port": number + 1} for number in range(ports)]
    return {"metadata": {}, "spec": {"clusterIP": "10.96.0.9", "ports": listed, **spec}}


def read(ports: int, endpoints: int, **spec: Any) -> ProxiedService:
    obj = service(ports, **spec)
    listed = [{"addresses": [address]} for address in addresses(endpoints)]
    proxied = read_service(obj, [{"addressType": "IPv4", "ports": obj["spec"]["ports"], "endpoints": listed}], NODE)
    assert proxied is not None
    return proxied


def test_too_many_external_addresses_leave_the_cluster_ip() -> None:
    proxied = read(100, 1, externalIPs=addresses(300))
    assert [frontend.origin for frontend in proxied.frontends] == [Origin.CLUSTER_IP] * 100
    assert "only on its cluster IP: it has 30100 combinations of address and port" in proxied.warning


def test_too_many_ports_times_endpoints_are_not_served() -> None:
    proxied = read(1000, 100)
    assert (proxied.cluster_ips, proxied.frontends) == (("10.96.0.9",), ())
    assert "not served: it needs 101000 nftables elements" in proxied.warning


@pytest.mark.parametrize(("ports", "has_affinity"), [(1000, True), (1001, False)])
def test_too_many_affinity_sets_leave_the_service_without_affinity(ports: int, has_affinity: bool) -> None:
    proxied = read(ports, 1, sessionAffinity="ClientIP")
    assert [bool(frontend.affinity_seconds) for frontend in proxied.frontends] == [has_affinity] * ports
    assert ("without session affinity" in proxied.warning) != has_affinity


def test_service_is_compiled_in_linear_time() -> None:
    assert grows_linearly(lambda size: lambda: compile_service(KEY, read(size, 1), "10.244.0.0/16"), 300)


async def test_failing_and_oversized_services_get_events_and_others_are_served() -> None:
    class Kernel:
        script = ""

        def run(self, text: str) -> str:
            self.script += text
            return ""

    broken = service(1)
    broken["spec"]["ports"][0]["protocol"] = "tcp }\nflush ruleset"
    services = {"broken": broken, "large": service(10_001), "good": service(1, clusterIP="10.96.0.7")}
    kernel, events = Kernel(), []
    proxy = ServiceProxy(
        ProxySettings("10.244.0.0/16", "10.96.0.0/12", (), True),
        NODE,
        kernel,
        service_of=lambda key: services[key.name],
        slices_of=lambda _: (),
        pods=list,
    )
    proxy.warn = lambda obj, reason, _: events.append((obj is broken, reason))
    for name in services:
        proxy.touch(Key("team", name))
    await proxy.sync()
    assert sorted(events) == [(False, "LimitExceeded"), (True, "FailedSync")]
    assert "10.96.0.7 . tcp . 1" in kernel.script
    assert "flush ruleset" not in kernel.script


@given(st.text("a1 .:"), st.sampled_from('\n\r;#"$\\'), st.text("a1 .:"))
def test_builders_reject_text_that_ends_a_statement(before: str, end: str, after: str) -> None:
    text, table = before + end + after, Table("t", "")
    for build in (
        lambda: Rules().put("set", text),
        lambda: Rules().put("map", "key", text),
        lambda: table.claim(KEY, ("set", text)),
        lambda: table.put(KEY, Rules(own_chains={"chain": (text,)})),
    ):
        with pytest.raises(ValueError, match="not allowed"):
            build()


@given(st.text("eth0 ;}\n", min_size=1))
def test_addresses_with_a_zone_are_ignored(zone: str) -> None:
    obj = service(1, clusterIP="fd00::9", type="LoadBalancer", externalIPs=[f"fd00::1%{zone}"])
    obj["spec"]["loadBalancerSourceRanges"] = [f"fd00::%{zone}/64"]
    obj["status"] = {"loadBalancer": {"ingress": [{"ip": "fd00::2"}]}}
    proxied = read_service(obj, [], NODE, IPV6)
    assert proxied is not None
    assert [(frontend.address, frontend.source_ranges) for frontend in proxied.frontends] == [
        ("fd00::9", None),
        ("fd00::2", ()),
    ]


def test_spellings_of_one_host_ip_are_one_element() -> None:
    ports = [{"hostPort": 80, "containerPort": 80, "hostIP": text} for text in ("fd00::1", "FD00:0::1")]
    pod = {"spec": {"containers": [{"ports": ports}]}, "status": {"podIP": "fd00::5", "podIPs": [{"ip": "fd00::5"}]}}
    assert list(compile_host_ports([pod], IPV6).elements["host-ports-by-ip"]) == ["fd00::1 . tcp . 80"]


def policy(peers: list[Object], ports: list[Object]) -> Object:
    return {"metadata": {"namespace": "team", "name": "p"}, "spec": {"ingress": [{"from": peers, "ports": ports}]}}


@given(st.lists(st.tuples(st.integers(0, 63), st.integers(26, 32)), max_size=6))
def test_exceptions_are_subtracted_from_an_ip_block(holes: list[tuple[int, int]]) -> None:
    block, excepted = IPv4Network("10.0.0.0/26"), [IPv4Network(f"10.0.0.{a}/{n}", strict=False) for a, n in holes]
    left = [address for address in block if not any(address in hole for hole in excepted)]
    parsed = read_policy(policy([{"ipBlock": {"cidr": str(block), "except": list(map(str, excepted))}}], []))
    expected = [tuple(collapse_addresses(map(IPv4Network, left)))] if left else []
    assert [allowance.peer for allowance in parsed.allowances[Direction.INGRESS]] == expected


def test_exceptions_are_subtracted_in_linear_time() -> None:
    def prepare(size: int) -> Any:
        block = {"cidr": "198.18.0.0/16", "except": [f"{address}/32" for address in addresses(2 * size)[::2]]}
        return lambda: read_policy(policy([{"ipBlock": block}], []))

    assert grows_linearly(prepare, 150)


@pytest.mark.parametrize(
    ("peers", "ports", "excess"),
    [
        (150, [{"port": number + 1} for number in range(150)], ""),
        (1001, [], "1001 different selectors"),
        (101, [{"port": f"p{number}"} for number in range(100)], "10100 combinations of selector and named port"),
        (500, [{"port": number + 1} for number in range(101)], "50500 combinations of peer and port"),
    ],
)
def test_oversized_policy_isolates_and_allows_nothing(peers: int, ports: list[Object], excess: str) -> None:
    obj = policy([{"podSelector": {"matchLabels": {"app": str(number)}}} for number in range(peers)], ports)
    assert excess in excess_of(obj["spec"])
    assert len(read_policy(obj).allowances[Direction.INGRESS]) == (0 if excess else peers)
