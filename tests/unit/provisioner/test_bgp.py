"""BGP announcements of Service addresses: which hosts send them, and which releases lack support."""

import dataclasses
import pathlib

import pytest

from inventory.load import load_cluster
from inventory.model import BgpRouter, BgpSettings
from inventory.topology import with_services
from provisioner.bundle.versions import versions_in
from provisioner.errors import ProvisionError
from provisioner.facts.host_facts import BGP_UNIT, HostFacts, units_of
from provisioner.machines.existing import ExistingMachines
from provisioner.phases.join_nodes import require_bird
from provisioner.plan import OPTIONAL_UNITS
from provisioner.progress import JsonProgress
from provisioner.run import Run
from provisioner.state import ClusterHome
from provisioner.transports.login import SshAccess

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


def test_release_without_bird_is_rejected_for_upgrade_and_rollback(
    tmp_path: pathlib.Path,
) -> None:
    home = ClusterHome(tmp_path, "dev")
    access = SshAccess(known_hosts=home.known_hosts, accept_new_host_keys=False)
    spec = with_services(load_cluster(TEXT, "f"))
    run = Run(spec=spec, home=home, provider=ExistingMachines(), access=access, progress=JsonProgress())
    reported = {"kubernetes": "1.36.2"}
    releases = {"old": versions_in(reported, {}), "new": versions_in(reported, {"bird2": "2.0.12-7"})}
    run.facts.update({host.name: HostFacts(release="new", releases=releases) for host in spec.hosts})

    require_bird(run, "new")
    with pytest.raises(ProvisionError, match="release old does not support BGP"):
        require_bird(run, "old")
    run.facts["b"] = HostFacts(release="old", releases=releases)
    with pytest.raises(ProvisionError, match="Remove the field, run `provision upgrade dev`, then add it again"):
        require_bird(run, "new")
