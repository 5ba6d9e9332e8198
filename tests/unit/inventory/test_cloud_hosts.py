"""Cloud hosts: their zones, addresses and SSH routes."""

import dataclasses
import ipaddress

import pytest

from inventory.errors import InvalidInventoryError
from inventory.model import ClusterSpec, Role
from inventory.sources.cloud import CloudSettings, cloud_cluster, zone_networks

SETTINGS = CloudSettings(
    cluster_id="0", region="r", zones=("r-a", "r-b", "r-c"), instance_type="t3.medium", image="ami-1"
)
ZONE = "topology.kubernetes.io/zone"


def described(machines: int, **changes: object) -> ClusterSpec:
    return cloud_cluster("prod", machines, dataclasses.replace(SETTINGS, **changes), "/key")  # type: ignore[arg-type]


def test_masters_are_in_three_zones_and_each_host_has_an_address_of_its_zone() -> None:
    spec = described(5)

    assert sorted(host.labels[ZONE] for host in spec.masters) == ["r-a", "r-b", "r-c"]
    networks = {zone: ipaddress.ip_network(text) for zone, text in zone_networks(SETTINGS).items()}
    assert all(ipaddress.ip_address(host.address) in networks[host.labels[ZONE]] for host in spec.hosts)
    assert len({host.address for host in spec.hosts}) == 5


def test_host_keeps_its_address_when_others_are_added() -> None:
    assert [host.address for host in described(9).hosts[:5]] == [host.address for host in described(5).hosts]


def test_workers_are_reached_through_a_master_and_masters_at_their_own_public_addresses() -> None:
    addresses = {"prod-1": "192.0.2.1", "prod-2": "192.0.2.2", "prod-3": "192.0.2.3"}
    spec = described(5, addresses=addresses, load_balancer="lb.example.com")

    assert [host.reached_at for host in spec.masters] == list(addresses.values())
    [worker] = [host for host in spec.hosts if not host.has(Role.CONTROL_PLANE)][-1:]
    assert (worker.reached_at, worker.ssh.bastion) == (worker.address, "admin@192.0.2.1:22")
    assert spec.api_endpoint == "https://lb.example.com:6443"
    assert spec.api_servers != spec.api_urls


def test_private_cluster_needs_no_bastion_or_public_address() -> None:
    spec = described(4, is_public=False)

    assert {(host.reached_at == host.address, host.ssh.bastion) for host in spec.hosts} == {(True, "")}


@pytest.mark.parametrize(
    ("machines", "changes", "said"),
    [
        (60, {"network": "10.90.0.0/24"}, "addresses for 60 hosts"),
        (3, {"zones": ("a", "b", "c", "d", "e")}, "at most 4 zones are supported, got 5"),
        (3, {"network": "10.90.0.1/24"}, "is not a valid network"),
        (3, {"network": "10.96.0.0/16"}, "host addresses must be outside it"),
    ],
)
def test_invalid_settings_are_rejected(machines: int, changes: dict[str, object], said: str) -> None:
    with pytest.raises(InvalidInventoryError, match=said):
        described(machines, **changes)
