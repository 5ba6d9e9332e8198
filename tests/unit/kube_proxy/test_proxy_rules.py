from pathlib import Path
from typing import Any

import pytest
from aiohttp import web
from aiohttp.test_utils import make_mocked_request

from cluster.api.projections import SLICE_ROUTES
from cluster.client.health_server import HealthServer
from cluster.kube_proxy.announced_address import arp_announcement
from cluster.kube_proxy.conntrack import Flow
from cluster.kube_proxy.conntrack_cleanup import Stale, choose_stale
from cluster.kube_proxy.conntrack_limits import BE_LIBERAL, TIMEOUTS, max_connections, set_up
from cluster.kube_proxy.pod_network.plan import Mode, Observed, Peer, desired, device_mac, plan_changes
from cluster.kube_proxy.proxy import stale_flows
from cluster.kube_proxy.rules import ProxySettings, compile_host_ports, compile_service, proxy_table
from cluster.kube_proxy.services import Backend, NodeContext, ProxiedService, read_service
from cluster.kube_proxy.table import Rules, Table
from cluster.machinery.objects import Key
from tests.scenario_files import read_yaml

PODS = "10.244.0.0/16"
WEB = Key("default", "web")
CASES = read_yaml(Path(__file__).parents[2] / "scenarios/kube_proxy/services.yaml")


def proxied(case: dict[str, Any]) -> ProxiedService | None:
    spec = dict(case["spec"])
    port = {"name": "http", "port": 80, "protocol": spec.pop("protocol", "TCP")}
    if "nodePort" in spec:
        port["nodePort"] = spec.pop("nodePort")
    service = {
        "metadata": {
            "name": "web",
            "namespace": "default",
            "labels": case.get("labels"),
            "annotations": case.get("annotations"),
        },
        "spec": {**spec, "ports": [port]},
        "status": {"loadBalancer": {"ingress": case.get("ingress")}},
    }
    ports = [{"name": "http", "port": 8080}]
    metadata = {"labels": case.get("slice_labels")}
    slices = [{"metadata": metadata, "addressType": "IPv4", "ports": ports, "endpoints": case["endpoints"]}]
    result = read_service(service, slices, NodeContext("n1", "z1"))
    assert read_service(service, map(SLICE_ROUTES.reduce, slices), NodeContext("n1", "z1")) == result
    return result


def rules_of(case: dict[str, Any]) -> Rules:
    service = proxied(case)
    assert service is not None
    return compile_service(WEB, service, PODS)


@pytest.mark.parametrize("case", CASES, ids=lambda case: case["name"])
def test_services_become_rules(case: dict[str, Any]) -> None:
    if case.get("ignored"):
        assert proxied(case) is None
        return
    rules = rules_of(case)
    for name, expected in case.get("rules", {}).items():
        assert expected.items() <= rules.elements.get(name, {}).items(), name
    for name, expected in case.get("whole", {}).items():
        assert rules.elements[name] == expected
    for name in case.get("absent", ()):
        assert not rules.elements.get(name), name
    for verdict in rules.elements.get("service-ips", {}).values():
        assert verdict.removeprefix("goto ") in {*rules.shared_chains, *rules.own_chains}


def table() -> Table:
    return proxy_table(ProxySettings(PODS, "10.96.0.0/16", ("10.0.0.1/32",), True))


def test_endpoint_change_is_incremental_and_resync_is_empty() -> None:
    rule_table = table()
    case = {"spec": {"clusterIP": "10.96.0.20"}, "endpoints": [{"addresses": ["10.244.0.2"]}]}
    rule_table.put(WEB, rules_of(case))
    assert rule_table.transaction().startswith("add table ip hanse-proxy\ndelete table")
    rule_table.applied()
    assert rule_table.transaction() == ""
    rule_table.put(WEB, rules_of({**case, "endpoints": [{"addresses": ["10.244.0.3"]}]}))
    text = rule_table.transaction()
    assert "add element ip hanse-proxy endpoints-ip-tcp { 10.96.0.20 . 80 . 0 : 10.244.0.3 . 8080 }" in text
    assert "service-ips" not in text
    rule_table.applied()
    assert rule_table.transaction() == ""


def test_address_claimed_twice_passes_to_second_owner() -> None:
    rule_table = table()
    first, second = Rules(), Rules()
    first.put("service-ips", "192.0.2.1 . tcp . 80", "goto a")
    second.put("service-ips", "192.0.2.1 . tcp . 80", "goto b")
    rule_table.put(Key("n", "a"), first)
    rule_table.put(Key("n", "b"), second)
    assert "80 : goto a" in rule_table.transaction()
    rule_table.applied()
    rule_table.put(Key("n", "a"), None)
    assert "80 : goto b" in rule_table.transaction()


def test_changes_during_a_transaction_are_in_the_next() -> None:
    rule_table = table()
    rule_table.claim(WEB, ("cluster-ips", "10.96.0.20"))
    for address in ("10.96.0.21", "10.96.0.22"):  # the first replaces the entire table
        rule_table.transaction()
        rule_table.claim(WEB, ("cluster-ips", address))
        rule_table.applied()
        assert f"add element ip hanse-proxy cluster-ips {{ {address} }}" in rule_table.transaction()
        rule_table.applied()
    rule_table.release(WEB, ("cluster-ips", "10.96.0.20"))
    rule_table.transaction()
    rule_table.claim(WEB, ("cluster-ips", "10.96.0.20"))
    rule_table.applied()
    assert "add element ip hanse-proxy cluster-ips { 10.96.0.20 }" in rule_table.transaction()


def test_unused_chains_are_emptied_then_deleted() -> None:
    rule_table = table()
    case = {
        "spec": {"clusterIP": "10.96.0.20", "sessionAffinity": "ClientIP"},
        "endpoints": [{"addresses": ["10.244.0.2"]}],
    }
    rule_table.put(WEB, rules_of(case))
    rule_table.transaction()
    rule_table.applied()
    rule_table.put(WEB, None)
    assert "flush chain" in rule_table.transaction()
    assert "delete chain" not in rule_table.transaction()
    rule_table.applied()
    waiting = rule_table.has_pending_deletions
    assert waiting
    text = rule_table.transaction()
    assert "delete chain" in text
    assert "delete set" in text
    rule_table.applied()
    assert not rule_table.has_pending_deletions
    assert rule_table.transaction() == ""


def test_udp_flows_to_removed_backend_are_stale() -> None:
    case: dict[str, Any] = {
        "spec": {"clusterIP": "10.96.0.20", "protocol": "UDP"},
        "endpoints": [{"addresses": ["10.244.0.2"]}],
    }
    old, new = proxied(case), proxied({**case, "endpoints": [{"addresses": ["10.244.0.3"]}]})
    assert stale_flows(old, new) == [Stale("10.96.0.20", 80, frozenset({Backend("10.244.0.3", 8080)}))]
    assert stale_flows(new, new) == []
    gone = Flow("10.96.0.20", 80, Backend("10.244.0.2", 8080), b"1")
    kept = Flow("10.96.0.20", 80, Backend("10.244.0.3", 8080), b"2")
    other = Flow("10.96.0.21", 80, Backend("10.244.0.2", 8080), b"3")
    assert choose_stale([gone, kept, other], stale_flows(old, new)) == [gone]


def test_host_ports_map_to_local_pods() -> None:
    ports = [
        {"hostPort": 80, "containerPort": 8080},
        {"hostPort": 53, "protocol": "UDP", "containerPort": 5353, "hostIP": "10.0.0.1"},
    ]
    pod: dict[str, Any] = {
        "metadata": {},
        "spec": {"containers": [{"ports": ports}]},
        "status": {"podIP": "10.244.0.9", "phase": "Running"},
    }
    assert compile_host_ports([pod]).elements == {
        "hairpins": {"10.244.0.9 . 10.244.0.9": ""},
        "host-ports": {"tcp . 80": "10.244.0.9 . 8080"},
        "host-ports-by-ip": {"10.0.0.1 . udp . 53": "10.244.0.9 . 5353"},
    }
    assert compile_host_ports([{**pod, "spec": {**pod["spec"], "hostNetwork": True}}]).elements == {}


@pytest.mark.parametrize("mode", [Mode.VXLAN, Mode.HOST_ROUTES])
def test_the_pod_network_is_changed_only_where_it_differs(mode: Mode) -> None:
    peers = [Peer("10.0.0.2", "10.244.1.0/24"), Peer("10.0.0.3", "10.244.2.0/24")]
    state = desired(mode, peers, "10.244.0.0/16")
    assert not plan_changes(mode, state, state)
    everything = plan_changes(mode, state, Observed({}, {}, {}))
    assert len(everything.ip) == (5 if mode is Mode.VXLAN else 3)
    fewer = plan_changes(mode, desired(mode, peers[:1], "10.244.0.0/16"), state)
    assert fewer.ip[0] == "route del 10.244.2.0/24 proto 142"


def test_device_mac_is_derived_from_node_address() -> None:
    assert device_mac("10.0.0.5") == "0e:48:0a:00:00:05"


def test_announcement_is_a_gratuitous_arp() -> None:
    frame = arp_announcement(b"\2" * 6, b"\n\0\0\x64")
    assert len(frame) == 42
    assert frame[28:32] == frame[38:42] == b"\n\0\0\x64"


@pytest.mark.parametrize(
    ("cores", "allowed", "most"), [(2, "65536", 131072), (8, "65536", 262144), (2, "999999", 999999)]
)
def test_conntrack_limits_and_timeouts_are_set(tmp_path: Path, cores: int, allowed: str, most: int) -> None:
    for name in (*TIMEOUTS, BE_LIBERAL, "nf_conntrack_buckets"):
        (tmp_path / name).write_text("60\n")
    (tmp_path / "nf_conntrack_max").write_text(allowed)

    set_up(tmp_path, cores)

    values = {path.name: int(path.read_text()) for path in tmp_path.iterdir()}
    cores_share = max_connections(cores) // 4
    assert values == {**TIMEOUTS, BE_LIBERAL: 1, "nf_conntrack_max": most, "nf_conntrack_buckets": cores_share}


def test_unwritable_sysctls_are_logged(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    set_up(tmp_path)

    assert "nf_conntrack_max cannot be set to" in caplog.text


async def test_proxy_mode_endpoint() -> None:
    server = HealthServer({}, allow=open_to_all, pages={"/proxyMode": "nftables"})

    responses = [await server.handle(make_mocked_request("GET", path)) for path in ("/proxyMode", "/other")]

    assert [(response.status, response.text) for response in responses if isinstance(response, web.Response)] == [
        (200, "nftables"),
        (404, "404 page not found\n"),
    ]


async def open_to_all(_: web.BaseRequest) -> bool:
    return True
