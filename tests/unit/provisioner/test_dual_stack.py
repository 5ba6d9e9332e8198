"""Dual-stack clusters: host addresses, and the immutability of IP families and networks."""

from pathlib import Path

import pytest

from inventory.ansible_export import cluster_variables
from provisioner.actions.describe import ClusterOptions, describe_options
from provisioner.actions.inventory_file import InventoryFile
from provisioner.errors import InventoryError
from provisioner.state import ClusterHome, ClusterRecord

PODS, SERVICES = "10.244.0.0/16,fd00:10:244::/56", "10.96.0.0/16,fd00:10:96::/112"
HOSTS = 'hosts: [{name: a, address: "192.0.2.1,2001:db8::1"}]'


@pytest.fixture
def home(tmp_path: Path) -> ClusterHome:
    return ClusterHome(tmp_path, "dev")


def local(**networks: str) -> ClusterRecord:
    return ClusterRecord(provider="local", nodes=2, subnet="10.89.7.0/24", edits={"network": networks})


def test_local_machines_have_an_address_of_each_family(home: ClusterHome) -> None:
    home.write_record(local(pod_cidr=PODS, service_cidr=SERVICES))

    spec = describe_options(home, ClusterOptions()).spec

    assert [host.addresses for host in spec.hosts] == [
        ("10.89.7.11", "fd00:10:89:7::11"),
        ("10.89.7.12", "fd00:10:89:7::12"),
    ]
    assert spec.network.dns_address == "10.96.0.10"
    sizes = {key: value for key, value in cluster_variables(spec).items() if key.startswith("node_cidr")}
    assert sizes == {"node_cidr_mask_size": 24, "node_cidr_mask_size_ipv6": 64}


def test_single_stack_cluster_cannot_become_dual_stack(home: ClusterHome) -> None:
    home.write_record(local())

    with pytest.raises(InventoryError, match="cannot change from IPv4 to IPv4 and IPv6"):
        describe_options(home, ClusterOptions(pod_cidr=PODS, service_cidr=SERVICES))


def test_static_single_stack_cluster_cannot_become_dual_stack(home: ClusterHome) -> None:
    home.write_record(describe_options(home, ClusterOptions(inventory=InventoryFile(HOSTS, "f"))).record)
    text = f'{HOSTS}\nnetwork: {{pod_cidr: "{PODS}", service_cidr: "{SERVICES}"}}'

    with pytest.raises(InventoryError, match="cannot change from IPv4 to IPv4 and IPv6"):
        describe_options(home, ClusterOptions(inventory=InventoryFile(text, "f")))


def test_networks_of_local_machines_are_immutable(home: ClusterHome) -> None:
    home.write_record(local())

    with pytest.raises(InventoryError, match="cannot change its networks"):
        describe_options(home, ClusterOptions(pod_cidr="10.200.0.0/16"))


def test_network_flags_edit_the_inventory_of_existing_hosts(home: ClusterHome) -> None:
    options = ClusterOptions(inventory=InventoryFile(HOSTS, "f"), pod_cidr="10.200.0.0/16")

    assert describe_options(home, options).spec.network.pod_cidr == "10.200.0.0/16"
