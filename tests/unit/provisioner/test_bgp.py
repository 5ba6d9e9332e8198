"""BGP announcements of Service addresses: which hosts send them, and which releases lack support."""

import dataclasses

from inventory.load import load_cluster
from inventory.model import BgpRouter, BgpSettings
from inventory.topology import with_services
from provisioner.facts.host_facts import BGP_UNIT, units_of
from provisioner.plan import OPTIONAL_UNITS

TEXT = """
hosts: [{name: a, address: 192.0.2.1, roles: [master, etcd]}, {name: b, address: 192.0.2.2, roles: [node]}]
bgp: {asn: 64512, routers: [{address: 192.0.2.9, asn: 64500}]}
"""


def test_nodes_announce_to_the_configured_routers() -> None:
    spec = with_services(load_cluster(TEXT, "f"))
    assert spec.bgp == BgpSettings(asn=64512, routers=(BgpRouter(address="192.0.2.9", asn=64500),))
    assert [BGP_UNIT in units_of(host) for host in spec.hosts] == [False, True]
    told_no_more = with_services(dataclasses.replace(spec, bgp=None)).hosts[1]
    assert BGP_UNIT not in units_of(told_no_more)
    assert BGP_UNIT in OPTIONAL_UNITS, "optional units are stopped when they are disabled"
