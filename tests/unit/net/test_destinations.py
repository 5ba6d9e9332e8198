"""Every connection that a tenant, a Node or a member directs obeys one rule. No address is dialed."""

from pathlib import Path

import pytest

from cluster.apiserver.proxy import addresses
from cluster.data.repositories.bucket import is_permitted
from cluster.ingress.destinations import Destination, is_node_local
from cluster.machinery.status_errors import BadRequest
from cluster.net.destinations import may_contact
from federation.dns.probes.targets import Exposure, Probe, plan_probes
from federation.multicluster.gateway.settings import Credentials, Peer
from federation.multicluster.proxy.configuration import MAIN, Listening, render
from federation.multicluster.proxy.routes import Route

FORBIDDEN = [
    *("127.0.0.1", "::1", "0.0.0.0", "0.1.2.3", "::", "224.0.0.1", "255.255.255.255", "169.254.169.254", "fe80::1"),
    *("100.100.100.200", "168.63.129.16", "fd00:ec2::254", "::ffff:127.0.0.1", "64:ff9b::169.254.169.254"),
]


def verdicts(address):
    try:
        is_proxied = bool(addresses.check(address))
    except BadRequest:
        is_proxied = False
    peer, own = Peer("ab", (address,), 30043), Listening("10.244.0.9", Path("/run"))
    gateway = render(own, Credentials(b"", b"", b""), [peer], {}, {10000: Route("ab", "web")})[MAIN]
    return {
        may_contact(address),
        is_proxied,
        is_permitted(address),
        not is_node_local(Destination(address, 80, True)),
        bool(plan_probes(Probe(), [address], Exposure({80: 80}, frozenset([address])), "")[0]),
        b"server host-0" in gateway,
    }


@pytest.mark.parametrize("address", FORBIDDEN)
def test_no_service_contacts_a_forbidden_address(address):
    assert verdicts(address) == {False}


@pytest.mark.parametrize("address", ["10.0.0.1", "100.64.0.1", "240.0.0.1", "fd00::1", "64:ff9b::10.0.0.1"])
def test_every_service_contacts_other_addresses(address):
    assert verdicts(address) == {True}
