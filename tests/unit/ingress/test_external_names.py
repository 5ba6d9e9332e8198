"""Where a Service of type ExternalName may lead, and how its addresses follow DNS."""

import asyncio
from dataclasses import replace

import pytest

from cluster.ingress.endpoints import external_endpoints
from cluster.ingress.external_addresses import ClusterAddresses, check_addresses
from cluster.ingress.external_names import CHECK_INTERVAL, Answer, ExternalNames, LookupFailed
from cluster.ingress.gateway.references import Grants
from cluster.ingress.limits import MAX_EXTERNAL_NAMES
from cluster.ingress.routes import Endpoint, ServicePort
from cluster.machinery.objects import Key, Object
from tests.fakes import virtual_time

OUTSIDE = Key("team", "outside")


def service(namespace: str, name: str, address: str, **spec: object) -> Object:
    return {"metadata": {"namespace": namespace, "name": name}, "spec": {"clusterIPs": [address], **spec}}


def endpoints(namespace: str, name: str, *addresses: str) -> Object:
    metadata = {"namespace": namespace, "name": name, "labels": {"kubernetes.io/service-name": name}}
    return {"metadata": metadata, "endpoints": [{"addresses": [address]} for address in addresses]}


def grant(source: str, name: str, kind: str = "Ingress") -> Object:
    group = "networking.k8s.io" if kind == "Ingress" else "gateway.networking.k8s.io"
    sources = [{"group": group, "kind": kind, "namespace": source}]
    spec = {"from": sources, "to": [{"group": "", "kind": "Service", "name": name}]}
    return {"metadata": {"namespace": "shop"}, "spec": spec}


CLUSTER = ClusterAddresses(
    services=[
        service("team", "own", "10.96.0.2"),
        service("shop", "db", "10.96.0.3", externalIPs=["192.0.2.50"]),
        {**service("shop", "login", "10.96.0.4"), "status": {"loadBalancer": {"ingress": [{"ip": "192.0.2.200"}]}}},
    ],
    slices=[
        endpoints("team", "own", "10.244.1.2", "192.0.2.1"),
        endpoints("shop", "db", "10.244.1.3", "198.51.100.7"),
        endpoints("shop", "login", "10.244.1.4"),
    ],
    nodes=[{"spec": {"podCIDRs": ["10.250.0.0/24"]}, "status": {"addresses": [{"address": "192.0.2.1"}]}}],
    own=["192.0.2.10"],
    pod_networks=["10.244.0.0/16"],
    grants=Grants([grant("team", "login"), grant("other", "db"), grant("team", "db", "HTTPRoute")]),
)


@pytest.mark.parametrize(
    ("addresses", "problem"),
    [
        ("198.51.100.7 2001:db8::7", ""),
        ("10.96.0.2 10.244.1.2", ""),
        ("10.96.0.4 10.244.1.4", ""),
        ("10.96.0.3", "another namespace"),
        ("10.244.1.3", "another namespace"),
        ("198.51.100.7 10.96.0.3", "another namespace"),
        ("10.244.9.9", "no Service"),
        ("10.250.0.9", "no Service"),
        *(
            (address, "of a node")
            for address in ("192.0.2.1", "192.0.2.10", "192.0.2.50", "192.0.2.200", "::ffff:a60:3")
        ),
        *((address, "of a node") for address in ("127.0.0.1", "0.0.0.0", "::1", "169.254.0.1", "fe80::1")),
        ("", "cannot be resolved"),
    ],
)
def test_addresses_that_a_name_may_have(addresses: str, problem: str) -> None:
    verdict = check_addresses({OUTSIDE: addresses.split()}, CLUSTER)[OUTSIDE]
    assert problem in verdict.problem
    assert set(verdict.addresses) == (set() if problem else set(addresses.split()))


@pytest.mark.parametrize(
    ("port", "numbers"), [("80", [8080]), ("web", [8080]), ("named", [81]), ("443", [443]), ("unknown", [])]
)
def test_ports(port: str, numbers: list[int]) -> None:
    ports = [{"name": "web", "port": 80, "targetPort": 8080}, {"name": "named", "port": 81, "targetPort": "http"}]
    resolved = external_endpoints(ServicePort("team", "outside", port), {"spec": {"ports": ports}}, ["198.51.100.7"])
    assert [endpoint.port for endpoint in resolved] == numbers


@pytest.mark.parametrize(
    ("namespace", "address", "permitted"),
    [
        ("team", "10.244.1.4", [8080]),
        ("team", "10.96.0.4", [80]),
        ("shop", "10.244.1.4", [53, 80, 8080, 9000]),
        ("team", "198.51.100.7", [53, 80, 8080, 9000]),
    ],
)
def test_a_grant_opens_only_the_ports_of_its_service(namespace: str, address: str, permitted: list[int]) -> None:
    cluster = replace(
        CLUSTER,
        services=[service("shop", "login", "10.96.0.4", ports=[{"port": 80, "targetPort": 8080}])],
        slices=[
            {**endpoints("shop", "login", "10.244.1.4"), "ports": [{"port": 8080}, {"port": 53, "protocol": "UDP"}]},
            {**endpoints("shop", "login-admin", "10.244.1.4"), "ports": [{"port": 9000}]},
        ],
    )
    key = Key(namespace, "outside")
    verdict = check_addresses({key: [address]}, cluster)[key]
    assert [port for port in (53, 80, 8080, 9000) if verdict.permits(Endpoint(address, port))] == permitted


def test_addresses_follow_dns_and_grants_and_survive_a_name_server_failure() -> None:
    async def play() -> None:
        records, cluster, asked = {"a.test": "198.51.100.1"}, CLUSTER, []

        async def look_up(name: str) -> Answer:
            asked.append(name)
            if name == "slow.test":
                await asyncio.Event().wait()
            if name not in records:
                raise LookupFailed
            return Answer((records[name],), 60)

        async def after(seconds: float) -> tuple[str, ...]:
            await asyncio.sleep(seconds)
            return names.verdict(OUTSIDE).addresses

        names = ExternalNames(look_up, lambda resolved: check_addresses(resolved, cluster), lambda *_: None)
        running = asyncio.create_task(names.run())
        slow = {Key("shop", str(number)): "slow.test" for number in range(MAX_EXTERNAL_NAMES + 1)}
        names.follow({**slow, OUTSIDE: "A.test."})
        assert (await after(1), names.is_complete) == (("198.51.100.1",), False)
        assert [key for key in slow if names.verdict(key).problem] == [Key("shop", str(MAX_EXTERNAL_NAMES))]
        records["a.test"] = "10.96.0.4"
        assert (await after(50), asked.count("a.test")) == (("198.51.100.1",), 1)
        assert await after(20) == ("10.96.0.4",)
        records.clear()
        assert await after(600) == ("10.96.0.4",)
        cluster = replace(CLUSTER, grants=Grants())
        assert await after(CHECK_INTERVAL + 1) == ()
        running.cancel()
        await asyncio.gather(running, return_exceptions=True)

    virtual_time.run(play())
