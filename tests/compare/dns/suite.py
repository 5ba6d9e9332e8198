"""What Hanse's cluster DNS and CoreDNS, with kubeadm's configuration, answer for every record type of every name."""

import asyncio
import contextlib
import sys
from collections.abc import Sequence
from ipaddress import ip_address
from typing import Any

import dns.message
import dns.query
import dns.rcode
import dns.rdatatype
from cluster.api import resources
from cluster.client.rest import ApiClient
from tests.compare.control_plane import ApiServer, running_api_server
from tests.compare.dns.scenarios import scenarios
from tests.compare.suite import Observations, Scenario, Side, Suite, upstream_program
from tests.integration.network.namespaces import Namespace, Relay, namespaces, program
from tests.integration.network.resolver import Upstream
from tests.waiting import TIMEOUT, until

_TYPES = ("A", "AAAA", "CNAME", "MX", "NS", "PTR", "SOA", "SRV", "TXT", "HTTPS")
_SERVICE_CIDRS = "10.96.0.0/16,fd00:3::/112"
_SERVER = "127.0.0.10"
_COREFILE = f"""
.:53 {{
    bind {_SERVER}
    kubernetes cluster.local in-addr.arpa ip6.arpa {{
        kubeconfig %s test
        pods insecure
        fallthrough in-addr.arpa ip6.arpa
        ttl 30
    }}
    forward . %s
}}
"""


async def _observe(side: Side, selected: Sequence[Scenario]) -> Observations:
    numbers = {scenario.name: number for number, scenario in enumerate(scenarios(), 1)}
    async with running_api_server(f"--service-cluster-ip-range={_SERVICE_CIDRS}") as api:
        with namespaces("dns") as (host,), contextlib.ExitStack() as stack:
            address = ("127.0.0.1", api.plane.port)
            stack.callback(Relay(host, address, address).close)
            stack.callback(Upstream(host).close)
            names = {s.name: await _create(api.client, numbers[s.name], s.input) for s in selected}
            known = {"clusterIP": "10.96.9.9", "ports": [{"port": 80}]}
            await api.client.create(
                resources.SERVICES, {"metadata": {"name": "known"}, "spec": known}, namespace="default"
            )
            stack.enter_context(program(_command(side, api, host), api.directory / "dns.log"))

            async def is_serving() -> bool:
                answers = await asyncio.to_thread(_ask, host, {"known": "known.default.svc.cluster.local"})
                return "10.96.9.9" in answers["known"]["A"]

            await until(is_serving, "the name server to answer", ignore=(ConnectionError,))
            return {scenario: await asyncio.to_thread(_ask, host, own) for scenario, own in names.items()}


def _command(side: Side, api: ApiServer, host: Namespace) -> list[str]:
    resolv_conf, corefile = api.directory / "resolv.conf", api.directory / "Corefile"
    resolv_conf.write_text("nameserver 127.0.0.53\n")
    if side == "upstream":
        corefile.write_text(_COREFILE % (api.kubeconfig, resolv_conf))
        return ["ip", "netns", "exec", host.name, upstream_program("coredns"), f"-conf={corefile}"]
    return [
        *("ip", "netns", "exec", host.name, sys.executable, "-m", "cluster.dns", f"--kubeconfig={api.kubeconfig}"),
        *(f"--bind-address={_SERVER}", "--interface=", f"--forward={resolv_conf}", f"--service-cidr={_SERVICE_CIDRS}"),
        "--cluster-cidr=10.244.0.0/16,fd00:2::/56",
    ]


async def _create(client: ApiClient, number: int, given: dict[str, Any]) -> dict[str, str]:
    """Create a scenario's objects, and return the names to ask for, by a description."""
    if "name" in given:
        return {"name": given["name"]}
    metadata, spec = {"name": "app", "namespace": f"ns{number}"}, dict(given["spec"])
    is_dual_stack = spec.get("ipFamilyPolicy") == "RequireDualStack"
    families = ["IPv4", "IPv6"] if is_dual_stack else spec.get("ipFamilies", ["IPv4"])
    base = f"app.ns{number}.svc.cluster.local"
    names = {"service": base}
    names |= {label: f"{label}.{base}" for label in ("app-0", "_tcp", "_http._tcp", "_http._udp", "_dns._udp")}
    if "clusterIP" not in spec and "externalName" not in spec:
        spec["clusterIPs"] = [{"IPv4": f"10.96.1.{number}", "IPv6": f"fd00:3::1{number}"}[f] for f in families]
        spec["clusterIP"] = spec["clusterIPs"][0]
        names |= {
            f"reverse {f}": ip_address(ip).reverse_pointer for f, ip in zip(families, spec["clusterIPs"], strict=True)
        }
    await client.create(resources.NAMESPACES, {"metadata": {"name": metadata["namespace"]}})
    await client.create(resources.SERVICES, {"metadata": metadata, "spec": spec})
    labels = {
        "kubernetes.io/service-name": "app",
        "endpointslice.kubernetes.io/managed-by": "endpointslice-controller.k8s.io",
    }
    labels |= {"service.kubernetes.io/headless": ""} if spec.get("clusterIP") == "None" else {}
    for family in families:
        endpoints = []
        for index, endpoint in enumerate(given["endpoints"], 1):
            address = f"10.244.{number}.{index}" if family == "IPv4" else f"fd00:2::{number}:{index}"
            endpoints.append({**endpoint, "addresses": [address]})
            names[f"{family} endpoint {index}"] = f"{address.replace('.', '-').replace(':', '-')}.{base}"
            names[f"reverse {family} endpoint {index}"] = ip_address(address).reverse_pointer
        content = {
            "metadata": {**metadata, "name": family.lower(), "labels": labels},
            "addressType": family,
            "ports": [{**port, "port": 8000 + port["port"]} for port in spec.get("ports", ())],
            "endpoints": endpoints,
        }
        await client.create(resources.ENDPOINT_SLICES, content)
    return names


def _ask(host: Namespace, names: dict[str, str]) -> dict[str, dict[str, str]]:
    with host.socket() as connection:
        connection.connect((_SERVER, 53))
        connection.setblocking(False)

        def answer(name: str, kind: str) -> str:
            return _view(dns.query.tcp(dns.message.make_query(name, kind), _SERVER, TIMEOUT, sock=connection))

        # A reverse name has only one type of record. The servers differ in which of them denies the others.
        return {
            label: {kind: answer(name, kind) for kind in (("PTR",) if name.endswith(".arpa") else _TYPES)}
            for label, name in names.items()
        }


def _view(response: dns.message.Message) -> str:
    """Leave out the order, the TTLs, the content of the SOA record and the weights, which are equal in a response."""
    records = set()
    for rrset in response.answer:
        for record in rrset:
            text = {dns.rdatatype.SOA: "", dns.rdatatype.SRV: record.to_text().split(" ", 2)[-1]}
            records.add(f"{rrset.rdtype.name} {text.get(rrset.rdtype, record.to_text())}".strip().lower())
    return ", ".join([dns.rcode.to_text(response.rcode()), *sorted(records)])


SUITE = Suite("dns", scenarios, _observe)
