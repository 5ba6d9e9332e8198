"""A member behind NAT is published and probed at its public addresses. Probes and lookups are simulated."""

import asyncio
from types import SimpleNamespace

import dns.message
import dns.resolver
import dns.rrset
import pytest

from cluster.api import resources
from cluster.machinery.status_errors import Invalid
from federation.api.resources import CLUSTERS, DNS_RECORD_SETS
from federation.controllers.dns.controller import DnsOptions
from federation.controllers.dns.hostnames import UNUSED_EXPIRY, Hostnames
from federation.dns.probes.targets import Exposure, Probe, plan_probes
from federation.dns.providers.choose import ProviderOptions
from federation.dns.public_addresses import forwarded, warnings_in
from federation.dns.secondaries import Secondary
from tests.federations.names import address, simulated_names
from tests.federations.simulated.stack import background


@pytest.fixture
def router(monkeypatch):
    """A router with dynamic DNS."""
    state = SimpleNamespace(address="198.51.100.7")

    async def resolve(name, rtype, **_):
        response = dns.message.make_response(query := dns.message.make_query(name, rtype))
        if rtype == "A":
            response.answer.append(dns.rrset.from_text(f"{name}.", 60, "IN", "A", state.address))
        question, received = query.question[0], dns.message.from_wire(response.to_wire())
        return dns.resolver.Answer(question.name, question.rdtype, question.rdclass, received)

    monkeypatch.setattr("dns.asyncresolver.default_resolver", SimpleNamespace(resolve=resolve))
    return state


async def test_private_address_gets_a_warning_until_the_cluster_has_a_public_one(tmp_path, router):
    async with simulated_names(tmp_path, 2) as names:
        api, member = names.world.api, names.world.members["m1"]

        async def warnings():
            await asyncio.sleep(1)
            return warnings_in((await api.list(DNS_RECORD_SETS))["items"])

        async def give(*addresses):
            await api.patch(CLUSTERS, "m1", {"spec": {"publicAddresses": list(addresses)}})

        [service] = member.objects(resources.SERVICES, "shop")
        member.put_status(
            resources.SERVICES, {**service, "status": {"loadBalancer": {"ingress": [{"ip": "10.0.0.2"}]}}}
        )
        [warning] = await warnings()
        assert warning.startswith("Service shop/web: clients on the Internet cannot reach 10.0.0.2 (m1)")

        await give("203.0.113.9")
        await names.until([address(0), "203.0.113.9"])
        assert await warnings() == []
        await give("home.dyndns.test")
        await names.until([address(0), router.address])
        for invalid in ("203.0.113.9:443", "999.0.0.1", "0.0.0.0", "169.254.0.1", "https://home.test", "home", ""):
            with pytest.raises(Invalid, match="IP address of a host or a DNS name"):
                await give(invalid)


async def test_dynamic_name_is_followed_after_a_long_quiet_time(router):
    published = []
    hostnames = Hostnames(lambda: published.append(hostnames.addresses("home.dyndns.test")))
    async with background(hostnames.run()):
        hostnames.changed()
        await asyncio.sleep(3 * UNUSED_EXPIRY)
        router.address = "198.51.100.8"
        await asyncio.sleep(61)
    assert (published[-1], all(published[1:])) == (("198.51.100.8",), True)


def test_router_is_probed_only_on_the_ports_that_nodes_are():
    def probed(exposure):
        public = forwarded(exposure, ["10.9.0.1", "home.test"], lambda _: ["10.9.0.2"])
        return [probe.address for probe in plan_probes(Probe(), ["10.9.0.1", "10.9.0.2"], public, "")[0]]

    assert probed(Exposure({"TCP": 443}, frozenset({"10.0.0.2"}))) == ["10.9.0.1", "10.9.0.2"]
    assert probed(Exposure({22: 22})) == []


@pytest.mark.parametrize(
    ("provider", "server", "is_public"),
    [
        (ProviderOptions(), "203.0.113.1", True),
        (ProviderOptions(), "192.168.0.1", False),
        (ProviderOptions(), "127.0.0.1", False),
        (ProviderOptions("hetzner"), "127.0.0.1", True),
        (ProviderOptions("route53", private=True), "127.0.0.1", False),
        (ProviderOptions("rfc2136", servers=("203.0.113.1:53",)), "127.0.0.1", True),
    ],
)
def test_zone_is_public_if_its_servers_are(provider, server, is_public):
    assert DnsOptions("fed", "example.com", provider, zone_servers=[Secondary(server)]).is_public_zone == is_public
