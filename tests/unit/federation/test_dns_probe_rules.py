"""Which addresses are probed and removed, and what counts as a failure. Only this test's own servers are dialed."""

import asyncio
import itertools
import ssl

import pytest

from cluster.pki.vouching import LABEL, address_label
from cluster.single_process.identity import ensure_identity
from federation.dns.addresses import node_addresses
from federation.dns.endpoints import MemberFacts
from federation.dns.policies import read_policy
from federation.dns.probes.attempt import Rejection, attempt
from federation.dns.probes.exposure import ingress_exposure, route_exposure, service_exposure
from federation.dns.probes.targets import Exposure, Probe, plan_probes
from federation.dns.probes.verdicts import without_failed
from federation.dns.recordsets import HealthCheck

NODE = "10.0.0.1"
NODES = [{"metadata": {"name": "n"}, "status": {"addresses": [{"type": "InternalIP", "address": NODE}]}}]
PORTS = [{"port": 53, "protocol": "UDP", "nodePort": 30053}, {"port": 80, "nodePort": 30080}]


def ports(exposure, address=NODE, networks="", **wanted):
    probes, reasons = plan_probes(Probe(**wanted), [address], exposure, networks)
    assert probes or reasons
    return [probe.port for probe in probes]


def test_only_the_ports_of_the_application_are_planned():
    exposure = service_exposure({"spec": {"type": "NodePort", "ports": PORTS}}, NODES, "Auto")
    assert [ports(exposure, port=port) for port in (0, 80, 30080, 22, 53)] == [[30080]] * 3 + [[], []]
    ingress = ingress_exposure({"spec": {"tls": [{}]}}, NODES)
    assert [ports(ingress, protocol=protocol) for protocol in ("TCP", "HTTP", "HTTPS")] == [[443], [80], [443]]
    gateway = {"spec": {"listeners": [{"name": str(port), "port": port, "protocol": "HTTP"} for port in (2379, 80)]}}
    assert ports(route_exposure([({"sectionName": "80"}, gateway)], NODES)) == [80]
    assert ports(route_exposure([({}, gateway)], NODES)) == []


def test_external_ips_need_an_administrator_even_if_they_are_those_of_nodes():
    exposure = service_exposure({"spec": {"type": "NodePort", "ports": PORTS, "externalIPs": [NODE]}}, NODES, "Auto")
    assert [ports(exposure, networks=listed) for listed in ("", "10.1.0.0/16", "ten")] == [[]] * 3
    assert ports(exposure, networks="fd00::/8, 10.0.0.0/24") == [80]


def test_an_address_that_only_a_kubelet_reports_can_be_limited():
    reported = [{"type": "ExternalIP", "address": f"10.9.{number // 256}.{number % 256}"} for number in range(1, 9000)]
    status = {
        "addresses": [*NODES[0]["status"]["addresses"], *reported],
        "conditions": [{"type": "Ready", "status": "True"}],
    }
    nodes = [{"metadata": {"name": "n", "labels": {LABEL: address_label(NODE)}}, "status": status}]
    exposure = ingress_exposure({"spec": {}}, nodes)
    assert (exposure.nodes, node_addresses(nodes)) == ({NODE, "10.9.0.1"}, ("10.9.0.1",))
    assert [ports(exposure, "10.9.0.1", listed) for listed in ("", "10.9.0.0/16", "10.1.0.0/16")] == [[80], [80], []]
    assert ports(exposure, NODE, "10.1.0.0/16") == [80]
    exposure = exposure._replace(federation_hosts=frozenset(["10.9.0.1"]))
    assert [ports(exposure, "10.9.0.1", listed) for listed in ("", "0.0.0.0/0", "10.9.0.1/32")] == [[], [], [80]]


@pytest.mark.parametrize(
    "address",
    ["127.0.0.1", "::1", "169.254.0.1", "::ffff:169.254.0.1", "192.0.2.1", "2001:db8::1", "0.0.0.0", "a.test"],
)
def test_no_probe_is_planned_for_a_reserved_address(address):
    assert ports(Exposure({80: 80}, frozenset([address])), address, "0.0.0.0/0,::/0") == []


def test_no_address_family_loses_all_addresses_and_no_failed_address_stays_needlessly():
    own = {"a": ("10.0.0.1", "10.0.0.2", "fd00::1"), "b": ("10.0.1.1", "fd00::2"), "c": ("10.0.2.1",)}
    members = [MemberFacts(name, addresses=addresses, ready=1) for name, addresses in own.items()]
    everything = [address for addresses in own.values() for address in addresses]
    for size in range(len(everything) + 1):
        for failed in map(set, itertools.combinations(everything, size)):
            kept = {address for member in without_failed(members, failed) for address in member.addresses}
            for mark in ".:":
                family = {address for address in everything if mark in address}
                assert kept & family
                assert family <= failed or not kept & family & failed


def test_load_balancer_whose_addresses_fail_does_not_return_as_a_cname():
    members = [MemberFacts(n, hostnames=(f"{n}.test",), resolved=(f"10.0.0.{n}",), ready=1) for n in "12"]
    assert [member.serves for member in without_failed(members, {"10.0.0.1"})] == [False, True]


def test_route53_gets_an_interval_that_it_supports():
    checks = ({}, {"port": 80}, {"port": 80, "intervalSeconds": 1})
    expected = [None, HealthCheck("TCP", 80, "", 30), HealthCheck("TCP", 80, "", 10)]
    assert [read_policy({"healthCheck": check}).check for check in checks] == expected


@pytest.mark.parametrize("protocol", ["HTTP", "HTTPS"])
async def test_attempts_against_a_server(protocol, tmp_path):
    requests, context = [], None
    if protocol == "HTTPS":
        identity = ensure_identity(tmp_path, addresses=("127.0.0.1",), service_address="127.0.0.1", users={})
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.load_cert_chain(identity.certificate, identity.key)
        context.sni_callback = lambda _, name, __: None if name == "web.test" else ssl.ALERT_DESCRIPTION_ACCESS_DENIED

    async def respond(reader, writer):
        if request := await reader.read(4096):
            requests.append(request)
            writer.write(b"HTTP/1.1 %s X\r\nLocation: /500\r\nContent-Length: 0\r\n\r\n" % request[5:8])
        writer.close()

    async with await asyncio.start_server(respond, "127.0.0.1", 0, ssl=context) as server:
        probe = Probe(protocol, server.sockets[0].getsockname()[1], timeout=30, address="127.0.0.1", host="web.test")
        assert await attempt(probe._replace(protocol="TCP")) == ""
        results = [await attempt(probe._replace(path=path)) for path in ("200 a\r\nb?c=d", "/302", "/503", "/bad")]
        assert results == ["", "", "HTTP status 503", "no valid HTTP response"]
        errors = [await attempt(probe._replace(path=path)) for path in ("/401", "/499", "/500")]
        assert [(bool(error), isinstance(error, Rejection)) for error in errors] == [(True, True)] * 2 + [(True, False)]
        assert requests[0].startswith(b"GET /200%20a%0D%0Ab?c=d HTTP/1.1\r\nHost: web.test\r\n")
        assert await attempt(probe._replace(host="a\r\nb")) in (
            "invalid host name",
            "TLS handshake failed",
            "connection failed",
        )
    assert await attempt(probe) == "connection refused"
