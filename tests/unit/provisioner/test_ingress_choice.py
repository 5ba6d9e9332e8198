from pathlib import Path

import pytest

from inventory.model import Role
from provisioner.actions.describe import ClusterOptions, describe_options
from provisioner.actions.inventory_file import InventoryFile
from provisioner.state import ClusterHome

POOL = "load_balancer_addresses: [192.0.2.200]"


@pytest.mark.parametrize(
    ("exists", "network", "said", "serves"),
    [
        (False, "", None, False),
        (False, POOL, None, True),
        (True, POOL, None, False),  # an existing cluster gets no ingress by default
        (True, f"{POOL}, ingress: true", None, True),
        (False, f"{POOL}, ingress: false", None, False),
        (True, "", True, True),
        (False, POOL, False, False),
    ],
)
def test_ingress_role_follows_option_inventory_and_default(
    tmp_path: Path, exists: bool, network: str, said: bool | None, serves: bool
) -> None:
    home = ClusterHome(tmp_path, "prod")
    hosts = "hosts: [{name: a, address: 192.0.2.1}, {name: b, address: 192.0.2.2}]"
    if exists:
        home.write_record(describe_options(home, options(hosts, False)).record)
    spec = describe_options(home, options(f"{hosts}\nnetwork: {{{network}}}", said)).spec
    assert [host.has(Role.INGRESS) for host in spec.hosts] == [serves, serves]


def options(text: str, enabled: bool | None) -> ClusterOptions:
    return ClusterOptions(inventory=InventoryFile(text, "hosts.yaml"), ingress=enabled)
