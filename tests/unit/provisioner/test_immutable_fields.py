"""The number of masters is fixed at creation and changes only through the `nodes` commands."""

import dataclasses
from pathlib import Path

import pytest

from inventory.model import Role
from provisioner.actions.describe import ClusterOptions, describe_options
from provisioner.actions.inventory_file import InventoryFile
from provisioner.errors import InventoryError
from provisioner.state import ClusterHome

THREE = "hosts: [{name: a, address: 192.0.2.1}, {name: b, address: 192.0.2.2}, {name: c, address: 192.0.2.3}]\n"
EXPLICIT_ROLES = (
    "hosts: [{name: a, address: 192.0.2.1, roles: [etcd, master, node]}, {name: b, address: 192.0.2.2, roles: [node]}]"
)


@pytest.fixture
def home(tmp_path: Path) -> ClusterHome:
    return ClusterHome(tmp_path, "prod")


def members(home: ClusterHome, text: str, **message: int) -> list[str]:
    """Run `provision cluster` and return the etcd members."""
    described = describe_options(home, ClusterOptions(inventory=InventoryFile(text, "f") if text else None, **message))
    home.write_record(described.record)
    return [host.name for host in described.spec.with_role(Role.ETCD)]


def test_counts_are_kept_when_the_inventory_is_given_again(home: ClusterHome) -> None:
    assert members(home, THREE, etcd_members=1) == ["a"]
    assert members(home, THREE) == members(home, "") == ["a"]


def test_different_counts_are_rejected_with_and_without_the_inventory(home: ClusterHome) -> None:
    members(home, THREE)
    for text in (THREE, ""):
        with pytest.raises(InventoryError, match="exists with other hosts for control_plane"):
            members(home, text, masters=2)


def test_counts_must_not_contradict_explicit_roles(home: ClusterHome) -> None:
    with pytest.raises(InventoryError, match="--masters 2 conflicts with"):
        members(home, EXPLICIT_ROLES, masters=2)
    assert members(home, EXPLICIT_ROLES, masters=1, etcd_members=1) == ["a"]


@pytest.mark.parametrize("stored", [{}, {"a": ("control_plane", "etcd", "node"), "b": ("node",)}])
def test_a_host_cannot_lose_the_node_role_whether_or_not_a_command_has_stored_the_roles(home, stored):
    members(home, EXPLICIT_ROLES)
    home.write_record(dataclasses.replace(home.read_record(), quorum_formed=True, roles=stored))

    with pytest.raises(InventoryError, match="cannot change the roles of a"):
        members(home, EXPLICIT_ROLES.replace("master, node", "master"))
    assert members(home, EXPLICIT_ROLES.replace("etcd, master", "control_plane, etcd")) == ["a"]
